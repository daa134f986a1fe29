-- The lease tables of n-and-i: which worker owns which partition of which group. functions.sql has the logic. Every name
-- ends in its format version. Times are in microseconds. notes.sql adds further columns.
DO $$
BEGIN
    -- Even with IF NOT EXISTS, the statement needs CREATE on the database, which the owner of a prepared schema may lack.
    IF to_regnamespace('n_and_i') IS NULL THEN
        CREATE SCHEMA IF NOT EXISTS n_and_i;
    END IF;
END
$$;

-- Nearly every request updates one row in each table, so both are laid out for HOT updates. Both are unlogged: after a
-- crash they are empty, and the workers reclaim their partitions.
--
-- A long transaction, such as a backup, keeps dead row versions from being pruned, and lookups must walk past them. So the
-- primary keys include a `generation` that rises periodically, and a lookup starts at the latest one. This column is
-- unrelated to the membership generation, which is stored as `shape`.
CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.groups_1 (
    name text NOT NULL,
    -- The time of the latest request, in seconds.
    generation bigint NOT NULL DEFAULT 0,
    interval_millis int NOT NULL DEFAULT 0,
    partitions int NOT NULL DEFAULT 0,
    era text NOT NULL DEFAULT '',
    -- The server that started the era, which is the table's epoch.
    server text NOT NULL DEFAULT '',
    -- The membership generation while the group is stable, otherwise null.
    calm bigint,
    -- The number of the latest answer. `ended` is the expiry watermark: leases from answers up to it have expired. No
    -- worker's latest answer is before `oldest`.
    answers bigint NOT NULL DEFAULT 0,
    ended bigint NOT NULL DEFAULT 0,
    oldest bigint NOT NULL DEFAULT 0,
    -- The times of the latest two requests. `pardon` ends the grace period, which suspends evictions after an outage.
    asked bigint NOT NULL DEFAULT 0,
    asked_before bigint NOT NULL DEFAULT 0,
    pardon bigint NOT NULL DEFAULT 0,
    -- The greatest fencing token.
    token bigint NOT NULL DEFAULT 0,
    -- `slots` counts worker rows. `members` counts members and vacancies, and the membership generation `shape` rises when
    -- it changes. In generation `placed_in`, `placed` members have a target, `rich` of them with an extra partition.
    slots int NOT NULL DEFAULT 0,
    members int NOT NULL DEFAULT 0,
    shape bigint NOT NULL DEFAULT 1,
    placed_in bigint NOT NULL DEFAULT 1,
    placed int NOT NULL DEFAULT 0,
    rich int NOT NULL DEFAULT 0,
    -- Vacancies of members that left, three numbers each: deadline, membership generation, target.
    places bigint[] NOT NULL DEFAULT '{}',
    -- The standby queue. It may still list workers that have joined or gone.
    waiting uuid[] NOT NULL DEFAULT '{}',
    -- Partitions without an owner, and partitions that may still be leased from an earlier era.
    free bit varying NOT NULL DEFAULT '',
    unknown bit varying NOT NULL DEFAULT '',
    -- Workers that were refused for their terms, the latest first: deadline, interval, partition count, id.
    refused text[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (name, generation)
) WITH (fillfactor = 50);

CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.workers_1 (
    group_name text NOT NULL,
    worker uuid NOT NULL,
    -- Rises with every 128th request.
    generation bigint NOT NULL,
    worker_name text NOT NULL,
    -- Slots count from 0 without gaps.
    slot int NOT NULL,
    -- The latest request's sequence number, answer and time. `asked` is 0 for a standby that is not queued.
    number bigint NOT NULL,
    answer bigint NOT NULL,
    asked bigint NOT NULL,
    -- The version of `partitions`, and the fencing token of the latest grant.
    revision bigint NOT NULL,
    token bigint NOT NULL,
    -- 'w' for a standby, 'm' for a member, 'l' for a leaving worker.
    phase "char" NOT NULL,
    -- The worker should own `target` partitions in membership generation `shape`. Once it does, `settled` equals `shape`.
    shape bigint NOT NULL,
    target int NOT NULL,
    settled bigint,
    partitions bit varying NOT NULL,
    PRIMARY KEY (group_name, worker, generation)
) WITH (fillfactor = 50);

-- Even with IF NOT EXISTS, the statement would lock the table and block renewals.
DO $$
BEGIN
    IF to_regclass('n_and_i.workers_1_slot') IS NULL THEN
        CREATE INDEX IF NOT EXISTS workers_1_slot ON n_and_i.workers_1 (group_name, slot);
    END IF;
END
$$;

-- A worker's request. Partition sets are bit strings, and may omit trailing zeros.
DO $$
BEGIN
    IF to_regtype('n_and_i.request_1') IS NULL THEN
        CREATE TYPE n_and_i.request_1 AS (
            group_name text,
            interval_millis int,
            partitions int,
            worker uuid,
            -- A sequence number.
            number bigint,
            -- The era and the revision that the worker knows, and its expiry watermark.
            era text,
            revision bigint,
            ended bigint,
            -- The intent: 'stands by', 'stays', 'claims' or 'leaves'. The remaining fields are null in a plain renewal.
            says text,
            token bigint,
            returns bit varying,
            had bit varying,
            -- The fingerprint of a conflicting group that has not changed for longer than its leases last.
            silent text,
            worker_name text
        );
    END IF;
END
$$;
-- The lease table's logic. Start reading at `serve_1` and `serve_lease_1`, near the end. `Table` in n-and-i-core and the Redis
-- script have the same steps, with the same names, in the same order.
--
-- Throughout, `g` is the group's row, `w` is the calling worker's row, and `r` is the request. The steps change `g` and `w`
-- in memory. They take them as `record`, because a row type in a signature would keep `pg_restore --clean` of an older dump
-- from dropping the tables. A variable passed as INOUT must then be a `record` too. tables.sql explains the columns.
--
-- An upgraded schema also has `place_1` and `replace_1`. They stay, because a request in flight may still call them.

-- Returns the server's time in microseconds.
CREATE OR REPLACE FUNCTION n_and_i.clock_1() RETURNS bigint LANGUAGE sql AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint
$$;

-- Returns the server's id, which changes when writes may have been lost or the tables come from a dump.
CREATE OR REPLACE FUNCTION n_and_i.server_1() RETURNS text LANGUAGE sql AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint || ' '
        || pg_relation_filenode('n_and_i.groups_1')
$$;

---- Partition sets: one bit per partition ----

CREATE OR REPLACE FUNCTION n_and_i.is_empty_1(bits bit varying) RETURNS boolean LANGUAGE sql AS $$
    SELECT bits = bits # bits
$$;

CREATE OR REPLACE FUNCTION n_and_i.count_1(bits bit varying) RETURNS int LANGUAGE sql AS $$
    SELECT length(replace(bits::text, '0', ''))
$$;

-- Pads or truncates a set from a request to the length of `model`.
CREATE OR REPLACE FUNCTION n_and_i.pad_1(bits bit varying, model bit varying) RETURNS bit varying LANGUAGE sql AS $$
    SELECT substring(coalesce(bits, '') || (model # model) FROM 1 FOR length(model))::bit varying
$$;

-- Returns the lowest `wanted` partitions of a set.
CREATE OR REPLACE FUNCTION n_and_i.lowest_1(bits bit varying, wanted int) RETURNS bit varying LANGUAGE plpgsql AS $$
DECLARE
    last_wanted int;
BEGIN
    IF wanted <= 0 OR n_and_i.is_empty_1(bits) THEN
        RETURN bits # bits;
    END IF;
    last_wanted := length(array_to_string((string_to_array(bits::text, '1'))[1:wanted], '1'));
    RETURN bits & (~(bits # bits) << greatest(0, length(bits) - 1 - last_wanted));
END
$$;

-- Returns up to `wanted` candidates: evenly spaced ones, so that consecutive ids have different owners. The lowest partition
-- in `owned` sets a worker's pattern apart from the others'. As in the other stores, very many partitions stay in runs.
CREATE OR REPLACE FUNCTION n_and_i.pick_1(candidates bit varying, wanted int, owned bit varying)
RETURNS bit varying LANGUAGE plpgsql AS $$
DECLARE
    max_spread_partitions CONSTANT int := 4096;
    picked bit varying := candidates # candidates;
    places int[];
    total int;
    phase int;
BEGIN
    IF wanted <= 0 OR candidates = picked THEN
        RETURN picked;
    ELSIF length(candidates) > max_spread_partitions THEN
        RETURN n_and_i.lowest_1(candidates, wanted);
    END IF;
    places := array_positions(string_to_array(candidates::text, NULL), '1');
    total := cardinality(places);
    IF wanted >= total THEN
        RETURN candidates;
    END IF;
    phase := greatest(position(B'1' IN owned) - 1, 0) * wanted % total;
    FOR step IN 0 .. wanted - 1 LOOP
        picked := set_bit(picked, places[(step * total + phase) / wanted + 1] - 1, 1);
    END LOOP;
    RETURN picked;
END
$$;

---- Storage ----

-- Locks and returns the group's row. Creates a missing one, with an empty era.
CREATE OR REPLACE FUNCTION n_and_i.load_table_1(r record) RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    g record;
    may_create boolean := false;
BEGIN
    LOOP
        SELECT * INTO g FROM n_and_i.groups_1 AS mine WHERE mine.name = r.group_name
        ORDER BY mine.generation DESC LIMIT 1 FOR UPDATE;
        EXIT WHEN FOUND;
        IF may_create THEN
            -- The locking read also misses a row that a new era replaced while the read waited.
            INSERT INTO n_and_i.groups_1 (name) SELECT r.group_name
            WHERE NOT EXISTS (SELECT FROM n_and_i.groups_1 AS mine WHERE mine.name = r.group_name);
        ELSE
            -- Serialize creation, and then read again, because another request may just have created the group.
            PERFORM pg_advisory_xact_lock(hashtextextended(r.group_name, 1));
            may_create := true;
        END IF;
    END LOOP;
    RETURN g;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.save_table_1(g record) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE n_and_i.groups_1 AS mine SET
        generation = g.asked / 1000000, calm = g.calm, answers = g.answers, ended = g.ended, oldest = g.oldest,
        asked = g.asked, pardon = g.pardon, token = g.token, slots = g.slots, members = g.members, shape = g.shape,
        placed_in = g.placed_in, placed = g.placed, rich = g.rich, places = g.places, waiting = g.waiting,
        free = g.free, unknown = g.unknown, refused = g.refused
    WHERE mine.name = g.name AND mine.generation = g.generation;
END
$$;

-- Deletes the caller's group and all abandoned ones. Unless all workers left gracefully, a group is kept a day longer, so
-- that a clock step does not erase the terms of live leases.
CREATE OR REPLACE FUNCTION n_and_i.delete_groups_1(r record, now bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH gone AS (
        DELETE FROM n_and_i.groups_1 AS theirs WHERE theirs.name IN (
            SELECT old.name FROM n_and_i.groups_1 AS old
            WHERE old.name = r.group_name OR now - old.asked > old.interval_millis * 7000::bigint
                + CASE WHEN old.slots = 0 AND position(B'1' IN old.unknown) = 0 THEN 0 ELSE 86400000000 END
                -- A restored row must not take the live row of its group with it.
                AND NOT EXISTS (
                    SELECT FROM n_and_i.groups_1 AS live WHERE live.name = old.name AND live.asked > old.asked)
            FOR UPDATE SKIP LOCKED
        ) RETURNING theirs.name
    ) DELETE FROM n_and_i.workers_1 AS theirs USING gone WHERE theirs.group_name = gone.name;
END
$$;

-- A restore adds rows beside the live ones. The next three functions detect that, and the caller then starts a new era.
--
-- If a group has several rows, returns the terms of the live one and the greatest fencing token. Otherwise returns nulls.
CREATE OR REPLACE FUNCTION n_and_i.duplicated_group_1(
    in_group text, OUT interval_millis int, OUT partitions int, OUT token bigint)
LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group) > 1 THEN
        SELECT mine.interval_millis, mine.partitions, max(mine.token) OVER () INTO interval_millis, partitions, token
        FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group AND mine.era <> ''
        ORDER BY mine.server = n_and_i.server_1() DESC, mine.asked DESC LIMIT 1;
    END IF;
END
$$;

-- Returns whether a group's worker rows agree with these values from its own row. Reads all of the worker rows.
CREATE OR REPLACE FUNCTION n_and_i.workers_match_1(
    in_group text, slots int, partition_count int, oldest bigint, answers bigint)
RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT count(*) = slots
            AND coalesce(bool_and(own.answer BETWEEN oldest AND answers AND length(own.partitions) = partition_count), true)
        FROM n_and_i.workers_1 AS own WHERE own.group_name = in_group);
END
$$;

-- Checks the worker rows before the caller's row can free or confer a partition. A plain renewal skips the scan.
CREATE OR REPLACE FUNCTION n_and_i.has_restored_rows_1(g record, w record, r record, own_rows int) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    IF own_rows > 1 OR own_rows = 1 AND (
        r.says IN ('claims', 'leaves') OR r.returns <> '' OR r.revision <> w.revision
        OR w.answer NOT BETWEEN g.oldest AND g.answers)
    THEN
        RETURN NOT n_and_i.workers_match_1(g.name, g.slots, g.partitions, g.oldest, g.answers);
    END IF;
    RETURN false;
END
$$;

---- Eras and terms. An era is an epoch of the table. Terms are the group's interval and partition count ----

-- Replaces the group with an empty one on the terms of `g`, and numbers its first answer. Pass `all_free` only if no lease
-- can be live.
CREATE OR REPLACE FUNCTION n_and_i.start_era_1(g record, r record, now bigint, all_free boolean) RETURNS record
LANGUAGE plpgsql AS $$
DECLARE
    none bit varying := repeat('0', g.partitions)::bit varying;
    started record;
BEGIN
    PERFORM n_and_i.delete_groups_1(r, now);
    INSERT INTO n_and_i.groups_1 AS mine
        (name, generation, interval_millis, partitions, era, server, asked, token, answers, free, unknown)
    VALUES (r.group_name, now / 1000000, g.interval_millis, g.partitions,
        left(replace(r.worker::text, '-', ''), 16) || '-' || lpad(now::text, 16, '0'), n_and_i.server_1(), now,
        g.token, 1, CASE WHEN all_free THEN ~none ELSE none END,
        CASE WHEN all_free THEN none ELSE ~none END)
    RETURNING * INTO started;
    RETURN started;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.number_answer_1(g record) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    g.answers := g.answers + 1;
    RETURN g;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.announce_era_1(g record) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN concat_ws(' ', 'era', g.era, g.answers, 1);
END
$$;

-- Whether the caller knows of a write that the table lacks.
CREATE OR REPLACE FUNCTION n_and_i.is_rolled_back_1(g record, w record, r record) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN (r.ended >= g.answers OR r.revision > w.revision) IS TRUE;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.may_have_lost_writes_1(g record) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN n_and_i.server_1() <> g.server;
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.has_expired_1(g record, now bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN now - g.asked > g.interval_millis * 1000::bigint * (CASE WHEN g.slots = 0 THEN 3 ELSE 6 END);
END
$$;

-- Changes with every answer, so a refused worker can tell when the group has gone idle.
CREATE OR REPLACE FUNCTION n_and_i.fingerprint_1(g record) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN lpad(to_hex(right(g.era, 16)::bigint), 16, '0') || lpad(to_hex(g.answers), 16, '0');
END
$$;

CREATE OR REPLACE FUNCTION n_and_i.expire_refusals_1(g record, now bigint) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    IF g.refused <> '{}' THEN
        g.refused := ARRAY(
            SELECT line FROM unnest(g.refused) WITH ORDINALITY AS lines (line, at)
            WHERE split_part(line, ' ', 1)::bigint > now ORDER BY at);
    END IF;
    RETURN g;
END
$$;

-- Lists the caller as refused, so that the members can report the conflict.
CREATE OR REPLACE FUNCTION n_and_i.refuse_1(g record, r record, now bigint) RETURNS record LANGUAGE plpgsql AS $$
BEGIN
    g.calm := NULL;
    g.refused := (concat_ws(' ', now + 2000 * (r.interval_millis::bigint + g.interval_millis), r.interval_millis,
        r.partitions, r.worker) || ARRAY(
            SELECT line FROM unnest(g.refused) WITH ORDINALITY AS lines (line, at)
            WHERE split_part(line, ' ', 4) <> r.worker::text ORDER BY at))[1:50];
    RETURN g;
END
$$;

-- Switches to the caller's terms if no lease on the old terms can be live.
CREATE OR REPLACE FUNCTION n_and_i.change_terms_1(g record, r record, now bigint) RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    is_vacant boolean := g.slots = 0 AND n_and_i.is_empty_1(g.unknown);
BEGIN
    IF r.silent IS DISTINCT FROM n_and_i.fingerprint_1(g) AND NOT is_vacant THEN
        RETURN n_and_i.refuse_1(g, r, now);
    ELSIF n_and_i.may_have_lost_writes_1(g) THEN
        -- The lost writes may have granted or renewed leases. Restart the wait in a new era on the old terms.
        RETURN n_and_i.start_era_1(g, r, now, all_free => false);
    END IF;
    g.interval_millis := r.interval_millis;
    g.partitions := r.partitions;
    RETURN n_and_i.start_era_1(g, r, now, all_free => true);
END
$$;

-- Makes `g` a table on the caller's terms. Sets `reply` if that starts an era or is impossible.
CREATE OR REPLACE PROCEDURE n_and_i.open_table_1(INOUT g record, r record, now bigint, INOUT reply text)
LANGUAGE plpgsql AS $$
DECLARE
    duplicated record := n_and_i.duplicated_group_1(r.group_name);
BEGIN
    g.token := greatest(g.token, r.token, duplicated.token);
    g := n_and_i.expire_refusals_1(g, now);
    IF duplicated.token IS NOT NULL OR g.era = '' THEN
        g.interval_millis := coalesce(duplicated.interval_millis, r.interval_millis);
        g.partitions := coalesce(duplicated.partitions, r.partitions);
        g := n_and_i.start_era_1(g, r, now, all_free => false);
    ELSIF g.interval_millis <> r.interval_millis OR g.partitions <> r.partitions THEN
        g := n_and_i.change_terms_1(g, r, now);
    ELSIF n_and_i.has_expired_1(g, now) THEN
        -- The clock may have stepped, so leases may still be live. Only a worker on the same terms waits long enough for them.
        g := n_and_i.start_era_1(g, r, now, all_free => false);
    ELSE
        RETURN;
    END IF;
    IF g.interval_millis = r.interval_millis AND g.partitions = r.partitions THEN
        reply := n_and_i.announce_era_1(g);
    ELSE
        reply := concat_ws(' ', 'other 0', n_and_i.fingerprint_1(g), g.interval_millis, g.partitions, 2);
    END IF;
END
$$;

---- Assignment. Every partition is free, unknown, or in exactly one worker's row ----

-- Sets how many partitions a member should own in this membership generation. The targets add up to the partition count.
-- The remainder goes to members that already own an extra partition, where possible, so that few partitions move.
CREATE OR REPLACE PROCEDURE n_and_i.assign_target_1(INOUT g record, INOUT w record) LANGUAGE plpgsql AS $$
DECLARE
    base int := g.partitions / g.members;
    extras_left int;
    members_left int;
BEGIN
    IF w.shape = g.shape THEN
        RETURN;
    ELSIF g.placed_in <> g.shape THEN
        g.placed_in := g.shape;
        g.placed := 0;
        g.rich := 0;
    END IF;
    g.placed := g.placed + 1;
    extras_left := g.partitions % g.members - g.rich;
    members_left := g.members - g.placed
        - (SELECT count(*) FROM generate_series(2, cardinality(g.places), 3) AS at WHERE g.places[at] <> g.shape);
    w.shape := g.shape;
    w.target := base;
    IF extras_left > 0 AND (n_and_i.count_1(w.partitions) > base OR extras_left > members_left) THEN
        w.target := base + 1;
        g.rich := g.rich + 1;
    END IF;
END
$$;

-- After data loss, assigns the caller the partitions that it still leases, unless another worker owns them.
CREATE OR REPLACE PROCEDURE n_and_i.claim_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    previous bit varying := n_and_i.pad_1(r.had, g.free);
BEGIN
    w.partitions := w.partitions | (previous & (g.unknown | g.free));
    g.unknown := g.unknown & ~previous;
    g.free := g.free & ~previous;
END
$$;

-- Frees the partitions that the caller has drained.
CREATE OR REPLACE PROCEDURE n_and_i.release_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    released bit varying := n_and_i.pad_1(r.returns, g.free) & w.partitions;
BEGIN
    IF NOT n_and_i.is_empty_1(released) THEN
        w.partitions := w.partitions & ~released;
        w.revision := w.revision + 1;
        g.free := g.free | released;
    END IF;
END
$$;

-- Grants the caller the free partitions of its plan, or else enough for its target, preferring its previous ones. A grant
-- has a new fencing token.
CREATE OR REPLACE PROCEDURE n_and_i.grant_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    wanted int := w.target - n_and_i.count_1(w.partitions);
    can_grant boolean := wanted > 0 AND NOT n_and_i.is_empty_1(g.free);
    granted bit varying;
BEGIN
    IF r.planned IS NOT NULL THEN
        granted := g.free & n_and_i.pad_1(r.planned, g.free);
        can_grant := NOT n_and_i.is_empty_1(granted);
    ELSIF can_grant THEN
        granted := n_and_i.pick_1(g.free & n_and_i.pad_1(r.had, g.free), wanted, w.partitions);
        granted := granted | n_and_i.pick_1(g.free & ~granted, wanted - n_and_i.count_1(granted), w.partitions);
    END IF;
    IF can_grant THEN
        g.free := g.free & ~granted;
        w.partitions := w.partitions | granted;
        w.revision := w.revision + 1;
    END IF;
    -- A worker that resumes after its lease expired needs a new token too.
    IF can_grant OR r.revision = 0 AND r.says <> 'claims' THEN
        g.token := greatest(g.asked / 1000, g.token + 1);
        w.token := g.token;
    END IF;
END
$$;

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

---- The main routine ----

-- The reply carries the assignment only if the caller's revision is outdated. A recovering table does not rebalance.
CREATE OR REPLACE FUNCTION n_and_i.build_reply_1(g record, w record, r record) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    is_recovering boolean := NOT n_and_i.is_empty_1(g.unknown);
    surplus int := CASE
        WHEN is_recovering THEN 0
        WHEN r.planned IS NULL THEN n_and_i.count_1(w.partitions) - w.target
        -- A worker with a plan decides by itself what to release.
        ELSE -n_and_i.count_1(n_and_i.pad_1(r.planned, w.partitions) & ~w.partitions)
    END;
BEGIN
    RETURN concat_ws(' ', 'ok', g.answers, w.revision,
        -- Vacancies must not hide from a drained worker that no member is left.
        CASE WHEN r.is_drained AND cardinality(g.places) = 3 * g.members THEN 0 ELSE g.members END,
        greatest(surplus, 0), (surplus < 0)::int, (w.phase = 'w')::int, is_recovering::int,
        CASE
            WHEN w.revision = r.revision THEN '- -'
            -- The first eight digits are the number of bits.
            ELSE w.token || ' ' || substr(encode(varbit_send(w.partitions), 'hex'), 9)
        END,
        CASE WHEN g.refused <> '{}' THEN
            cardinality(g.refused) || ' ' || split_part(g.refused[1], ' ', 2) || ' ' || split_part(g.refused[1], ' ', 3)
        END);
END
$$;

-- Applies the request and sets `reply`. Leaves it null after data loss or a restore; the caller then starts a new era.
CREATE OR REPLACE PROCEDURE n_and_i.serve_1(INOUT g record, r record, now bigint, INOUT reply text) LANGUAGE plpgsql AS $$
DECLARE
    w record;
    own_rows int := 0;
    is_queued boolean;
    is_restored boolean := false;
    must_sweep boolean := false;
BEGIN
    g := n_and_i.number_answer_1(g);
    IF r.era IS DISTINCT FROM g.era THEN
        -- Keep the table alive while workers only probe. `asked` stays a lease behind, so readers still see a silent group,
        -- and the first renewal still starts a grace period.
        g.asked := greatest(g.asked, now - g.interval_millis * 2000::bigint);
        reply := n_and_i.announce_era_1(g);
        RETURN;
    END IF;
    FOR w IN SELECT * FROM n_and_i.workers_1 AS own WHERE own.group_name = r.group_name AND own.worker = r.worker LOOP
        own_rows := own_rows + 1;
    END LOOP;
    IF n_and_i.has_restored_rows_1(g, w, r, own_rows) THEN RETURN; END IF;
    IF r.number <= w.number THEN
        reply := 'stale';
        RETURN;
    END IF;
    IF n_and_i.is_rolled_back_1(g, w, r) THEN RETURN; END IF;
    g := n_and_i.advance_watermark_1(g, r);
    g := n_and_i.update_grace_period_1(g, now);
    g := n_and_i.expire_vacancies_1(g);

    IF own_rows = 0 THEN CALL n_and_i.admit_1(g, w, r); END IF;
    is_queued := w.asked <> 0;
    w := n_and_i.record_request_1(g, w, r);
    CALL n_and_i.apply_intent_1(g, w, r, is_queued);
    IF r.says = 'claims' THEN CALL n_and_i.claim_1(g, w, r); END IF;
    IF r.returns <> '' THEN CALL n_and_i.release_1(g, w, r); END IF;
    IF NOT n_and_i.is_pending_1(g, g.pardon) THEN
        IF r.overdue > 0 THEN CALL n_and_i.check_overdue_1(g, r, must_sweep); END IF;
        IF must_sweep OR g.ended >= g.oldest THEN CALL n_and_i.evict_expired_1(g, w, own_rows = 0, is_restored); END IF;
        IF is_restored THEN RETURN; END IF;
        g := n_and_i.finish_recovery_1(g);
    END IF;
    IF w.phase = 'm' THEN
        CALL n_and_i.assign_target_1(g, w);
        CALL n_and_i.grant_1(g, w, r);
    END IF;
    -- A lost write may have granted the same partitions to another worker. A plain renewal checks too, so that the recovery
    -- does not delay the group's next change.
    IF n_and_i.may_have_lost_writes_1(g) THEN RETURN; END IF;
    reply := n_and_i.build_reply_1(g, w, r);
    g := n_and_i.save_caller_1(g, w, r, own_rows = 0);
END
$$;

-- Answers any request. The reply has the Redis script's format, with partitions as bits.
--
-- `request` is a `request_1` as text, so that an older dump can still drop that type. Released workers fix its fields, so
-- the later ones are arguments: the partitions of the worker's plan that it lacks (null to share by count), whether a
-- leaving worker keeps running, and an answer since which every healthy worker has renewed (or 0).
CREATE OR REPLACE FUNCTION n_and_i.serve_lease_1(request text, planned bit varying, is_drained boolean, overdue bigint)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    r record;
    -- Do not wait long after the worker has timed out.
    timeout text := set_config('lock_timeout', '1s', true);
    -- Some commits write WAL even for unlogged tables. They must not hold the group's lock while a standby is away.
    durability text := set_config('synchronous_commit', 'local', true);
    g record;
    now bigint;
    reply text;
BEGIN
    SELECT fields.*, planned, is_drained, overdue INTO r FROM CAST(request AS n_and_i.request_1) AS fields;
    g := n_and_i.load_table_1(r);
    now := n_and_i.clock_1();
    CALL n_and_i.open_table_1(g, r, now, reply);
    IF reply IS NULL THEN
        CALL n_and_i.serve_1(g, r, now, reply);
    END IF;
    IF reply IS NULL THEN
        g := n_and_i.start_era_1(g, r, now, all_free => false);
        reply := n_and_i.announce_era_1(g);
    END IF;
    PERFORM n_and_i.save_table_1(g);
    RETURN reply;
END
$$;

-- Answers any request of a released worker.
CREATE OR REPLACE FUNCTION n_and_i.lease_1(r n_and_i.request_1) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    -- The revision of this file. Workers read this line from the catalog, and replace older functions.
    schema_revision CONSTANT int := 8;
BEGIN
    RETURN n_and_i.serve_lease_1(r::text, NULL, false, 0);
END
$$;

-- The fast path. Nearly every request is a plain renewal in a stable group, which touches only two rows. Scalar arguments
-- parse faster than a row, and the clock is read inline, because calling clock_1 would take a fifth of the time.
-- With `annotates`, the reply is that of `annotate_1`. With `is_planned`, the caller has a plan and lacks nothing of it,
-- so it need not meet its target.
CREATE OR REPLACE FUNCTION n_and_i.serve_renewal_1(
    in_group text, length int, count int, id uuid, request bigint, in_era text, known bigint, over bigint, annotates boolean,
    is_planned boolean
) RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    -- These stand in for the columns of the same names, until an upgrade has added them.
    note_stamp bigint;
    note_number bigint;
    plan_stamp bigint;
    plan_header text;
    part_stamp bigint;
    command bigint;
    half bigint := length * 500::bigint;
    now bigint := date_part('epoch', clock_timestamp()) * 1000000;
    g record;
    reply text;
    -- As in serve_lease_1.
    settings text := set_config('lock_timeout', '1s', true) || set_config('synchronous_commit', 'local', true);
BEGIN
    -- Only workers on the table's terms learn its era, so the terms need no check. Reread the clock after the lock wait.
    UPDATE n_and_i.groups_1 AS mine
    SET generation = now / 1000000, answers = mine.answers + 1, asked_before = mine.asked,
        asked = date_part('epoch', clock_timestamp()) * 1000000
    WHERE mine.name = in_group AND mine.generation >= (now - half) / 1000000 AND mine.era = in_era
        AND mine.calm IS NOT NULL AND mine.oldest > over AND mine.server = n_and_i.server_1()
        AND date_part('epoch', clock_timestamp()) * 1000000 - mine.asked BETWEEN 0 AND half
    RETURNING mine.answers, mine.asked, mine.calm, mine.members, mine.oldest, mine.token, note_stamp, plan_stamp, plan_header
    INTO g;
    IF FOUND THEN
        -- A restored row has an earlier generation than the live one, or an answer before the oldest if it was evicted.
        UPDATE n_and_i.workers_1 AS own
        SET generation = request / 128, number = request, answer = g.answers, asked = g.asked
        WHERE own.group_name = in_group AND own.worker = id AND own.generation = (request - 1) / 128
            AND (own.settled = g.calm OR is_planned AND own.phase = 'm' AND own.shape = g.calm)
            AND own.revision = known AND own.number < request AND own.answer >= g.oldest
        RETURNING note_number, part_stamp, command INTO note_number, part_stamp, command;
        IF FOUND AND annotates THEN
            -- A stable group has no unowned partitions.
            RETURN concat_ws(' ', 'same', g.answers, known, g.members,
                'v', n_and_i.version_1(in_era, g.calm, g.token, g.note_stamp, ''),
                concat(note_number, '/', part_stamp, '/', command), 'p ' || g.plan_stamp || ' ' || g.plan_header);
        ELSIF FOUND THEN
            RETURN concat_ws(' ', 'same', g.answers, known, g.members);
        END IF;
        UPDATE n_and_i.groups_1 AS mine SET answers = mine.answers - 1, asked = mine.asked_before
        WHERE mine.name = in_group;
    END IF;
    reply := n_and_i.serve_lease_1(
        ROW(in_group, length, count, id, request, in_era, known, over, 'stays', NULL, NULL, NULL, NULL, NULL)::text,
        CASE WHEN is_planned THEN B''::bit varying END, false, 0);
    IF annotates THEN
        RETURN n_and_i.annotate_1(in_group, id, reply);
    END IF;
    RETURN reply;
END
$$;

-- Answers a plain renewal in the format that every release can parse.
CREATE OR REPLACE FUNCTION n_and_i.renew_1(
    in_group text, length int, count int, id uuid, request bigint, in_era text, known bigint, over bigint
) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN n_and_i.serve_renewal_1(in_group, length, count, id, request, in_era, known, over, false, false);
END
$$;

-- Clears the server of a group's row that no request inserted, so that the next request starts a new era. After a DELETE
-- of the live rows, nothing else distinguishes a recent dump from them.
CREATE OR REPLACE FUNCTION n_and_i.mark_restored_1() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    callers text;
BEGIN
    GET DIAGNOSTICS callers = PG_CONTEXT;
    IF position('lease_1(' IN callers) = 0 THEN
        NEW.server := '';
    END IF;
    RETURN NEW;
END
$$;
-- The workers' notes and the version of a group's view. `Notes` in n-and-i-core is the reference. No lease depends on this.

-- Notes are columns of the lease tables. So they need no further grant, and the functions of every release delete a note
-- with its worker or era. The columns are nullable, because earlier releases insert nulls into them.
--
-- Adding them takes an exclusive lock for a moment. Renewals would queue behind a waiting lock request, so this polls for
-- the lock. If the tables stay busy, as during a dump, the first request that needs the columns calls this again.
CREATE OR REPLACE PROCEDURE n_and_i.add_note_columns_1() LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := ARRAY[to_regclass('n_and_i.groups_1'), to_regclass('n_and_i.workers_1')];
BEGIN
    FOR attempt IN 1 .. 100 LOOP
        IF (SELECT count(*) = 10 FROM pg_attribute
            WHERE attrelid = ANY (tables) AND attname IN ('note_stamp', 'note_number', 'note',
                'plan_stamp', 'plan_header', 'plan_body', 'command_stamp', 'part_stamp', 'part', 'command'))
        THEN
            RETURN;
        END IF;
        EXIT WHEN EXISTS (SELECT FROM pg_class WHERE oid = ANY (tables) AND NOT pg_has_role(relowner, 'USAGE'));
        BEGIN
            LOCK n_and_i.groups_1, n_and_i.workers_1 NOWAIT;
            -- A stamp rises with each write. It follows the clock, so that lost writes do not repeat a value.
            ALTER TABLE n_and_i.groups_1 ADD IF NOT EXISTS note_stamp bigint, ADD IF NOT EXISTS command_stamp bigint,
                ADD IF NOT EXISTS plan_stamp bigint, ADD IF NOT EXISTS plan_header text, ADD IF NOT EXISTS plan_body text;
            -- The note's sequence number, and its text in UTF-8, whatever the database's encoding.
            ALTER TABLE n_and_i.workers_1 ADD IF NOT EXISTS note_number bigint, ADD IF NOT EXISTS note bytea,
                -- `command` is the stamp of a drain, or the negated stamp of a resume.
                ADD IF NOT EXISTS command bigint, ADD IF NOT EXISTS part_stamp bigint, ADD IF NOT EXISTS part text;
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.002);
        END;
    END LOOP;
    RAISE WARNING 'n-and-i skipped the columns for owner lookups. Run its SQL as the owner of the tables, while no dump runs';
END
$$;

-- Returns the version as one word. `unowned` is `free || unknown`. Every release maintains these values, except the stamp.
CREATE OR REPLACE FUNCTION n_and_i.version_1(era text, shape bigint, token bigint, note_stamp bigint, unowned bit varying)
RETURNS text LANGUAGE sql AS $$
    SELECT concat_ws('/', era, shape, token, coalesce(note_stamp, 0),
        CASE WHEN position(B'1' IN unowned) > 0 THEN hashtextextended(unowned::text, 0) END)
$$;

-- Returns a group's version, or null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.read_version_1(in_group text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT n_and_i.version_1(mine.era, mine.shape, mine.token, mine.note_stamp, mine.free || mine.unknown)
        FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group ORDER BY mine.generation DESC LIMIT 1);
END
$$;

-- Returns the number of a worker's note, or 0 if it has none.
CREATE OR REPLACE FUNCTION n_and_i.note_number_1(in_group text, id uuid) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN coalesce((
        SELECT own.note_number FROM n_and_i.workers_1 AS own
        WHERE own.group_name = in_group AND own.worker = id ORDER BY own.generation DESC LIMIT 1), 0);
END
$$;

-- Appends the version, the caller's receipt and the plan's header to a renewal from `lease_1`. The group is still locked.
CREATE OR REPLACE FUNCTION n_and_i.annotate_1(in_group text, id uuid, reply text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF reply NOT LIKE 'ok %' THEN
        RETURN reply;
    END IF;
    RETURN (
        SELECT concat_ws(' ', reply,
            'v', n_and_i.version_1(mine.era, mine.shape, mine.token, mine.note_stamp, mine.free || mine.unknown),
            coalesce((
                SELECT concat(own.note_number, '/', own.part_stamp, '/', own.command) FROM n_and_i.workers_1 AS own
                WHERE own.group_name = in_group AND own.worker = id ORDER BY own.generation DESC LIMIT 1), '0'),
            'p ' || mine.plan_stamp || ' ' || mine.plan_header)
        FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group ORDER BY mine.generation DESC LIMIT 1);
END
$$;

-- Locks a group before its workers, as lease requests do. Returns the row's generation, or null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.lock_for_view_1(in_group text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT mine.generation FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group
        ORDER BY mine.generation DESC LIMIT 1 FOR UPDATE);
END
$$;

-- Stores a note unless the worker has a newer one or no row. Returns the stored number, or null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.publish_1(
    in_group text, id uuid, in_number bigint, in_note bytea, changes_version boolean
) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    in_generation bigint := n_and_i.lock_for_view_1(in_group);
BEGIN
    IF in_generation IS NULL THEN
        RETURN NULL;
    END IF;
    UPDATE n_and_i.workers_1 AS own SET note_number = in_number, note = in_note
    WHERE own.group_name = in_group AND own.worker = id AND coalesce(own.note_number, 0) < in_number;
    IF FOUND AND changes_version THEN
        UPDATE n_and_i.groups_1 AS mine SET note_stamp = greatest(mine.note_stamp + 1, n_and_i.clock_1())
        WHERE mine.name = in_group AND mine.generation = in_generation;
    END IF;
    RETURN n_and_i.note_number_1(in_group, id);
END
$$;
-- The plan, its parts and the operators' commands. notes.sql adds their columns. No lease depends on this.
-- A null or negative stamp of a group counts as 0, as it does for the workers.

-- Changes the plan if its stamp is `expected`. A null body keeps the stored one. Returns null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.propose_1(
    in_group text, expected bigint, in_header text, in_body text, ids uuid[], parts text[]
) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    in_generation bigint := n_and_i.lock_for_view_1(in_group);
    stamp bigint;
BEGIN
    UPDATE n_and_i.groups_1 AS mine
    SET plan_stamp = greatest(expected + 1, n_and_i.clock_1()), plan_header = in_header,
        plan_body = coalesce(in_body, mine.plan_body)
    WHERE mine.name = in_group AND mine.generation = in_generation AND greatest(mine.plan_stamp, 0) = expected
    RETURNING mine.plan_stamp INTO stamp;
    IF NOT FOUND THEN
        RETURN (SELECT 'conflict ' || greatest(mine.plan_stamp, 0) FROM n_and_i.groups_1 AS mine
            WHERE mine.name = in_group AND mine.generation = in_generation);
    END IF;
    FOR at IN 1 .. cardinality(ids) LOOP
        UPDATE n_and_i.workers_1 AS own SET part_stamp = stamp, part = parts[at]
        WHERE own.group_name = in_group AND own.worker = ids[at];
    END LOOP;
    RETURN 'accepted ' || stamp;
END
$$;

-- Returns a worker's part, or null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.read_part_1(in_group text, id uuid) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT 'part ' || coalesce((
            SELECT own.part_stamp || ' ' || own.part FROM n_and_i.workers_1 AS own
            WHERE own.group_name = in_group AND own.worker = id ORDER BY own.generation DESC LIMIT 1), '0 ')
        FROM n_and_i.groups_1 AS mine WHERE mine.name = in_group ORDER BY mine.generation DESC LIMIT 1);
END
$$;

-- Stores a command if the group's latest one has the stamp `expected`. Returns null if there is no such group.
CREATE OR REPLACE FUNCTION n_and_i.command_1(in_group text, in_era text, expected bigint, id uuid, drain boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    in_generation bigint := n_and_i.lock_for_view_1(in_group);
    g record;
    stamp bigint;
BEGIN
    SELECT mine.era, greatest(mine.command_stamp, 0) AS latest INTO g FROM n_and_i.groups_1 AS mine
    WHERE mine.name = in_group AND mine.generation = in_generation;
    stamp := greatest(g.latest + 1, n_and_i.clock_1());
    UPDATE n_and_i.workers_1 AS own SET command = CASE WHEN drain THEN stamp ELSE -stamp END
    WHERE own.group_name = in_group AND own.worker = id AND g.era = in_era AND g.latest = expected;
    IF NOT FOUND THEN
        RETURN 'conflict ' || g.latest;
    END IF;
    UPDATE n_and_i.groups_1 AS mine SET command_stamp = stamp
    WHERE mine.name = in_group AND mine.generation = in_generation;
    RETURN 'accepted ' || stamp;
END
$$;
-- The last steps of an installation or upgrade. Those that lock a table come last, because locks last until the commit.

-- Gives functions that an upgrade adds the owner and the grants of lease_1. Otherwise running workers of other roles would
-- fail where PUBLIC may not execute functions.
DO $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        WITH routines AS (
            SELECT oid::regprocedure AS routine, proname, proowner, coalesce(proacl, acldefault('f', proowner)) AS acl
            FROM pg_proc WHERE pronamespace = 'n_and_i'::regnamespace)
        SELECT format('ALTER ROUTINE %s OWNER TO %s', added.routine, lease.proowner::regrole)
        FROM routines AS added, routines AS lease
        WHERE lease.proname = 'lease_1' AND added.proowner <> lease.proowner
        UNION ALL
        SELECT format('GRANT EXECUTE ON ROUTINE %s TO %s', added.routine,
            CASE allowed.grantee WHEN 0 THEN 'PUBLIC' ELSE allowed.grantee::regrole::text END)
        FROM routines AS added, routines AS lease, aclexplode(lease.acl) AS allowed
        WHERE lease.proname = 'lease_1' AND allowed.grantee NOT IN (SELECT grantee FROM aclexplode(added.acl))
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CALL n_and_i.add_note_columns_1();

-- Creating the trigger locks the table, and renewals queue behind that. So wait only briefly, and upgrade the functions
-- even if the table stays busy.
DO $$
DECLARE
    previous_timeout text := current_setting('lock_timeout');
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = 'n_and_i.mark_restored_1'::regproc) THEN
        PERFORM set_config('lock_timeout', '200ms', true);
        CREATE TRIGGER mark_restored_1 BEFORE INSERT ON n_and_i.groups_1
        FOR EACH ROW EXECUTE FUNCTION n_and_i.mark_restored_1();
        PERFORM set_config('lock_timeout', previous_timeout, true);
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'n-and-i skipped the trigger mark_restored_1: %. Run this SQL again as the owner of the tables', SQLERRM;
END
$$;

-- Finds the workers that have had a grant since a reader's previous view. Only a grant changes `token`, so renewals remain
-- HOT updates. Without the index, such a read scans the group. Creating it locks the table, as above.
DO $$
DECLARE
    previous_timeout text := current_setting('lock_timeout');
BEGIN
    IF to_regclass('n_and_i.workers_1_token') IS NULL THEN
        PERFORM set_config('lock_timeout', '200ms', true);
        CREATE INDEX IF NOT EXISTS workers_1_token ON n_and_i.workers_1 (group_name, token);
        PERFORM set_config('lock_timeout', previous_timeout, true);
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'n-and-i skipped the index workers_1_token: %. Run this SQL again as the owner of the tables', SQLERRM;
END
$$;
