-- The start of the scripts that register and hand off. ../pairs.rs and ../legacy.rs list the files
-- of each script in order, and each file uses only those before it. The numbered rules are in
-- docs/internals/pairs-protocol.md, and a table in ../pairs.rs leads from each rule to its Lua.
-- docs/internals/layouts.md describes the stored data.
--
-- Arguments and stored numbers are text. Arithmetic converts them, so `+ 0` precedes a comparison.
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

-- What the workers of a group must agree on (rule 10), as the caller is configured. The terms start
-- with the interval's length in milliseconds. A legacy group adds its partition count and a version.
local terms = ARGV[1]
local LENGTH_DIGITS = 10

-- Times are in microseconds of the server's clock. An `interval` is the number of an interval.
local interval_length = sub(terms, 1, LENGTH_DIGITS) * 1000
local time = call('TIME')
local seconds, micros = time[1], time[2]
local now = seconds * 1000000 + micros
local current_interval = (now - now % interval_length) / interval_length

-- DEPRECATED: registers a worker under the legacy protocol. ../partitions/ has the current protocol.
-- KEYS[1]: the group's hash. ARGV: the terms (interval in ms, partition count and version, in ten, five and one digits);
-- a deadline in microseconds or ''; a unique stamp; the worker's id; its name. A place is a worker's index, from 1.
-- docs/internals/layouts.md describes the stored data.
local key, length = guard_key, interval_length
if ARGV[2] ~= '' and now > ARGV[2] + 0 then
  return 'late ' .. seconds .. ' ' .. micros
end
local worker = 'w' .. ARGV[4]
local found = try('HMGET', key, 'group', worker)
local group, own = found[1], found[2]

-- Fast path: the worker keeps its place from the previous interval. The fields have fixed columns, because creating
-- strings dominates a script's cost. A stored place above the closing count disables this path until it is deleted.
if group and own and string.find(group, ARGV[1], 8, true) == 8 and sub(own, 1, 10) == sub(group, 112, 121) then
  local since, place = now - sub(group, 200, 212) * length, sub(own, 12)
  if since >= 0 and since < length then
    call('HSET', key, 'group', sub(group, 1, 213) .. sub(group, 214) + 1,
      worker, sub(group, 101, 111) .. place)
    return 'ok ' .. place .. ' ' .. seconds .. ' ' .. micros .. ' ' .. sub(group, 123, 212)
  end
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

local function interval_length_of(their_terms)
  return sub(their_terms, 1, LENGTH_DIGITS) * 1000
end

-- Whether a `try` has failed.
local function is_error(result)
  return type(result) == 'table' and result.err ~= nil
end

-- Once per interval, checks whether the server may have lost writes (rule 8), and collects remarks
-- for the worker's log. Start reading at `check_server`, at the end.

local server_key = tag .. 'server'
local refused_key = tag .. 'refused'

local function unfit_server(reason)
  return redis.error_reply('NOINFO this server does not tell scripts whether it has lost writes (' .. reason
    .. '), so tasks could get two owners: take another one')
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
local function read_info(needs_id)
  local replication = try('INFO', 'replication')
  if is_error(replication) then
    -- The wording of an ACL's denial, and the case of its 'p', depend on the version. Up to Redis 7.0,
    -- it does not name the command, which ../error.rs needs for its advice.
    if find(replication.err, "can't run") then
      return nil, { err = replication.err .. ': INFO' }
    elseif find(replication.err, 'ermission') then
      return nil, replication
    elseif needs_id or not is_unavailable(replication.err) then
      -- Fail only this request. Going on without the id would look like a failover, and pause the group.
      return nil, unfit_server(replication.err)
    end
    replication = ''
  end
  local id = match(replication, 'master_replid:(%x+)')
  if not id and not needs_id then
    return { id = NO_SERVER_ID, process = '-', replication = '', general = '' }
  elseif not id or not find(id, '[^0]') then
    -- Garnet shows only zeros. Index stamps would not help there, because its scripts are not atomic.
    return nil, unfit_server('INFO shows no master_replid')
  end
  local general = call('INFO', 'server')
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
    -- The line is '<time> <terms> <name>'. Legacy terms contain spaces.
    local refused_at, their_terms = match(line, '^(%d+) (%S+.*) %S+$')
    if refused_at and now - refused_at < 2 * (interval_length + interval_length_of(their_terms)) then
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
-- and the remarks. Or returns nil and an error reply. `old_guard` may be nil.
--
-- A server without an id is refused if the caller `needs_id`. Otherwise it counts as intact, and the
-- caller must guard against lost writes by itself.
local function check_server(old_guard, needs_id)
  local info, failure = read_info(needs_id)
  if failure then
    return nil, failure
  end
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

-- Slow path: a new or moving worker, a retry, the first registration of an interval, or a foreign key.
local foreign = redis.error_reply('BADGUARD ' .. key .. ' holds something else')
if found.err then
  local other = string.find(found.err, 'WRONGTYPE') and try('GET', key)
  local theirs = type(other) == 'string' and string.match(other, '^counters %d+ +(%d+) ')
  return theirs and 'terms ' .. theirs or other and foreign or found
end

local interval, same, latest = current_interval, false, nil
local top, known, free, position, closing, stamp, previous, server, count = 0, 0, 1, 1, -1, ARGV[3], '-', '-', 0
if group then
  local g_terms, g_server, g_top, g_known, g_free, g_position, g_closing, g_stamp, g_previous,
    g_interval, g_count = string.match(group, '^places (%d+ %d+ %d+) (%S+) +(%d+) +(%d+) +(%d+) +(%d+) +[%d-]+ '
      .. '+(%-?%d+) +(%x+) (%S+) +(%d+) +(%d+)$')
  if not g_count then
    return foreign
  elseif g_terms ~= ARGV[1] then
    return 'terms ' .. g_terms
  end
  position, known, server = tonumber(g_position), tonumber(g_known), g_server
  latest = tonumber(g_interval)
  same = latest == interval
  if same then
    top, free = tonumber(g_top), tonumber(g_free)
    closing, stamp, previous, count = tonumber(g_closing), g_stamp, g_previous, tonumber(g_count)
  elseif latest == interval - 1 then
    position, closing, previous = position + 1, tonumber(g_count), g_stamp
    -- Places up to the closing count stay valid.
    top = closing
    -- Without gaps, the next newcomer goes at the end.
    free = tonumber(g_top) == closing and closing + 1 or 1
  else
    position = position + 2
  end
else
  -- The key is missing, or is a foreign hash.
  local other = try('GET', key)
  if other then
    return string.find(other.err, 'WRONGTYPE') and foreign or other
  end
end
local notes = ''
if not same then
  local needs_id = true
  local checked, failure = check_server(group and { server = server, interval = latest }, needs_id)
  if failure then
    return failure
  end
  previous, server, notes = checked.is_intact and previous or '-', checked.id, checked.remarks
end

-- Returns the position of a worker's latest registration, and its place.
local function read(field)
  local at, place = string.match(field or '', '^(%d+) +(%d+)$')
  return tonumber(at), tonumber(place)
end
local own_position, place = read(own)

local stale = {}
-- Marks the field of a place's former holder for deletion, unless that worker now has another place.
local function forget(who, at)
  local field = who ~= worker and call('HGET', key, who)
  if field and string.match(field, ' (%d+)$') == text(at) then
    stale[#stale + 1] = who
  end
end

local replaced, taken
-- A retry within the interval takes neither branch, and gets the same reply.
if own_position == position - 1 and place <= closing then
  -- Keeps its place.
  count = count + 1
elseif own_position ~= position then
  -- Take the lowest place that was free in the closed interval and is not taken in the open one; if there is none,
  -- the next one above.
  place, taken = nil, true
  while not place do
    local fields = {}
    for offset = 0, 31 do
      fields[offset + 1] = 'i' .. text(free + offset)
    end
    local holders = call('HMGET', key, unpack(fields))
    local asked = {}
    for at = 1, 32 do
      -- An unused place maps to a field that does not exist.
      asked[at] = 'w' .. sub(holders[at] or '', 1, 32)
    end
    local places = call('HMGET', key, unpack(asked))
    for at = 1, 32 do
      local candidate = free + at - 1
      local since, of = read(places[at])
      if of ~= candidate or since ~= position and (since ~= position - 1 or candidate > closing) then
        place, replaced = candidate, places[at] and asked[at]
        break
      end
    end
    free = place and place + 1 or free + 32
  end
  count = count + 1
end
if replaced then
  forget(replaced, place)
end
top, known = math.max(top, place), math.max(known, place)
-- Delete at most two unused places per request, from the highest down.
for _ = 1, math.min(2, known - top) do
  local holder = call('HGET', key, 'i' .. text(known))
  if holder then
    stale[#stale + 1] = 'i' .. text(known)
    forget('w' .. sub(holder, 1, 32), known)
  end
  known = known - 1
end

local at_place, at_position = 'i' .. text(place), text(position)
-- Disable the fast path until all unused places are deleted.
local settled = known > top and '-' or text(position - 1)
local rest = string.format('%-10s %s %-32s %-13s', text(closing), stamp, previous, text(interval))
-- Redis checks `maxmemory` only up to a script's first write, so start with a command that it can refuse.
call('HSET', key,
  'group', string.format('places %s %-40s %-10s %-10s %-10s %-10s %-10s %s %s', ARGV[1], server, text(top),
    text(known), text(free), at_position, settled, rest, text(count)),
  worker, string.format('%-10s %s', at_position, text(place)))
if taken then
  call('HSET', key, at_place, ARGV[4] .. ' ' .. text(interval) .. ' ' .. ARGV[5])
end
local done
if #stale > 0 then
  done = try('HDEL', key, unpack(stale))
end
if not same and type(done) ~= 'table' then
  done = try('PEXPIRE', key, text(3 * length / 1000))
end
if type(done) == 'table' then
  -- Do not leave a new key behind that would never expire.
  if not group and type(try('HDEL', key, 'group', worker, at_place)) ~= 'table' then
    return done
  end
  return redis.error_reply('COUNTED ' .. done.err)
end
return 'ok ' .. text(place) .. ' ' .. seconds .. ' ' .. micros .. ' ' .. rest .. notes
