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
