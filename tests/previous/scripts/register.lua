-- Every script is the body of this function, so that close.lua sees its reply.
local function run_script(asks_sentinels) -- luacheck: ignore 212 (unused in the view)
-- The start of the scripts that register and hand off. ../pairs.rs lists the files of each script
-- in order, and each file uses only those before it. The numbered rules are in
-- docs/internals/pairs-protocol.md, and a table in ../pairs.rs leads from each rule to its Lua.
-- docs/internals/layouts.md describes the stored data.
--
-- Arguments and stored numbers are text. Arithmetic converts them, so `+ 0` precedes a comparison.
-- A number with leading zeros needs `tonumber`, because arithmetic in gopher-lua reads it as octal.
--
-- A failed `call` ends the script, and a failed `try` returns a table with the field `err`. On a
-- string, that field is nil. Each `call` must spell out its command: `n-and-i inspect` reads the
-- failing source line to name a missing permission.
local call, try = redis.call, redis.pcall
local format, match, sub = string.format, string.match, string.sub
local find = string.find -- luacheck: ignore 211 (unused in the hand-off script)

local guard_key = KEYS[1]
-- What all of the group's keys start with.
local tag = sub(guard_key, 1, #guard_key - #'guard')

-- What the workers of a group must agree on (rule 10), as the caller is configured: the interval's
-- length in milliseconds, in ten digits.
local terms = ARGV[1]

-- Times are in microseconds of the server's clock. An `interval` is the number of an interval.
local interval_length = tonumber(terms) * 1000
local time = call('TIME')
local seconds, micros = time[1], time[2]
local now = seconds * 1000000 + micros
local current_interval = (now - now % interval_length) / interval_length

-- Keeps every script from writing to a replica. With `replica-read-only no`, a replica accepts writes
-- that its primary never sees, so both would grant the same tasks. It has its primary's data and
-- replication id, and a primary can become a replica at any moment. So each request must check.

-- Returns an error reply if `replication`, the result of `INFO replication`, is from a replica. Its
-- code makes the worker reconnect. Also returns one if the ACL denies INFO, because each server has
-- its own ACL, so this may be a replica. Any other failure of INFO is left to the caller.
local function refuse_possible_replica(replication)
  if replication.err then
    -- The wording of an ACL's denial, and the case of its 'p', depend on the version. Up to Redis 7.0,
    -- it does not name the command, which error.rs needs for its advice.
    if string.find(replication.err, "can't run") then
      return { err = replication.err .. ': INFO' }
    elseif string.find(replication.err, 'ermission') then
      return replication
    end
  -- `slave_read_only:0` would be the wrong test. KeyDB's active replicas show it too, and must keep working.
  elseif string.find(replication, 'role:slave', 1, true) then
    return { err = 'READONLY this server is a replica: connect to its primary' }
  end
end

-- Keeps a new primary from granting tasks while the former one may still do so. After a planned
-- failover, sentinels leave the former primary writable for about ten seconds, and a worker that does
-- not ask the sentinels with each request stays there. So the requests of such a worker keep a *record*
-- of their server alive, which the replicas get too. A server that finds the record of another one
-- refuses the whole group for a while. docs/internals/layouts.md describes the record.
--
-- The former primary cannot notice the failover itself. It only loses a replica, as it does whenever
-- a replica restarts. Sending workers away for that would split a group whose lookups disagree.

-- Returns an error reply if the server with this result of `INFO replication` must grant no tasks.
-- Otherwise renews the record, if it is needed and due. This is one function, because Lua would
-- allocate a second one, and each variable that it captures, in every request.
local function refuse_unless_sole_primary(replication)
  local refusal = refuse_possible_replica(replication)
  if refusal or replication.err then
    return refusal
  end
  -- A server that lacks this field may refuse a key that the call has not declared.
  local _, colon = string.find(replication, 'repl_backlog_active:', 1, true)
  if not colon then
    return nil
  end
  local record_key = sub(KEYS[1], 1, -#'guard' - 1) .. 'primary'
  local stored = try('GET', record_key)
  -- A worker writes this word if the sentinels have turned to another server: see notice.rs. Nobody demotes
  -- this one then, so neither its settings nor its replicas matter. The code makes the caller reconnect.
  if stored == 'replaced' then
    return { err = 'READONLY the sentinels name another primary' }
  end
  -- Only a server that has or was a replica has a backlog.
  if sub(replication, colon + 1, colon + 1) == '0' then
    return nil
  end
  -- With `min-replicas-to-write`, a former primary stops by itself. But a stored record counts even
  -- then, because the server that wrote it lacked the setting.
  local is_needed = not asks_sentinels and not string.find(replication, 'min_slaves_good_slaves:', 1, true)
  if not (stored or is_needed) then
    return nil
  end

  -- In microseconds. Sentinels demote a former primary after a little over 10 s.
  local LONGEST_WAIT = 15e6

  local function write_record(server, replicas, lifetime)
    try('SET', record_key, format('%s %.0f %.0f', server, replicas, now + lifetime), 'PX', format('%.0f', lifetime / 1000))
  end

  local function has_sentinels()
    -- Since Redis 7, a script can ask first, which keeps a denial out of `ACL LOG`.
    local can_tell, is_allowed = pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB')
    local channel = (is_allowed or not can_tell) and try('PUBSUB', 'NUMSUB', '__sentinel__:hello')
    return channel and (channel[2] or 0) > 0
  end

  local id = match(replication, 'master_replid:(%x+)')
  local replicas = tonumber(match(replication, 'connected_slaves:(%d+)') or '0')
  -- That number includes each tool that reads the replication stream, such as `redis-cli --rdb`. On Valkey, it
  -- also counts a replica twice while it synchronizes over two channels. Subtract those lines instead of
  -- counting the others, because a server may hide all of them.
  for line in string.gmatch(replication, '\nslave%d+:[^\n]*') do
    if string.find(line, ',port=0,', 1, true) or string.find(line, ',type=rdb-channel', 1, true) then
      replicas = replicas - 1
    end
  end
  local recorded_id, recorded_replicas, deadline = match(type(stored) == 'string' and stored or '', '^(%x+) (%d+) (%d+)$')
  local time_left = recorded_id and deadline - now or 0
  recorded_replicas = tonumber(recorded_replicas or '0')
  if recorded_id ~= id then
    -- Once this server has as many replicas as the former primary had, that one is among them.
    if time_left > 0 and replicas < recorded_replicas then
      if time_left > LONGEST_WAIT then
        write_record(recorded_id, recorded_replicas, LONGEST_WAIT)
      end
      return { err = 'FAILOVER the former primary may still answer other workers, so this one waits for up to 15 s' }
    end
    recorded_replicas = 0
  end

  -- The record must outlast the caller's next request by the whole wait. But at an interval of 5 s, it
  -- must be gone when sentinels replace a crashed primary, which they do after 30 s by default.
  local interval = tonumber(sub(ARGV[1], 1, 10)) * 1000
  -- Never lower the number. A missing replica may return to the next primary, and pass for this server.
  replicas = math.max(replicas, recorded_replicas, 1)
  local is_due = replicas > recorded_replicas or time_left < LONGEST_WAIT + 1.5 * interval
  if not (is_needed and is_due and id) then
    return nil
  end
  -- A move's scratch group has no tasks, and its interval can be a week.
  local is_scratch = string.find(record_key, '}:{', 1, true)
  if not is_scratch and (recorded_replicas > 0 or has_sentinels()) then
    write_record(id, replicas, LONGEST_WAIT + 2 * interval)
  end
end

-- Registers a worker: counts it in the current interval, and answers with its index there and the
-- closing count of the interval before. `Counters` in ../../../registry/memory is the Rust model.
--
-- The main keys:
--
--   counter   one per interval. Each registration increments it.
--   guard     one per group. It holds the terms, and a copy of the latest count, which reveals data
--             loss. It also holds the counter's *stamp*, an id that changes after such a loss.
--   receipt   one per worker. It holds the latest answer, so that a retry is not counted twice.
--
-- Where each case is handled:
--
--   a request past its deadline                   this file
--   a repeat                                      fast-path.lua
--   a further registration in the open interval   fast-path.lua
--   the first registration of an interval         slow-path.lua, `open_interval`
--   a counter that has lost counts                slow-path.lua, `restamp_counter`
--   an open interval on a server without an id    slow-path.lua, `count_without_id`
--   other terms, or a foreign key                 slow-path.lua, `register`

-- The latest time at which the request may be counted, or ''.
local deadline = ARGV[2]
-- ARGV[3] is a random stamp. Only the slow path needs it, so ../stamp.lua reads it.
-- ARGV[4] is the worker's idempotency key. Optional: without it, a repeat is counted again. The
-- receipt's key is derived here, because a client that prefixes keys changes only the declared key.
local receipt_key = ARGV[4] and tag .. 'receipt:' .. ARGV[4]

-- Rule 6: the worker has given up on this request.
if deadline ~= '' and now > deadline + 0 then
  return 'late ' .. seconds .. ' ' .. micros
end

-- The guard and the receipts have fixed columns, because parsing and creating strings would dominate
-- the fast path. The columns are part of the stored format. A START or an END is a column, counted
-- from 1. An OFFSET is the same START for SETRANGE, which counts from 0.

-- 'counters <count> <terms> <server> <summary>'. The *summary* is what all answers under one stamp
-- share: '<closing count> <stamp> <previous stamp> <interval>'.
local GUARD_FORMAT = 'counters %-10s %s %-40s %s'
local SUMMARY_FORMAT = '%-10s %s %-32s %s'
local GUARD_COUNT_START = 10
local GUARD_COUNT_END = 19
local GUARD_COUNT_OFFSET = '9'
local GUARD_TERMS_START = 21
local GUARD_SUMMARY_START = 73
local GUARD_INTERVAL_START = 150

-- '<the interval in which the receipt was created> <the latest answer>'.
local RECEIPT_FORMAT = '%-13s %s'
local RECEIPT_CREATED_END = 13
local RECEIPT_ANSWER_START = 15
local RECEIPT_ANSWER_OFFSET = '14'
local RECEIPT_TTL_INTERVALS = 7

-- Workers read counts as 32-bit numbers.
local MAX_COUNT = 4294967295

-- Every request defines these two functions, even on the fast path. Lua allocates memory for each
-- captured variable, so they use none of the prelude's variables, not even `try` or `format`.

local function create_receipt(key, interval, length, answer)
  local ttl = string.format('%.0f', RECEIPT_TTL_INTERVALS * length / 1000)
  redis.pcall('SET', key, string.format(RECEIPT_FORMAT, interval, answer), 'PX', ttl)
end

-- Rule 7: marks an error that follows INCR. Without the mark, the worker would assume that it was not
-- counted.
local function failed_after_counting(failure)
  return redis.error_reply('COUNTED ' .. failure.err)
end

-- The fast path: the current interval is already open, on the caller's terms (rule 10). Its steps are
-- not functions, because Lua would allocate each of them, and each captured variable, in every request.
local stored_guard = try('GET', guard_key)
local is_readable = stored_guard and not stored_guard.err
local has_same_terms = is_readable and find(stored_guard, terms, GUARD_TERMS_START, true) == GUARD_TERMS_START
local guard_interval
local is_open = false
if has_same_terms then
  guard_interval = sub(stored_guard, GUARD_INTERVAL_START)
  local elapsed = now - guard_interval * interval_length
  is_open = elapsed >= 0 and elapsed < interval_length
end

-- The caller's count, if it came from a counter that needs a new stamp. The slow path then goes on.
local unstamped_count

if is_open then
  -- The check of the interval's first request is not enough: it may have run on the primary. A server
  -- without a replication id, which may lack INFO, never gets here (slow-path.lua).
  local replica_error = refuse_unless_sole_primary(try('INFO', 'replication'))
  if replica_error then
    return replica_error
  end
  local summary = sub(stored_guard, GUARD_SUMMARY_START)

  -- 1. Answer a repeat (rule 7). A receipt that quotes the summary is from this interval and this
  -- stamp, so its index is still the caller's own. The time must be the current one, because the
  -- worker times its lease from the repeat (rule 3).
  local receipt = receipt_key and try('GET', receipt_key)
  if not receipt or receipt.err then
    receipt = ''
  end
  -- In gopher-lua, a search that starts past the end is an error.
  local is_repeat = receipt ~= '' and find(receipt, summary, RECEIPT_ANSWER_START, true)
  local earlier_count = is_repeat and match(receipt, '^ok (%d+) ', RECEIPT_ANSWER_START)
  if earlier_count then
    return 'ok ' .. earlier_count .. ' ' .. seconds .. ' ' .. micros .. ' ' .. summary
  end

  -- 2. Count the caller. If the counter has not risen above the guard's copy, it has lost counts, and
  -- another worker may hold this index. The slow path then gives the counter a new stamp (rule 8).
  local count = call('INCR', tag .. guard_interval)
  local guarded_count = sub(stored_guard, GUARD_COUNT_START, GUARD_COUNT_END) + 0
  if count > guarded_count and count <= MAX_COUNT then
    -- 3. Copy the count to the guard. On success, SETRANGE returns the guard's unchanged length.
    local count_text = format('%.0f', count)
    local written = try('SETRANGE', guard_key, GUARD_COUNT_OFFSET, count_text)
    if written ~= #stored_guard then
      return failed_after_counting(written)
    end

    -- 4. Write the receipt last, so that no repeat gets an index that the guard does not cover. If
    -- this fails, a repeat is counted again, which pauses the group but is safe. Setting a TTL is
    -- expensive, so overwrite the answer in place while the TTL is long enough.
    local answer = 'ok ' .. count_text .. ' ' .. seconds .. ' ' .. micros .. ' ' .. summary
    local created = tonumber(sub(receipt, 1, RECEIPT_CREATED_END))
    local age = created and guard_interval - created
    local outlives_interval = age and age >= 0 and age < RECEIPT_TTL_INTERVALS - 1
    if outlives_interval then
      try('SETRANGE', receipt_key, RECEIPT_ANSWER_OFFSET, answer)
    elseif receipt_key then
      create_receipt(receipt_key, guard_interval, interval_length, answer)
    end
    return answer
  end
  unstamped_count = count
end

-- Definitions that no fast path needs.

-- Replaces the replication id of a server that shows scripts none, and so hides data loss.
local NO_SERVER_ID = '-'

-- Lua's own conversion rounds long numbers, and differs between its versions.
local function text(number)
  return format('%.0f', number)
end

local function as_millis(duration)
  return format('%.0f', duration / 1000)
end

-- The terms of a group with partitions have more words after the interval's length.
local function interval_length_of(their_terms)
  local LENGTH_DIGITS = 10
  return tonumber(sub(their_terms, 1, LENGTH_DIGITS)) * 1000
end

-- Whether a `try` has failed.
local function is_error(result)
  return type(result) == 'table' and result.err ~= nil
end

-- The guard describes the latest interval in which a worker has registered.

-- Replaces the previous stamp if the closing count may be wrong, so that it makes no pair (rule 8).
local NO_STAMP = '-'

-- Returns the guard's values as text, or nil if `line` is not the guard of a group with pairs.
local function decode_guard(line)
  local count, group_terms, server, closing_count, stamp, previous_stamp, interval =
    match(line, '^counters (%d+) +(%d+) (%S+) +(%-?%d+) +(%x+) (%S+) +(%d+)$')
  if not count then
    return nil
  end
  return {
    terms = group_terms,
    -- The interval, a copy of its counter, and that counter's stamp.
    interval = interval, count = count, stamp = stamp,
    -- The final count and the stamp of the interval before.
    closing_count = closing_count, previous_stamp = previous_stamp,
    -- The server's replication id at the interval's first registration.
    server = server,
  }
end

-- Once per interval, checks whether the server may have lost writes (rule 8), and collects remarks
-- for the worker's log. Start reading at `check_server`, at the end.

local server_key = tag .. 'server'
local refused_key = tag .. 'refused'

-- Garnet's `redis.error_reply` would put 'ERR' before the code.
local function unfit_server(reason)
  return { err = 'NOINFO this server does not tell scripts whether it has lost writes (' .. reason
    .. '), so tasks could get two owners: take another one' }
end

-- Whether an error says that scripts cannot use a command on this server at all. Transient errors have
-- similar words, as in 'OOM command not allowed when used memory ...'.
local function is_unavailable(message)
  local words = string.lower(message)
  return words:find('unknown.* command') or words:find('unsupported.* command')
    or words:find('command.* is not allowed') or words:find('command.* not available')
    or words:find('command.* not supported')
end

-- Returns what the server says about itself, or nil and an error reply.
local function read_info()
  local replication = try('INFO', 'replication')
  local refusal = refuse_unless_sole_primary(replication)
  if refusal then
    return nil, refusal
  elseif is_error(replication) then
    if not is_unavailable(replication.err) then
      -- Fail only this request. Going on without the id would look like a failover, and pause the group.
      return nil, unfit_server(replication.err)
    end
    replication = ''
  end
  local id = match(replication, 'master_replid:(%x+)')
  if not id then
    return { id = NO_SERVER_ID, process = '-', replication = '', general = '' }
  elseif not find(id, '[^0]') then
    -- Garnet shows only zeros. Index stamps would not help there, because its scripts are not atomic.
    return nil, unfit_server('INFO shows no master_replid')
  end
  local general = call('INFO', 'server')
  -- In cluster mode, Garnet has an id. But it locks only the keys that a call declares, and so not the counters.
  if find(general, 'garnet_version:', 1, true) then
    return nil, { err = 'NOINFO Garnet does not lock the counters, so tasks could get two owners: take another server' }
  end
  return { id = id, process = match(general, 'run_id:(%x+)') or '-', replication = replication, general = general }
end

-- A failover or a restart changes the replication id, and may lose writes. Attaching the first
-- replica also changes the id, but then the process is the same and has no second id.
local function has_kept_writes(info, old_id)
  if info.id == old_id then
    return true
  end
  local lacks_second_id = find(info.replication, 'master_replid2:0+%c')
  return lacks_second_id and try('HGET', server_key, 'process') == old_id .. ' ' .. info.process
end

-- Returns the start of the latest interval that began before the clock was set back, or 0. Fencing
-- tokens are timestamps, so they are too low until the clock is there again.
local function read_clock_peak(old_guard)
  local peak = 0
  local stored = try('HGET', server_key, 'ahead')
  if type(stored) == 'string' then
    peak = stored + 0
  end
  local latest_start = old_guard and old_guard.interval * interval_length
  if latest_start and latest_start > math.max(now, peak) then
    return latest_start
  end
  return peak
end

-- Stores what the next check needs. On a server with an id, a failure can cost a pause or a remark, but
-- never safety.
local function remember_server(info, clock_peak)
  local written = try('HSET', server_key, 'process', info.id .. ' ' .. info.process, 'ahead', text(clock_peak))
  if is_error(written) then
    return
  end
  local lifetime = math.max(clock_peak - now, 0) + 3 * interval_length
  if is_error(try('PEXPIRE', server_key, as_millis(lifetime))) then
    -- Do not leave a key behind that would never expire.
    try('HDEL', server_key, 'process', 'ahead')
  end
end

local function remark_on_clock(clock_peak)
  if clock_peak > now then
    return ' ahead ' .. text(clock_peak - now)
  end
  return ''
end

-- Before Redis 6.2.7, `min-replicas-to-write` does not stop the writes of scripts.
local function remark_on_protection(info)
  local major, minor, patch = match(info.general, 'redis_version:(%d+)%.(%d+)%.(%d+)')
  local is_too_old = major and major * 10000 + minor * 100 + patch < 60207
  if is_too_old and find(info.replication, 'min_slaves_good_slaves') then
    return ' unprotected'
  end
  return ''
end

-- Reports the standbys that were recently refused for their terms (rule 10), and deletes the others.
local function sweep_refusals()
  local count = 0
  local reported_terms
  -- An error has no entries.
  local entries = try('HGETALL', refused_key)
  for at = 1, #entries, 2 do
    local standby, line = entries[at], entries[at + 1]
    -- The line is '<time> <terms> <name>'. Terms that name a partition count contain spaces.
    local refused_at, their_terms = match(line, '^(%d+) (%S+.*) %S+$')
    local is_recent = refused_at and now - refused_at < 2 * (interval_length + interval_length_of(their_terms))
    -- After a change of parameters, the group consists of the workers that were refused.
    if is_recent and their_terms ~= terms then
      count = count + 1
      reported_terms = their_terms
    else
      try('HDEL', refused_key, standby)
    end
  end
  if count > 0 then
    return ' refused ' .. text(count) .. ' ' .. reported_terms
  end
  return ''
end

-- Returns the server's replication id, whether it has kept all writes since `old_guard` was created,
-- and the remarks. `info` is from `read_info`, and `old_guard` may be nil.
--
-- A server without an id counts as intact, so the caller must guard against lost writes by itself.
local function check_server(info, old_guard)
  local is_intact = has_kept_writes(info, old_guard and old_guard.server or '-')
  local clock_peak = read_clock_peak(old_guard)
  if info.id == NO_SERVER_ID and clock_peak == current_interval * interval_length then
    -- The clock has stepped back out of this interval, which now opens for the second time. A rollback
    -- can bring its first indices back with a lower count, so the new ones must not lead to a lease.
    is_intact = false
  end
  remember_server(info, clock_peak)
  local remark_on_refusals = sweep_refusals()
  local remarks = remark_on_clock(clock_peak) .. remark_on_protection(info) .. remark_on_refusals
  return { id = info.id, is_intact = is_intact, remarks = remarks }
end

-- Rule 8: the counter's next stamp, in case it needs one. The request proposes a random stamp, but a
-- client or a proxy may resend the request. After data loss, the copy would then give the new counter
-- the lost counter's stamp. So the time replaces the first 16 digits.
local new_stamp = format('%016.0f', now) .. sub(ARGV[3], 17)

-- Rule 8 on a server that hides data loss. After a rollback, such a server issues an index again under
-- the counter's old stamp. So workers never see that stamp. Each registration gets an *index stamp* of
-- its own, and its index makes a pair only if the worker gets that stamp back in the next interval.

local function index_stamp_key(counter_stamp, count)
  return tag .. 'stamp:' .. counter_stamp .. ':' .. count
end

local function read_index_stamp(counter_stamp, count)
  local stamp = try('GET', index_stamp_key(counter_stamp, count))
  return not is_error(stamp) and stamp
end

-- Stores and returns a new index stamp. If the write fails, the index makes no pair. The stamp includes
-- the count, so that two copies of one request cannot give two indices the same stamp.
local function issue_index_stamp(counter_stamp, count)
  local stamp = format('%08x', count + 0) .. sub(new_stamp, 9)
  try('SET', index_stamp_key(counter_stamp, count), stamp, 'PX', as_millis(2 * interval_length))
  return stamp
end

-- Returns the count in the caller's receipt, if that is from the counter with this stamp.
local function count_in_receipt(counter_stamp)
  local receipt = receipt_key and try('GET', receipt_key)
  if type(receipt) ~= 'string' then
    return nil
  end
  local count, stamp = match(receipt, '^ok (%d+) %d+ %d+ %S+ +(%x+)', RECEIPT_ANSWER_START)
  return stamp == counter_stamp and count
end

-- Returns an answer with index stamps in place of the counters' stamps.
--
-- A worker without a lease has no receipt from the interval before, because it changes its idempotency
-- key. But workers keep their order, so it probably had the same index. A wrong guess is safe: the
-- worker gets another worker's stamp, and so no pair.
local function answer_with_index_stamps(counter, count, stamp)
  local previous_count = count_in_receipt(counter.previous_stamp) or count
  local previous_stamp = read_index_stamp(counter.previous_stamp, previous_count) or NO_STAMP
  local summary = format(SUMMARY_FORMAT, counter.closing_count, stamp, previous_stamp, text(current_interval))
  return 'ok ' .. count .. ' ' .. seconds .. ' ' .. micros .. ' ' .. summary
end

-- Whether a rollback may have changed a closing count on which a lease already rests. Such a lease
-- needs pairs from the interval before too, and by this same check it has that interval's count.
local function may_contradict_lease(closing_count, old_guard)
  return old_guard.server == NO_SERVER_ID
    and old_guard.previous_stamp ~= NO_STAMP
    and closing_count ~= old_guard.closing_count
end

-- The slow path: every request that gives the counter a new stamp, is refused, or reaches a server
-- without a replication id. Start reading at `register`, at the end.

local UNKNOWN_COUNT = '-1'
local MAX_COUNT_DIGITS = 10

-- The guard on a server without an id. Its terms start one column later, so that no fast path accepts
-- it. A fast path would count a worker there without giving it an index stamp.
local SHIFTED_GUARD_FORMAT = 'counters %-11s %s %-40s %s'

local interval_text = text(current_interval)
local counter_key = tag .. interval_text
-- The time to live of the counter and the guard.
local ttl = as_millis(3 * interval_length)

local function foreign_key()
  return redis.error_reply('BADGUARD ' .. guard_key .. ' holds something else')
end

-- Returns the reply if GET has failed on the guard. A group with partitions keeps a hash there.
local function refuse_unreadable_guard(failure)
  if not find(failure.err, 'WRONGTYPE') then
    return failure
  end
  local group = try('HGET', guard_key, 'group')
  local group_terms = type(group) == 'string' and match(group, '^places (%d+ %d+ %d+) ')
  if group_terms then
    return 'terms ' .. group_terms
  end
  return foreign_key()
end

-- Returns the final count of the interval before the current one, unless it is missing or damaged.
local function read_closing_count()
  local count = call('GET', tag .. text(current_interval - 1))
  if count and #count <= MAX_COUNT_DIGITS and match(count, '^%d+$') and count + 0 <= MAX_COUNT then
    return count
  end
  return UNKNOWN_COUNT
end

-- Rules 1 and 8: a closing count gets its stamp, and so makes pairs, only if it is certainly complete.
-- The guard must be from that interval, and neither the counter nor the server may have lost writes.
local function stamp_of_closing_count(closing_count, old_guard, server)
  local is_complete = old_guard
    and old_guard.interval + 0 == current_interval - 1
    and closing_count + 0 >= old_guard.count + 0
    and server.is_intact
    and not may_contradict_lease(closing_count, old_guard)
  if is_complete then
    return old_guard.stamp
  end
  return NO_STAMP
end

-- Stores the guard and the receipt, once the caller has been counted. Returns the reply.
local function stamp_and_answer(counted)
  local lacks_id = counted.server == NO_SERVER_ID
  if lacks_id or not counted.counter_has_ttl then
    -- Without an id, a lease depends on three closed counts. Keep them all for `n-and-i inspect`.
    local extended = try('PEXPIRE', counter_key, lacks_id and as_millis(4 * interval_length) or ttl)
    if is_error(extended) then
      return failed_after_counting(extended)
    end
  end
  local count = text(counted.count)
  local summary = format(SUMMARY_FORMAT, counted.closing_count, counted.stamp, counted.previous_stamp, interval_text)
  local guard_format = lacks_id and SHIFTED_GUARD_FORMAT or GUARD_FORMAT
  local written = try('SET', guard_key, format(guard_format, count, terms, counted.server, summary), 'PX', ttl)
  if is_error(written) then
    return failed_after_counting(written)
  end
  local answer = 'ok ' .. count .. ' ' .. seconds .. ' ' .. micros .. ' ' .. summary
  local reply = answer
  if lacks_id then
    reply = answer_with_index_stamps(counted, count, issue_index_stamp(counted.stamp, count))
  end
  if receipt_key then
    create_receipt(receipt_key, interval_text, interval_length, answer)
  end
  return reply .. counted.remarks
end

-- Closes the interval before, and counts the caller in the current one. `old_guard` may be nil.
local function open_interval(old_guard)
  local info, failure = read_info()
  if failure then
    return failure
  end
  -- This checks the fast path's permission before anything is counted. It must be the first write,
  -- because Redis checks `maxmemory` only up to that one. It follows `read_info`, because it writes
  -- nothing on Redis, but would leave an empty key on some servers that `read_info` refuses.
  call('SETRANGE', guard_key, '0', '')
  local server = check_server(info, old_guard)
  local closing_count = read_closing_count()
  -- INCR alone would create a counter without a TTL.
  local counter_has_ttl = call('SET', counter_key, '0', 'PX', ttl, 'NX')
  local count = call('INCR', counter_key)
  return stamp_and_answer({
    count = count,
    counter_has_ttl = counter_has_ttl,
    closing_count = closing_count,
    stamp = new_stamp,
    previous_stamp = stamp_of_closing_count(closing_count, old_guard, server),
    server = server.id,
    remarks = server.remarks,
  })
end

-- Rule 8: voids the indices that the open counter has issued so far. The closed interval stays valid.
local function restamp_counter(guard, count)
  return stamp_and_answer({
    count = count,
    counter_has_ttl = false,
    closing_count = guard.closing_count,
    stamp = new_stamp,
    previous_stamp = guard.previous_stamp,
    server = guard.server,
    remarks = '',
  })
end

-- Does the fast path's work on a server without an id: answers a repeat, or counts the caller.
local function count_without_id(guard)
  local earlier_count = count_in_receipt(guard.stamp)
  local earlier_stamp = earlier_count and read_index_stamp(guard.stamp, earlier_count)
  if earlier_stamp then
    return answer_with_index_stamps(guard, earlier_count, earlier_stamp)
  end
  local count = call('INCR', counter_key)
  if count <= guard.count + 0 or count > MAX_COUNT then
    -- A rollback can bring the voided indices back, so the new ones must not renew a lease.
    guard.previous_stamp = NO_STAMP
    return restamp_counter(guard, count)
  end
  return stamp_and_answer({
    count = count,
    counter_has_ttl = true,
    closing_count = guard.closing_count,
    stamp = guard.stamp,
    previous_stamp = guard.previous_stamp,
    server = guard.server,
    remarks = '',
  })
end

-- Chooses the case by the guard that the fast path has read. Returns the reply.
local function register()
  if not stored_guard then
    return open_interval(nil)
  elseif is_error(stored_guard) then
    return refuse_unreadable_guard(stored_guard)
  end
  local guard = decode_guard(stored_guard)
  if not guard then
    return foreign_key()
  elseif guard.terms ~= terms then
    -- Rule 10: the running group keeps its terms until its guard expires.
    return 'terms ' .. guard.terms
  elseif unstamped_count then
    return restamp_counter(guard, unstamped_count)
  elseif guard.server == NO_SERVER_ID and guard.interval == interval_text then
    return count_without_id(guard)
  end
  -- The guard is from another interval. That is a later one if the clock has stepped back. The new
  -- stamp then voids the indices that this interval issued the first time (rule 8).
  return open_interval(guard)
end

return register()
end

-- The last argument is the echo: ../echo.rs. A call without one is refused before it has any effect,
-- so that an adapter cannot lack the check of its replies unnoticed.
local count = #ARGV
local echo = ARGV[count] or ''
if #echo ~= 29 or string.sub(echo, 1, 13) ~= 'n-and-i:echo:' then
  return { err = 'NOECHO the last argument must be an echo: send one as the example of n_and_i::scripts::Client does' }
end
-- The script must not see the echo, because some arguments are optional.
ARGV[count] = nil -- luacheck: ignore 122
-- The argument before it may be the mark of a caller that notices a failover by itself: ../former-primary.lua.
local asks_sentinels = ARGV[count - 1] == 'n-and-i:asks-sentinels'
if asks_sentinels then
  ARGV[count - 1] = nil -- luacheck: ignore 122
end
local reply = run_script(asks_sentinels)
-- An error needs no echo, because it grants nothing.
return type(reply) == 'string' and echo .. ' ' .. reply or reply
