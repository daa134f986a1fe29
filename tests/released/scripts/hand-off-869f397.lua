-- Hands a leaving worker's place (its index) to a standby. docs/internals/layouts.md describes the stored data.
-- KEYS[1]: the group's guard. ARGV: the terms; the gap; the worker; the command: 'stand by', 'announce' or 'leave'.
-- 'stand by' adds the worker's name. 'leave' adds the announcement's time, the window for leaving, and the place.
local key, terms, gap, worker, command = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local call, match = redis.call, string.match
local length, tag = string.sub(terms, 1, 10) * 1000, string.sub(key, 1, -6)
local places, waits = tag .. 'places', tag .. 'waits'
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local at, answer = string.format('%.0f', now), time[1] .. ' ' .. time[2] .. ' '
local function keep(field, value)
  call('HSET', places, field, at .. ' ' .. value)
  -- Outlive the guard, which decides whether a place is still valid.
  call('PEXPIRE', places, string.format('%.0f', 4 * length / 1000))
end

if command == 'leave' then
  local is_late = now - ARGV[5] > 3 * length or now < ARGV[6] + 0 or now > ARGV[7] + 0
  if is_late or call('HGET', places, worker) ~= ARGV[5] .. ' leaves' then
    return 'refused'
  end
  keep(worker, '- ' .. gap .. ' ' .. ARGV[8])
  return 'left'
end

-- The standby queue. 'n<ticket>' holds a worker's id, latest request time and name, '<worker>' holds its ticket, and
-- 'next' holds the head and the tail. A standby times out after a quarter of an interval.
local function text(number)
  return string.format('%.0f', number)
end
local known, new = match(call('HGET', waits, 'next') or '1 1', '^(%d+) (%d+)$')
local first = known + 0
new = new + 0
while first < new do
  local who, asked = match(call('HGET', waits, 'n' .. text(first)) or '', '^(%x+) (%d+) ')
  if who and math.abs(now - asked) < length / 4 then
    break
  elseif who then
    call('HDEL', waits, 'n' .. text(first), who)
  end
  first = first + 1
end
if first > known + 0 then
  call('HSET', waits, 'next', text(first) .. ' ' .. text(new))
end

if command == 'announce' then
  keep(worker, 'leaves')
  return 'announced ' .. answer .. (first < new and '1' or '0')
end

-- Read the latest intervals from the guard.
local group = redis.pcall('GET', key)
if type(group) == 'table' then
  group = redis.pcall('HGET', key, 'group')
end
group = type(group) == 'string' and group or ''
local count, g_terms, server, closing, stamp, previous, open =
  match(group, '^counters (%d+) +(%d+) (%S+) +(%-?%d+) +(%x+) (%S+) +(%d+)$')
if not open then
  g_terms, server, closing, stamp, previous, open, count = match(group, '^places (%d+ %d+ %d+) (%S+) +%d+ +%d+ +%d+ '
    .. '+%d+ +[%d-]+ +(%-?%d+) +(%x+) (%S+) +(%d+) +(%d+)$')
end
if open and g_terms ~= terms then
  call('HSET', tag .. 'refused', worker, at .. ' ' .. terms .. ' ' .. ARGV[5])
  call('PEXPIRE', tag .. 'refused', text(2 * (length / 1000 + string.sub(g_terms, 1, 10))))
  return 'terms ' .. g_terms
end
-- A failover or a restart may have lost the record of who took a place.
if not open or server ~= match(call('INFO', 'replication'), 'master_replid:(%x+)') then
  return 'none ' .. answer .. '- - 0'
end
local interval, found, free, is_for_others = (now - now % length) / length, nil, 0, '0'
local stamps, all = { [open] = stamp, [text(open - 1)] = previous }, call('HGETALL', places)
for field = 1, #all, 2 do
  local left, successor, g_gap, place, from, of = match(all[field + 1], '^(%d+) (%S+) (%S+) ((%d+) (%x+) .*)$')
  if not left then
    -- An announcement, or a standby entry of an older release. Delete it after four intervals.
    if math.abs(now - (match(all[field + 1], '^%d+') or 0)) > 4 * length then
      call('HDEL', places, all[field])
    end
  elseif stamps[from] ~= of then
    -- Expire places by stamp, because the clock can go backwards.
    call('HDEL', places, all[field])
  elseif successor == worker then
    -- A retry gets the same place, regardless of the queue.
    found, free = { all[field], left, place }, math.huge
    break
  elseif successor == '-' and g_gap == gap then
    is_for_others = '1'
    if interval <= from + 1 then
      free = free + 1
      if not found or left + 0 < found[2] + 0 then
        found = { all[field], left, place }
      end
    end
  end
end

-- Serve standbys in queue order.
local number = (call('HGET', waits, worker) or new) + 0
if free > number - first then
  keep(found[1], worker .. ' ' .. gap .. ' ' .. found[3])
  if #terms > 10 then
    -- A legacy group stores each holder's name.
    local field = 'i' .. text(match(found[3], '^%d+ %x+ (%d+)') + 1)
    if string.sub(call('HGET', key, field) or '', 1, 32) == found[1] then
      call('HSET', key, field, found[1] .. ' ' .. open .. ' ' .. ARGV[5])
    end
  end
  call('HDEL', waits, worker, 'n' .. text(number))
  return 'place ' .. answer .. found[1] .. ' ' .. found[3]
elseif interval == open + 1 then
  count, closing = '0', count
end
-- Do not queue the worker if the group is inactive or already has one standby per member.
if previous == '-' or interval > open + 1 or interval < open + 0 or number - first >= closing + 0 then
  call('HDEL', waits, worker, 'n' .. text(number))
  return 'none ' .. answer .. '- - ' .. is_for_others
end
call('HSET', waits, 'next', text(first) .. ' ' .. text(math.max(new, number + 1)), worker, text(number),
  'n' .. text(number), worker .. ' ' .. at .. ' ' .. ARGV[5])
call('PEXPIRE', waits, text(length / 1000))
return 'none ' .. answer .. count .. ' ' .. closing .. ' ' .. is_for_others
