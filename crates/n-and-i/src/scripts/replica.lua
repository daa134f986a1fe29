-- Keeps every script from writing to a replica. With `replica-read-only no`, a replica accepts writes
-- that its primary never sees, so both would grant the same tasks. It has its primary's data and
-- replication id, and a primary can become a replica at any moment. So each request must check.

-- Returns an error reply if `replication`, the result of `INFO replication`, is from a replica. Its
-- code makes the worker reconnect. A failed INFO is left to the caller.
--
-- `slave_read_only:0` would be the wrong test. KeyDB's active replicas show it too, and must keep working.
local function refuse_replica(replication)
  if not replication.err and string.find(replication, 'role:slave', 1, true) then
    return { err = 'READONLY this server is a replica: connect to its primary. If the whole group must '
      .. 'run here, promote this server (docs/operations/redis-failover.md#writable-replicas)' }
  end
end

