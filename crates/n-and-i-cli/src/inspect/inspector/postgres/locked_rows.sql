-- Lists the transactions that have locked rows of the group. Only an attempt to lock a row tells whether it is locked,
-- because xmax stays after a transaction has ended. The attempt waits for no row, and its locks end with the statement.
SELECT xmax::text FROM n_and_i.groups_1 WHERE name = $name
    AND ctid NOT IN (SELECT ctid FROM n_and_i.groups_1 WHERE name = $name FOR UPDATE SKIP LOCKED)
UNION
SELECT xmax::text FROM n_and_i.workers_1 WHERE group_name = $name
    AND ctid NOT IN (SELECT ctid FROM n_and_i.workers_1 WHERE group_name = $name FOR UPDATE SKIP LOCKED)
