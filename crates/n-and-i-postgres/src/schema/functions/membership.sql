---- Membership. A worker starts as a standby ('w'), becomes a member ('m'), and finally leaves ('l') ----

-- Changes the member count and starts a membership generation, in which every member gets a new target.
CREATE OR REPLACE FUNCTION n_and_i.resize_1(g record, change int) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    g.members := greatest(g.members + change, 0);
    g.shape := g.shape + 1;
    RETURN g;
END
$$;

-- Fills in the row of a caller that is new or was evicted.
CREATE OR REPLACE PROCEDURE n_and_i.admit_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
BEGIN
    w.group_name := r.group_name;
    w.worker := r.worker;
    w.slot := g.slots;
    w.asked := 0;
    -- Bump the revision, so that the reply carries the assignment. It must also exceed the worker's earlier revisions, so
    -- that a rollback to an earlier row is detected.
    w.revision := greatest(r.revision + 1, least(r.number, 500000000));
    w.token := coalesce(r.token, 0);
    w.phase := 'w';
    w.shape := 0;
    w.target := 0;
    w.partitions := g.free # g.free;
    g.slots := g.slots + 1;
END
$$;

-- Renews the caller's lease, which now counts from this answer.
CREATE OR REPLACE FUNCTION n_and_i.record_request_1(g record, w record, r record) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    w.worker_name := coalesce(r.worker_name, w.worker_name, '');
    w.number := r.number;
    w.generation := r.number / 128;
    w.answer := g.answers;
    w.asked := g.asked;
    RETURN w;
END
$$;

-- Queues the caller, unless the table is recovering or already has one standby per member.
CREATE OR REPLACE PROCEDURE n_and_i.enqueue_standby_1(INOUT g record, r record, INOUT is_queued boolean)
LANGUAGE plpgsql AS $$
BEGIN
    -- Workers that have since joined or gone must not fill the queue.
    WHILE cardinality(g.waiting) > 0 AND NOT EXISTS (
        SELECT FROM n_and_i.workers_1 AS head
        WHERE head.group_name = r.group_name AND head.worker = g.waiting[1] AND head.worker <> r.worker
            AND head.phase = 'w'
    ) LOOP
        g.waiting := g.waiting[2:];
    END LOOP;
    is_queued := cardinality(g.waiting) < g.members AND n_and_i.is_empty_1(g.unknown);
    IF is_queued THEN
        g.waiting := g.waiting || r.worker;
    END IF;
END
$$;

-- Makes the first responsive standby a member, with the target of `departed`.
CREATE OR REPLACE PROCEDURE n_and_i.promote_standby_1(
    INOUT g record, INOUT w record, departed record, INOUT is_promoted boolean)
LANGUAGE plpgsql AS $$
DECLARE
    successor uuid;
BEGIN
    is_promoted := false;
    WHILE NOT is_promoted AND cardinality(g.waiting) > 0 LOOP
        successor := g.waiting[1];
        g.waiting := g.waiting[2:];
        IF successor <> w.worker THEN
            UPDATE n_and_i.workers_1 AS other SET phase = 'm', shape = departed.shape, target = departed.target
            WHERE other.group_name = g.name AND other.worker = successor AND other.phase = 'w'
                AND abs(g.asked - other.asked) < g.interval_millis * 250::bigint;
            is_promoted := FOUND;
            IF NOT is_promoted THEN
                -- Mark the unresponsive standby, so that its next request queues it again.
                UPDATE n_and_i.workers_1 AS other SET asked = 0
                WHERE other.group_name = g.name AND other.worker = successor AND other.phase = 'w';
            END IF;
        ELSIF w.phase = 'w' THEN
            w.phase := 'm';
            w.shape := departed.shape;
            w.target := departed.target;
            is_promoted := true;
        END IF;
    END LOOP;
END
$$;

-- Makes the caller a member, in the oldest vacancy if there is one.
CREATE OR REPLACE PROCEDURE n_and_i.join_1(INOUT g record, INOUT w record) LANGUAGE plpgsql AS $$
BEGIN
    w.phase := 'm';
    IF g.places = '{}' THEN
        g := n_and_i.resize_1(g, 1);
    ELSE
        w.shape := g.places[2];
        w.target := g.places[3];
        g.places := g.places[4:];
    END IF;
END
$$;

-- Passes the caller's target on. The caller keeps its partitions until it releases them.
CREATE OR REPLACE PROCEDURE n_and_i.leave_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    is_promoted boolean;
BEGIN
    CALL n_and_i.assign_target_1(g, w);
    w.phase := 'l';
    CALL n_and_i.promote_standby_1(g, w, w, is_promoted);
    IF NOT is_promoted AND r.is_drained THEN
        g := n_and_i.resize_1(g, -1);
    ELSIF NOT is_promoted THEN
        g.places := g.places || ARRAY[g.asked + g.interval_millis * 500::bigint, w.shape, w.target];
    END IF;
    w.target := 0;
END
$$;

-- Whether a worker was overdue, by the caller's measure, at the latest sweep.
CREATE OR REPLACE FUNCTION n_and_i.may_be_overdue_1(g record, r record) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN r.overdue > 0 AND g.oldest <= r.overdue;
END
$$;

-- Moves the caller to the phase that it asks for. A standby joins at once if it is needed or cannot be queued.
CREATE OR REPLACE PROCEDURE n_and_i.apply_intent_1(INOUT g record, INOUT w record, r record, is_queued boolean)
LANGUAGE plpgsql AS $$
DECLARE
    is_needed boolean := g.places <> '{}' OR g.members = 0;
BEGIN
    IF w.phase = 'w' AND (r.says = 'stands by' OR r.says = 'stays' AND n_and_i.may_be_overdue_1(g, r)) THEN
        IF NOT is_needed AND NOT is_queued THEN
            CALL n_and_i.enqueue_standby_1(g, r, is_queued);
        END IF;
        IF is_needed OR NOT is_queued THEN
            CALL n_and_i.join_1(g, w);
        END IF;
    ELSIF w.phase = 'w' AND r.says = 'leaves' THEN
        w.phase := 'l';
    ELSIF w.phase = 'w' OR w.phase = 'l' AND r.says = 'stays' THEN
        CALL n_and_i.join_1(g, w);
    ELSIF w.phase = 'm' AND r.says = 'leaves' THEN
        CALL n_and_i.leave_1(g, w, r);
    END IF;
END
$$;

-- Frees the slot of a deleted row. The worker in the last slot fills the gap.
CREATE OR REPLACE PROCEDURE n_and_i.remove_worker_1(INOUT g record, INOUT w record, gap int) LANGUAGE plpgsql AS $$
BEGIN
    g.slots := g.slots - 1;
    IF w.slot = g.slots THEN
        w.slot := gap;
    ELSE
        UPDATE n_and_i.workers_1 AS last SET slot = gap WHERE last.group_name = g.name AND last.slot = g.slots;
    END IF;
END
$$;

-- Stores the caller's row, or removes a caller that shuts down and has released all of its partitions. Returns `g`.
CREATE OR REPLACE FUNCTION n_and_i.save_caller_1(g record, w record, r record, is_new boolean) RETURNS record
LANGUAGE plpgsql AS $$
DECLARE
    owned int := n_and_i.count_1(w.partitions);
BEGIN
    -- `renew_1` serves a worker while both its row and the group are stable in the same membership generation.
    w.settled := CASE WHEN w.phase = 'm' AND w.shape = g.shape AND owned = w.target THEN g.shape END;
    g.calm := CASE WHEN n_and_i.is_empty_1(g.free) AND n_and_i.is_empty_1(g.unknown) AND g.places = '{}'
        AND g.refused = '{}' AND g.ended < g.oldest THEN g.shape END;
    IF w.phase = 'l' AND owned = 0 AND NOT r.is_drained THEN
        DELETE FROM n_and_i.workers_1 AS own WHERE own.group_name = w.group_name AND own.worker = w.worker;
        CALL n_and_i.remove_worker_1(g, w, w.slot);
    ELSIF is_new THEN
        INSERT INTO n_and_i.workers_1 VALUES (
            w.group_name, w.worker, w.generation, w.worker_name, w.slot, w.number, w.answer, w.asked, w.revision, w.token,
            w.phase, w.shape, w.target, w.settled, w.partitions);
    ELSE
        UPDATE n_and_i.workers_1 AS own SET
            generation = w.generation, worker_name = w.worker_name, slot = w.slot, number = w.number, answer = w.answer,
            asked = w.asked, revision = w.revision, token = w.token, phase = w.phase, shape = w.shape,
            target = w.target, settled = w.settled, partitions = w.partitions
        WHERE own.group_name = w.group_name AND own.worker = w.worker;
    END IF;
    RETURN g;
END
$$;

