---- Expiry: how a crashed worker's partitions are freed ----
-- The server's clock can step, so the surviving workers decide when a lease has expired. A worker that receives answer N
-- waits out a lease on its own clock, and then reports N as the expiry watermark (`ended`). A sweep evicts every worker
-- whose latest answer is at or below the watermark.

-- Whether a deadline is ahead. Deadlines are set half an interval ahead, so a more distant one predates a clock step.
CREATE OR REPLACE FUNCTION n_and_i.is_pending_1(g record, deadline bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN deadline - g.asked BETWEEN 1 AND g.interval_millis * 500::bigint;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.advance_watermark_1(g record, r record) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    g.ended := greatest(g.ended, r.ended);
    RETURN g;
END
$$;

-- An interval without a renewal suggests an outage. Suspends evictions for half an interval, so workers can reconnect.
-- Later steps read the time from `g.asked`.
CREATE OR REPLACE FUNCTION n_and_i.update_grace_period_1(g record, now bigint) RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    half bigint := g.interval_millis * 500::bigint;
BEGIN
    IF abs(now - g.asked) > 2 * half THEN
        g.pardon := now + half;
    END IF;
    g.asked := now;
    RETURN g;
END
$$;

-- Shrinks the group by the vacancies that no newcomer has filled in time. A group without members keeps them, so that
-- the first worker of a cold start takes only one share.
CREATE OR REPLACE FUNCTION n_and_i.expire_vacancies_1(g record) RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    pending bigint[] := '{}';
    is_deserted boolean := cardinality(g.places) = 3 * g.members;
BEGIN
    FOR at IN 1 .. cardinality(g.places) BY 3 LOOP
        IF is_deserted THEN
            pending := pending || (g.asked + g.interval_millis * 500::bigint) || g.places[at + 1 : at + 2];
        ELSIF n_and_i.is_pending_1(g, g.places[at]) THEN
            pending := pending || g.places[at : at + 2];
        ELSE
            g := n_and_i.resize_1(g, -1);
        END IF;
    END LOOP;
    g.places := pending;
    RETURN g;
END
$$;

-- Removes a worker whose lease has expired, and frees its partitions.
CREATE OR REPLACE PROCEDURE n_and_i.evict_1(INOUT g record, INOUT w record, id uuid) LANGUAGE plpgsql AS $$
DECLARE
    evicted record;
    is_promoted boolean;
BEGIN
    DELETE FROM n_and_i.workers_1 AS dead WHERE dead.group_name = g.name AND dead.worker = id RETURNING * INTO evicted;
    CALL n_and_i.remove_worker_1(g, w, evicted.slot);
    g.free := g.free | evicted.partitions;
    IF evicted.phase = 'm' THEN
        CALL n_and_i.promote_standby_1(g, w, evicted, is_promoted);
        IF NOT is_promoted THEN
            g := n_and_i.resize_1(g, -1);
        END IF;
    END IF;
END
$$;

-- Asks for a sweep to update `oldest` for a standby. All standbys together get at most eight per interval. A past `pardon`
-- suspends nothing, so it records the time without a new column.
CREATE OR REPLACE PROCEDURE n_and_i.check_overdue_1(INOUT g record, r record, INOUT must_sweep boolean)
LANGUAGE plpgsql AS $$
BEGIN
    must_sweep := n_and_i.may_be_overdue_1(g, r) AND abs(g.asked - g.pardon) >= g.interval_millis * 125::bigint;
    IF must_sweep THEN
        g.pardon := g.asked;
    END IF;
END
$$;

-- Sweeps all workers at once. Sets `is_restored` if it finds rows from a dump. A new caller has a slot, but no row yet.
CREATE OR REPLACE PROCEDURE n_and_i.evict_expired_1(INOUT g record, INOUT w record, is_new boolean, INOUT is_restored boolean)
LANGUAGE plpgsql AS $$
DECLARE
    id uuid;
BEGIN
    is_restored := NOT n_and_i.workers_match_1(g.name, g.slots - is_new::int, g.partitions, g.oldest, g.answers);
    IF is_restored THEN
        RETURN;
    END IF;
    FOR id IN
        SELECT dead.worker FROM n_and_i.workers_1 AS dead
        WHERE dead.group_name = g.name AND dead.answer <= g.ended AND dead.worker <> w.worker ORDER BY dead.slot DESC
    LOOP
        CALL n_and_i.evict_1(g, w, id);
    END LOOP;
    IF FOUND THEN
        -- A restore does not take the group's lock, so it may have committed since the first check.
        is_restored := NOT n_and_i.workers_match_1(g.name, g.slots - is_new::int, g.partitions, g.oldest, g.answers);
    END IF;
    SELECT least(g.answers, min(alive.answer)) INTO g.oldest FROM n_and_i.workers_1 AS alive
    WHERE alive.group_name = g.name AND alive.worker <> w.worker;
END
$$;

-- Frees unclaimed partitions. Once the watermark covers any answer of this era, all leases of earlier eras have expired.
CREATE OR REPLACE FUNCTION n_and_i.finish_recovery_1(g record) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    IF g.ended > 0 THEN
        g.free := g.free | g.unknown;
        g.unknown := g.unknown # g.unknown;
    END IF;
    RETURN g;
END
$$;

