-- Lists the transactions that hold a lock on the lease tables which can block a worker, unless they are waiting themselves.
-- A row lock shows as a weak lock on its table. Autovacuum and readers, such as pg_dump, block no worker.
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS NOT NULL), on_tables AS (
    SELECT *, mode NOT IN ('RowShareLock', 'RowExclusiveLock') AS is_table_lock FROM locks
    WHERE locktype = 'relation' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND relation IN (
            SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace('n_and_i') AND relname IN ('groups_1', 'workers_1'))
        AND mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock')
)
SELECT pid, virtualtransaction, mode = 'AccessExclusiveLock',
    -- If a table lock waits for a row lock, all workers queue up behind it.
    is_table_lock OR EXISTS (SELECT FROM on_tables WHERE is_table_lock AND NOT granted),
    ARRAY(SELECT own.transactionid::text FROM locks AS own WHERE own.pid = on_tables.pid AND own.locktype = 'transactionid')
FROM on_tables WHERE pid NOT IN (SELECT pid FROM locks WHERE NOT granted)
