-- Reads only catalogs and statistics, so it needs no rights on the schema and waits for no lock on its tables.
WITH tables AS (
    SELECT oid, relname FROM pg_class
    WHERE relnamespace = to_regnamespace('n_and_i') AND relname IN ('groups_1', 'workers_1')
), routines AS (
    SELECT oid, proname, prosrc FROM pg_proc WHERE pronamespace = to_regnamespace('n_and_i')
)
SELECT json_build_object(
    'is_read_only', current_setting('default_transaction_read_only')::boolean,
    -- Without pg_monitor, a standby's state is null.
    'lacks_standby', current_setting('synchronous_standby_names') <> '' AND NOT EXISTS (
        SELECT FROM pg_stat_replication WHERE coalesce(sync_state IN ('sync', 'quorum'), true)),
    'stuck_commits', ARRAY(
        SELECT DISTINCT pid FROM pg_stat_activity JOIN pg_locks USING (pid)
        WHERE datname = current_database() AND wait_event = 'SyncRep' AND relation IN (SELECT oid FROM tables)
            AND query_start < now() - interval '1 second'),
    'lease_source', (SELECT min(left(prosrc, 1000)) FROM routines WHERE proname = 'lease_1'),
    'forbidden_routines', ARRAY(
        SELECT proname FROM routines WHERE NOT has_function_privilege(oid, 'EXECUTE') ORDER BY proname),
    'tables_without_key', ARRAY(
        SELECT relname FROM tables WHERE NOT EXISTS (SELECT FROM pg_index WHERE indrelid = tables.oid AND indisprimary))
)::text
