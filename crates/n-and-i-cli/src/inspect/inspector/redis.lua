-- Takes a read-only snapshot of a group. KEYS[1] is the guard key.
-- Returns, in order:
--   the server time in microseconds
--   the guard's value: '' if absent, nil if unreadable
--   the latest intervals, each followed by its counter
--   the names of the standbys
--   the parameters of refused workers
--   the keys without a TTL
--   the checks that were skipped
--   1 if the group has a lease table, otherwise 0
local key, tag = KEYS[1], string.sub(KEYS[1], 1, -6)
local counters, waiting, strangers, lasting, unchecked, is_table = {}, {}, {}, {}, {}, false

local function note(what, answer)
  local text = what .. ': ' .. answer.err
  if unchecked[#unchecked] ~= text then
    unchecked[#unchecked + 1] = text
  end
end

local function ask(...)
  local answer = redis.pcall(...)
  if type(answer) ~= 'table' or not answer.err then
    return answer
  elseif not string.find(answer.err, 'WRONGTYPE') then
    note(..., answer)
  end
  return nil
end

local function check_expiry(name)
  local left = redis.pcall('PTTL', name)
  if left == -1 then
    lasting[#lasting + 1] = name
  elseif type(left) == 'table' then
    note('times to live', left)
  end
end

local time = ask('TIME') or { 0, 0 }
local now = time[1] * 1000000 + time[2]
local guard, is_hash = ask('GET', key), false
if guard == nil and #unchecked == 0 then
  is_hash, guard = true, ask('HGET', key, 'group') or 'something else'
end
if #unchecked > 0 then
  guard = nil
elseif guard then
  check_expiry(key)
  local length = tonumber(string.match(guard, '^places (%d+) ') or 0) * 1000
  if not is_hash then
    length = tonumber(string.match(guard, '^counters %d+ +(%d+) ') or 0) * 1000
  end
  for _, said in ipairs(ask('HGETALL', tag .. 'waits') or {}) do
    local since, name = string.match(said, '^%x+ (%d+) (%S+)$')
    if since and now - since < length / 4 then
      waiting[#waiting + 1] = name
    end
  end
  for _, said in ipairs(ask('HGETALL', tag .. 'refused') or {}) do
    local last, terms = string.match(said, '^(%d+) (%d.*) %S+$')
    if last and now - last < 2 * (length + tonumber(string.sub(terms, 1, 10)) * 1000) then
      strangers[#strangers + 1] = terms
    end
  end
  is_table = is_hash and ask('HGET', key, 'table')
  local open = length > 0 and math.floor(now / length) or 0
  for interval = math.max(open - 3, 1), is_hash and 0 or open do
    local name = tag .. string.format('%.0f', interval)
    local count = tonumber(ask('GET', name))
    if count then
      check_expiry(name)
      counters[#counters + 1] = interval
      counters[#counters + 1] = count
    end
  end
end

local text = guard and string.gsub(guard, '[^%w -]', '?')
return { now, guard == false and '' or text or false, counters, waiting, strangers, lasting, unchecked, is_table and 1 or 0 }
