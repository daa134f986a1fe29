-- The functions that read and write the tables. The server's clock:
CREATE OR REPLACE FUNCTION n_and_i.clock_1() RETURNS bigint LANGUAGE sql AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint
$$;

-- Another one whenever the latest writes may be lost, or the tables come from a dump.
CREATE OR REPLACE FUNCTION n_and_i.server_1() RETURNS text LANGUAGE sql AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint || ' '
        || pg_relation_filenode('n_and_i.groups_1')
$$;

-- Finds out how many partitions a member should have. All targets together are the number of partitions. Members that
-- have one more than the others keep it, as far as that is possible.
CREATE OR REPLACE PROCEDURE n_and_i.place_1(INOUT g n_and_i.groups_1, INOUT w n_and_i.workers_1)
LANGUAGE plpgsql AS $$
DECLARE
    low int := g.partitions / g.members;
    has int := length(replace(w.partitions::text, '0', ''));
    open int;
    others int;
BEGIN
    IF w.shape = g.shape THEN
        RETURN;
    ELSIF g.placed_in <> g.shape THEN
        g.placed_in := g.shape;
        g.placed := 0;
        g.rich := 0;
    END IF;
    g.placed := g.placed + 1;
    open := g.partitions % g.members - g.rich;
    others := g.members - g.placed
        - (SELECT count(*) FROM generate_series(2, cardinality(g.places), 3) AS at WHERE g.places[at] <> g.shape);
    w.shape := g.shape;
    w.target := low;
    IF open > 0 AND (has > low OR open > others) THEN
        w.target := low + 1;
        g.rich := g.rich + 1;
    END IF;
END
$$;

-- The longest waiting worker becomes a member in this place. False if none waits. `w` is the worker that asks.
CREATE OR REPLACE PROCEDURE n_and_i.replace_1(
    INOUT g n_and_i.groups_1, INOUT w n_and_i.workers_1, in_shape bigint, in_target int, INOUT is_replaced boolean)
LANGUAGE plpgsql AS $$
DECLARE
    heir uuid;
BEGIN
    is_replaced := false;
    WHILE NOT is_replaced AND cardinality(g.waiting) > 0 LOOP
        heir := g.waiting[1];
        g.waiting := g.waiting[2:];
        IF heir <> w.worker THEN
            UPDATE n_and_i.workers_1 AS other SET phase = 'm', shape = in_shape, target = in_target
            WHERE other.group_name = g.name AND other.worker = heir AND other.phase = 'w'
                AND abs(g.asked - other.asked) < g.interval_millis * 250::bigint;
            is_replaced := FOUND;
        ELSIF w.phase = 'w' THEN
            w.phase := 'm';
            w.shape := in_shape;
            w.target := in_target;
            is_replaced := true;
        END IF;
    END LOOP;
END
$$;

-- Any request of a worker. The answer is that of the script for Redis, with partitions as bits.
CREATE OR REPLACE FUNCTION n_and_i.lease_1(r n_and_i.request_1) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    half bigint := r.interval_millis * 500::bigint;
    g n_and_i.groups_1;
    w n_and_i.workers_1;
    other n_and_i.workers_1;
    latest bigint;
    now bigint;
    none bit varying;
    kept bigint[] := '{}';
    returned bit varying;
    had bit varying;
    taken bit varying;
    lacks int;
    has int;
    is_alone boolean := false;
    is_anew boolean := false;
    is_free boolean := false;
    is_new boolean;
    is_replaced boolean;
    -- So that no request waits for long after its worker has given up.
    answer text := set_config('lock_timeout', '1s', true);
BEGIN
    LOOP
        SELECT * INTO g FROM n_and_i.groups_1 AS mine WHERE mine.name = r.group_name
        ORDER BY mine.generation DESC LIMIT 1 FOR UPDATE;
        EXIT WHEN FOUND;
        IF is_alone THEN
            INSERT INTO n_and_i.groups_1 (name) VALUES (r.group_name);
        ELSE
            -- Only one may create the group. Look again, because another one may just have done it.
            PERFORM pg_advisory_xact_lock(hashtextextended(r.group_name, 1));
            is_alone := true;
        END IF;
    END LOOP;
    latest := g.generation;
    now := n_and_i.clock_1();
    none := g.free # g.free;

    <<answering>>
    LOOP
        IF now - g.asked > g.interval_millis * 1000::bigint * (CASE WHEN g.slots = 0 THEN 3 ELSE 6 END) THEN
            g.token := 0;
            is_anew := true;
        ELSIF g.interval_millis <> r.interval_millis OR g.partitions <> r.partitions THEN
            -- Changes with everything that happens in the group.
            answer := lpad(to_hex(right(g.era, 16)::bigint), 16, '0') || lpad(to_hex(g.answers), 16, '0');
            IF answer IS DISTINCT FROM r.silent AND (g.slots > 0 OR g.unknown <> none) THEN
                answer := concat_ws(' ', 'other 0', answer, g.interval_millis, g.partitions, 2);
                g.calm := NULL;
                g.refused := (concat_ws(' ', now + 2000 * (r.interval_millis::bigint + g.interval_millis), r.interval_millis,
                    r.partitions, r.worker) || ARRAY(
                        SELECT line FROM unnest(g.refused) WITH ORDINALITY AS lines (line, at)
                        WHERE split_part(line, ' ', 4) <> r.worker::text ORDER BY at))[1:50];
                EXIT answering;
            END IF;
            is_anew := true;
            is_free := true;
        END IF;

        IF is_anew THEN
            -- Also groups that are gone.
            WITH gone AS (
                DELETE FROM n_and_i.groups_1 AS theirs WHERE theirs.name IN (
                    SELECT old.name FROM n_and_i.groups_1 AS old
                    WHERE old.name = r.group_name OR now - old.asked > old.interval_millis * 7000::bigint
                    FOR UPDATE SKIP LOCKED
                ) RETURNING theirs.name
            ) DELETE FROM n_and_i.workers_1 AS theirs USING gone WHERE theirs.group_name = gone.name;
            none := repeat('0', r.partitions)::bit varying;
            INSERT INTO n_and_i.groups_1 AS mine
                (name, generation, interval_millis, partitions, era, server, asked, token, answers, free, unknown)
            VALUES (r.group_name, now / 1000000, r.interval_millis, r.partitions,
                left(replace(r.worker::text, '-', ''), 16) || '-' || lpad(now::text, 16, '0'), n_and_i.server_1(), now,
                greatest(g.token, coalesce(r.token, 0)), 1, CASE WHEN is_free THEN ~none ELSE none END,
                CASE WHEN is_free THEN none ELSE ~none END)
            RETURNING * INTO g;
            latest := g.generation;
            answer := concat_ws(' ', 'era', g.era, g.answers, 1);
            EXIT answering;
        END IF;

        g.answers := g.answers + 1;
        g.token := greatest(g.token, coalesce(r.token, 0));
        IF g.era IS DISTINCT FROM r.era THEN
            answer := concat_ws(' ', 'era', g.era, g.answers, 1);
            EXIT answering;
        END IF;
        SELECT * INTO w FROM n_and_i.workers_1 AS own WHERE own.group_name = r.group_name AND own.worker = r.worker;
        is_new := NOT FOUND;
        IF r.number <= w.number THEN
            answer := 'stale';
            EXIT answering;
        ELSIF r.revision > w.revision OR r.ended >= g.answers THEN
            -- Data were lost that matter.
            is_anew := true;
            CONTINUE answering;
        END IF;
        g.ended := greatest(g.ended, r.ended);

        -- If no worker has asked for half an interval, all were cut off. Then none is taken for dead for another half.
        IF abs(now - g.asked) > half THEN
            g.pardon := now + half;
        END IF;
        g.asked := now;
        -- The places for which no newcomer has come in time.
        FOR at IN 1 .. cardinality(g.places) BY 3 LOOP
            IF g.places[at] - now BETWEEN 1 AND half THEN
                kept := kept || g.places[at : at + 2];
            ELSE
                g.members := greatest(g.members - 1, 0);
                g.shape := g.shape + 1;
            END IF;
        END LOOP;
        g.places := kept;

        IF is_new THEN
            -- Its lease was over, or it never had one. The revision is another one than it knows, so that it hears what it
            -- has, and greater than any that it had before.
            w.group_name := r.group_name;
            w.worker := r.worker;
            w.slot := g.slots;
            w.revision := greatest(r.revision + 1, least(r.number, 500000000));
            w.token := coalesce(r.token, 0);
            w.phase := 'w';
            w.shape := 0;
            w.target := 0;
            w.partitions := none;
            g.slots := g.slots + 1;
        END IF;
        w.worker_name := coalesce(r.worker_name, w.worker_name, '');
        w.number := r.number;
        w.generation := r.number / 128;
        w.answer := g.answers;
        w.asked := now;

        IF w.phase = 'w' AND r.says = 'leaves' THEN
            w.phase := 'l';
        ELSIF w.phase = 'w' AND r.says = 'stands by' AND g.places = '{}'
            -- No more can take a place than there are. Nobody waits in a group that is only coming to be.
            AND NOT (is_new AND (cardinality(g.waiting) >= g.members OR g.unknown <> none))
        THEN
            IF is_new THEN
                g.waiting := g.waiting || r.worker;
            END IF;
        ELSIF w.phase = 'w' THEN
            w.phase := 'm';
            IF g.places = '{}' THEN
                g.members := g.members + 1;
                g.shape := g.shape + 1;
            ELSE
                w.shape := g.places[2];
                w.target := g.places[3];
                g.places := g.places[4:];
            END IF;
        ELSIF w.phase = 'm' AND r.says = 'leaves' THEN
            CALL n_and_i.place_1(g, w);
            w.phase := 'l';
            CALL n_and_i.replace_1(g, w, w.shape, w.target, is_replaced);
            IF NOT is_replaced THEN
                g.places := g.places || ARRAY[now + half, w.shape, w.target];
            END IF;
        END IF;
        had := substring(coalesce(r.had, '') || none FROM 1 FOR r.partitions);
        IF r.says = 'claims' THEN
            w.partitions := w.partitions | (had & (g.unknown | g.free));
            g.unknown := g.unknown & ~had;
            g.free := g.free & ~had;
        END IF;
        IF r.returns <> '' THEN
            returned := substring(r.returns || none FROM 1 FOR r.partitions) & w.partitions;
            IF returned <> none THEN
                w.partitions := w.partitions & ~returned;
                w.revision := w.revision + 1;
                g.free := g.free | returned;
            END IF;
        END IF;

        IF NOT g.pardon - now BETWEEN 1 AND half THEN
            IF g.ended >= g.oldest THEN
                -- Every lease that rests on the latest answer to a dead worker is over.
                FOR other IN
                    SELECT * FROM n_and_i.workers_1 AS dead
                    WHERE dead.group_name = r.group_name AND dead.answer <= g.ended AND dead.worker <> r.worker
                    ORDER BY dead.slot DESC
                LOOP
                    -- One before may have handed its place over to this one.
                    DELETE FROM n_and_i.workers_1 AS dead
                    WHERE dead.group_name = r.group_name AND dead.worker = other.worker RETURNING * INTO other;
                    g.free := g.free | other.partitions;
                    g.slots := g.slots - 1;
                    IF w.slot = g.slots THEN
                        w.slot := other.slot;
                    ELSE
                        UPDATE n_and_i.workers_1 AS last SET slot = other.slot
                        WHERE last.group_name = r.group_name AND last.slot = g.slots;
                    END IF;
                    IF other.phase = 'm' THEN
                        CALL n_and_i.replace_1(g, w, other.shape, other.target, is_replaced);
                        IF NOT is_replaced THEN
                            g.members := greatest(g.members - 1, 0);
                            g.shape := g.shape + 1;
                        END IF;
                    END IF;
                END LOOP;
                SELECT least(g.answers, min(alive.answer)) INTO g.oldest FROM n_and_i.workers_1 AS alive
                WHERE alive.group_name = r.group_name AND alive.worker <> r.worker;
            END IF;
            -- If any answer of this era is over, so is every lease from an era before.
            IF g.ended > 0 THEN
                g.free := g.free | g.unknown;
                g.unknown := none;
            END IF;
        END IF;

        has := length(replace(w.partitions::text, '0', ''));
        IF w.phase = 'm' THEN
            CALL n_and_i.place_1(g, w);
            lacks := w.target - has;
            -- First what it had before.
            FOREACH taken IN ARRAY ARRAY[g.free & had, g.free] LOOP
                taken := taken & g.free;
                CONTINUE WHEN lacks <= 0 OR taken = none;
                -- The lowest: all up to the last that it lacks.
                taken := taken & (~none << greatest(0, r.partitions - 1
                    - length(array_to_string((string_to_array(taken::text, '1'))[1:lacks], '1'))));
                g.free := g.free & ~taken;
                w.partitions := w.partitions | taken;
                lacks := w.target - length(replace(w.partitions::text, '0', ''));
            END LOOP;
            IF lacks < w.target - has THEN
                w.revision := w.revision + 1;
            END IF;
            IF lacks < w.target - has OR r.revision = 0 AND r.says <> 'claims' THEN
                g.token := greatest(now / 1000, g.token + 1);
                w.token := g.token;
            END IF;
            has := w.target - lacks;
        ELSE
            w.target := 0;
        END IF;
        IF w.revision <> r.revision AND n_and_i.server_1() <> g.server THEN
            -- Another worker may have been given the same, and that was lost.
            is_anew := true;
            CONTINUE answering;
        END IF;

        g.refused := ARRAY(
            SELECT line FROM unnest(g.refused) WITH ORDINALITY AS lines (line, at)
            WHERE split_part(line, ' ', 1)::bigint > now ORDER BY at);
        answer := concat_ws(' ', 'ok', g.answers, w.revision, g.members,
            CASE WHEN g.unknown = none THEN greatest(has - w.target, 0) ELSE 0 END,
            (g.unknown = none AND has < w.target)::int, (w.phase = 'w')::int, (g.unknown <> none)::int,
            CASE
                WHEN w.revision = r.revision THEN '- -'
                -- The first eight digits are the number of bits.
                ELSE w.token || ' ' || substr(encode(varbit_send(w.partitions), 'hex'), 9)
            END,
            CASE WHEN g.refused <> '{}' THEN
                cardinality(g.refused) || ' ' || split_part(g.refused[1], ' ', 2) || ' ' || split_part(g.refused[1], ' ', 3)
            END);

        w.settled := CASE WHEN w.phase = 'm' AND w.shape = g.shape AND has = w.target THEN g.shape END;
        g.calm := CASE WHEN g.free = none AND g.unknown = none AND g.places = '{}' AND g.refused = '{}'
            AND g.ended < g.oldest THEN g.shape END;
        IF w.phase = 'l' AND has = 0 THEN
            DELETE FROM n_and_i.workers_1 AS own WHERE own.group_name = r.group_name AND own.worker = r.worker;
            g.slots := g.slots - 1;
            UPDATE n_and_i.workers_1 AS last SET slot = w.slot WHERE last.group_name = r.group_name AND last.slot = g.slots;
        ELSIF is_new THEN
            INSERT INTO n_and_i.workers_1 SELECT w.*;
        ELSE
            UPDATE n_and_i.workers_1 AS own SET
                generation = w.generation, worker_name = w.worker_name, slot = w.slot, number = w.number, answer = w.answer,
                asked = w.asked, revision = w.revision, token = w.token, phase = w.phase, shape = w.shape,
                target = w.target, settled = w.settled, partitions = w.partitions
            WHERE own.group_name = r.group_name AND own.worker = r.worker;
        END IF;
        EXIT answering;
    END LOOP;
    UPDATE n_and_i.groups_1 AS mine SET
        generation = g.asked / 1000000, calm = g.calm, answers = g.answers, ended = g.ended, oldest = g.oldest, asked = g.asked, pardon = g.pardon,
        token = g.token, slots = g.slots, members = g.members, shape = g.shape, placed_in = g.placed_in, placed = g.placed,
        rich = g.rich, places = g.places, waiting = g.waiting, free = g.free, unknown = g.unknown, refused = g.refused
    WHERE mine.name = r.group_name AND mine.generation = latest;
    RETURN answer;
END
$$;

-- The request of a worker that just stays and has nothing to say. Nearly all are, and change nothing. So this one only
-- touches the group's row and the worker's own, and takes values that PostgreSQL reads quickly. The clock is read in place,
-- because a call of clock_1 would take a fifth of the time.
CREATE OR REPLACE FUNCTION n_and_i.renew_1(
    in_group text, length int, count int, id uuid, request bigint, in_era text, known bigint, over bigint
) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    half bigint := length * 500::bigint;
    now bigint := date_part('epoch', clock_timestamp()) * 1000000;
    next_answer bigint;
    at bigint;
    in_shape bigint;
    member_count int;
    timeout text := set_config('lock_timeout', '1s', true);
BEGIN
    -- An era is only told to workers on its terms, so these need no look. Time may pass until the row can be locked.
    UPDATE n_and_i.groups_1 AS mine
    SET generation = now / 1000000, answers = mine.answers + 1, asked_before = mine.asked,
        asked = date_part('epoch', clock_timestamp()) * 1000000
    WHERE mine.name = in_group AND mine.generation >= (now - half) / 1000000 AND mine.era = in_era
        AND mine.calm IS NOT NULL AND mine.oldest > over
        AND date_part('epoch', clock_timestamp()) * 1000000 - mine.asked BETWEEN 0 AND half
    RETURNING mine.answers, mine.asked, mine.calm, mine.members INTO next_answer, at, in_shape, member_count;
    IF FOUND THEN
        UPDATE n_and_i.workers_1 AS own
        SET generation = request / 128, number = request, answer = next_answer, asked = at
        WHERE own.group_name = in_group AND own.worker = id AND own.generation >= request / 128 - 1
            AND own.settled = in_shape AND own.revision = known AND own.number < request;
        IF FOUND THEN
            RETURN 'same ' || next_answer || ' ' || known || ' ' || member_count;
        END IF;
        UPDATE n_and_i.groups_1 AS mine SET answers = mine.answers - 1, asked = mine.asked_before
        WHERE mine.name = in_group;
    END IF;
    RETURN n_and_i.lease_1(
        ROW(in_group, length, count, id, request, in_era, known, over, 'stays', NULL, NULL, NULL, NULL, NULL));
END
$$;
