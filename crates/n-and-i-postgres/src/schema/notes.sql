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
