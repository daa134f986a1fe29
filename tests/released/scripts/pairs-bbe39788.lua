-- Checks the server for data loss, once per interval. `before` is the stored replication id, and `latest` is the latest
-- interval with a registration, if any. Times are in microseconds.
-- Returns the current id, whether the counts are intact, and warnings for the reply; or nil and an error reply.
local function check_server(tag, now, length, before, latest)
  local call, try, find, match = redis.call, redis.pcall, string.find, string.match
  local info = try('INFO', 'replication')
  if info.err and (find(info.err, 'ermission') or find(info.err, "can't run")) then
    return nil, info
  end
  local id = not info.err and match(info, 'master_replid:(%x+)')
  if not id or not find(id, '[^0]') then
    return nil, redis.error_reply('NOINFO this server does not tell scripts whether it has lost writes ('
      .. (info.err or 'INFO shows no master_replid') .. '), so tasks could get two owners: take another one')
  end

  local about, key = call('INFO', 'server'), tag .. 'server'
  local process = match(about, 'run_id:(%x+)') or '-'
  -- A failover or a restart changes the id and may lose writes. Attaching the first replica also changes the id, but
  -- then the process is the same and has no previous id.
  local is_intact = id == before
    or find(info, 'master_replid2:0+%c') and try('HGET', key, 'process') == before .. ' ' .. process
  -- Fencing tokens are timestamps, so they go backwards if the clock does.
  local ahead = try('HGET', key, 'ahead')
  ahead = type(ahead) == 'string' and ahead + 0 or 0
  if latest and latest * length > math.max(now, ahead) then
    ahead = latest * length
  end
  local done = try('HSET', key, 'process', id .. ' ' .. process, 'ahead', string.format('%.0f', ahead))
  local kept = string.format('%.0f', (math.max(ahead - now, 0) + 3 * length) / 1000)
  if type(done) ~= 'table' and type(try('PEXPIRE', key, kept)) == 'table' then
    try('HDEL', key, 'process', 'ahead')
  end

  local count, terms, notes, refused = 0, nil, '', try('HGETALL', tag .. 'refused')
  for field = 2, #refused, 2 do
    local since, theirs = match(refused[field], '^(%d+) (%S+.*) %S+$')
    if since and now - since < 2 * (length + string.sub(theirs, 1, 10) * 1000) then
      count, terms = count + 1, theirs
    else
      try('HDEL', tag .. 'refused', refused[field - 1])
    end
  end
  if ahead > now then
    notes = string.format(' ahead %.0f', ahead - now)
  end
  local major, minor, patch = match(about, 'redis_version:(%d+)%.(%d+)%.(%d+)')
  if major and major * 10000 + minor * 100 + patch < 60207 and find(info, 'min_slaves_good_slaves') then
    notes = notes .. ' unprotected'
  end
  return id, is_intact, terms and string.format('%s refused %.0f %s', notes, count, terms) or notes
end

-- Registers a worker in a group that shares by pairs. docs/internals/layouts.md describes the stored data.
-- KEYS[1]: the group's guard. ARGV: the interval in ms, ten digits; a deadline in microseconds or ''; a unique stamp.
-- Optionally, to make the registration safe to repeat: the key of the worker's receipt.
local key, length, sub, call, try = KEYS[1], ARGV[1] * 1000, string.sub, redis.call, redis.pcall
local time = call('TIME')
local seconds, micros = time[1], time[2]
local now = seconds * 1000000 + micros
if ARGV[2] ~= '' and now > ARGV[2] + 0 then
  return 'late ' .. seconds .. ' ' .. micros
end
local guard = try('GET', key)
local receipt_key = ARGV[4]
local count

-- Stores an answer for seven intervals, behind the number of the open interval.
local function create_receipt(name, open, answer)
  redis.pcall('SET', name, string.format('%-13s %s', open, answer), 'PX', string.format('%.0f', 7 * ARGV[1]))
end

-- Fast path: the interval is already open. The guard has fixed columns, because creating strings, especially from
-- numbers, dominates a script's cost.
if guard and not guard.err and string.find(guard, ARGV[1], 21, true) == 21 then
  local open = sub(guard, 150)
  local since = now - open * length
  if since >= 0 and since < length then
    -- The receipt holds the worker's latest answer. If that quotes the current guard, the worker was counted in this
    -- interval and under this stamp, so its index is still its own. The time must be the current one, because the worker
    -- times its lease from when it sent the repeat.
    local rest = sub(guard, 73)
    local receipt = receipt_key and try('GET', receipt_key)
    if type(receipt) ~= 'string' then
      receipt = ''
    end
    local first = string.find(receipt, rest, 15, true) and string.match(receipt, '^ok %d+ ', 15)
    if first then
      return first .. seconds .. ' ' .. micros .. ' ' .. rest
    end
    count = call('INCR', sub(key, 1, -6) .. open)
    if count > sub(guard, 10, 19) + 0 and count < 4294967296 then
      local text = string.format('%.0f', count)
      local done = try('SETRANGE', key, '9', text)
      if done ~= #guard then
        return redis.error_reply('COUNTED ' .. done.err)
      end
      -- The receipt comes last, so that no repeat gets an index that the guard does not cover. If it cannot be written,
      -- the registration still stands: a repeat would be counted again, which pauses the group but is safe.
      local answer = 'ok ' .. text .. ' ' .. seconds .. ' ' .. micros .. ' ' .. rest
      -- Setting a TTL is the most expensive part of a receipt, so overwrite the answer in place while the TTL is long enough.
      local age = open - (tonumber(sub(receipt, 1, 13)) or -math.huge)
      if age >= 0 and age < 6 then
        try('SETRANGE', receipt_key, '14', answer)
      elseif receipt_key then
        create_receipt(receipt_key, open, answer)
      end
      return answer
    end
  end
end

-- Slow path: the first registration of an interval, a lost counter, or a foreign key.
local foreign = redis.error_reply('BADGUARD ' .. key .. ' holds something else')
if guard and guard.err then
  -- A group with partitions stores a hash here.
  local other = string.find(guard.err, 'WRONGTYPE') and try('HGET', key, 'group')
  local theirs = type(other) == 'string' and string.match(other, '^places (%d+ %d+ %d+) ')
  return theirs and 'terms ' .. theirs or other ~= nil and foreign or guard
end
local lost, interval = count ~= nil, (now - now % length) / length
local open, tag, kept = string.format('%.0f', interval), sub(key, 1, -6), string.format('%.0f', 3 * ARGV[1])
local guarded, closing, previous, server, latest, notes = 0, '-1', '-', '-', nil, ''
if guard then
  local g_count, g_length, g_server, g_closing, g_stamp, g_previous, g_open = string.match(guard,
    '^counters (%d+) +(%d+) (%S+) +(%-?%d+) +(%x+) (%S+) +(%d+)$')
  if not g_open then
    return foreign
  elseif g_length ~= ARGV[1] then
    return 'terms ' .. g_length
  end
  server, latest = g_server, tonumber(g_open)
  if lost then
    closing, previous = g_closing, g_previous
  elseif latest == interval - 1 then
    guarded, previous = tonumber(g_count), g_stamp
  end
end
if not lost then
  -- Check all permissions before counting, and never create a counter without a TTL.
  -- Redis checks `maxmemory` only up to a script's first write, so start with a command that it can refuse.
  call('SETRANGE', key, '0', '')
  local id, is_intact, warnings = check_server(tag, now, length, server, latest)
  if not id then
    return is_intact
  end
  local closed = call('GET', tag .. string.format('%.0f', interval - 1))
  closing = closed and #closed < 11 and string.match(closed, '^%d+$') or '-1'
  if tonumber(closing) > 4294967295 then
    closing = '-1'
  end
  if not is_intact or tonumber(closing) < guarded then
    previous = '-'
  end
  server, notes = id, warnings
end
local made = not lost and call('SET', tag .. open, '0', 'PX', kept, 'NX')
count = count or call('INCR', tag .. open)
local text = string.format('%.0f', count)
local rest = string.format('%-10s %s %-32s %s', closing, ARGV[3], previous, open)
local done = made or try('PEXPIRE', tag .. open, kept)
if made or type(done) ~= 'table' then
  done = try('SET', key, string.format('counters %-10s %s %-40s %s', text, ARGV[1], server, rest), 'PX', kept)
end
if done.err then
  return redis.error_reply('COUNTED ' .. done.err)
end
local answer = 'ok ' .. text .. ' ' .. seconds .. ' ' .. micros .. ' ' .. rest
if receipt_key then
  create_receipt(receipt_key, open, answer)
end
return answer .. notes
