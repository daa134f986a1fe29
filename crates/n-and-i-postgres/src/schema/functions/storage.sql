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

