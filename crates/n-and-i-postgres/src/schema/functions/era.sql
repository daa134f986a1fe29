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

