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

