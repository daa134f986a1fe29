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

