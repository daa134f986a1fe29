-- Lists the transactions that hold a lock on the lease tables which can block a worker, unless they are waiting themselves.
-- A row lock shows as a weak lock on its table. Autovacuum and readers, such as pg_dump, block no worker.
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS NOT NULL)
SELECT pid, virtualtransaction, mode = 'AccessExclusiveLock' FROM locks
WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND relation IN (
        SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace('n_and_i') AND relname IN ('groups_1', 'workers_1'))
    AND mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock')
    AND pid NOT IN (SELECT pid FROM locks WHERE NOT granted)
