-- One request of a worker whose group shares by partitions. KEYS[1]: the group's hash. ARGV: the terms, which are the
-- interval length in ms, the number of partitions and 2, in ten, five and one digits; the worker; the request's number;
-- the era; the revision; the answer that is over; what the worker says, which is 'stays', 'stands by', 'claims' or
-- 'leaves'. All others may be missing: the latest answer; a fencing token; what is returned; what the worker had; the
-- state of another group; the worker's name. docs/internals/layouts.md has the fields, docs/partitions.md the reasons.
local key, terms, worker, number, era, revision, over, says = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5],
  ARGV[6], ARGV[7]
local sub, call, try = string.sub, redis.call, redis.pcall
local time = call('TIME')
local now, length = time[1] * 1000000 + time[2], sub(terms, 1, 10) * 1000
local field = 'w' .. worker
local found = try('HMGET', key, 'table', field)
local header, own = found[1], found[2]

-- Nearly all requests change nothing. For them the fields stand at fixed places: what costs most in a script are the
-- texts that it makes, above all those of numbers. The header's shape is that of the worker only if there is nothing to
-- do for any worker. An era is only told to workers on its terms, so these need no look.
if own and header and says == 'stays' and not ARGV[8] and sub(header, 20, 52) == era
  and sub(header, 54, 62) == sub(own, 1, 9) and revision == sub(own, 11, 19) and number > sub(own, 21, 35)
  and over < sub(header, 64, 79) then
  local since, refused, known = now - sub(header, 121, 136), sub(header, 137), sub(header, 87, 102)
  if since >= 0 and since <= length / 2 and #time[1] == 10 and (refused == '' or now < sub(refused, 2, 17) + 0) then
    if now % length < since then
      call('PEXPIRE', key, 7 * length / 1000)
    end
    local answer = string.format('%016.0f', sub(header, 104, 119) + 1)
    local at = time[1] .. sub('00000', #time[2]) .. time[2]
    call('HSET', key, 'table', sub(header, 1, 86) .. (over > known and over or known) .. ' ' .. answer .. ' ' .. at .. refused,
      field, sub(own, 1, 20) .. number .. ' ' .. answer .. sub(own, 53))
    return 'same ' .. answer .. ' ' .. revision .. ' ' .. sub(header, 81, 85) .. sub(refused, 18)
  end
end

local match, floor, max, min = string.match, math.floor, math.max, math.min
local function text(value, format)
  return string.format(format or '%.0f', value)
end

-- Sets of partitions are rows: the first and the last of each, in ascending order, with gaps between them. A set that was
-- read has its text, and may have no rows until it is opened. It never changes: what is computed from it is a new one.
-- To put thousands of rows in order takes long. So a text can be several lists with ';' between them, none of them empty.
local function open(set)
  if set.is_closed then
    local at = 0
    for first, last in string.gmatch(set.text, '(%d+)%-?(%d*)') do
      first = first + 0
      set[at + 1], set[at + 2], at = first, last == '' and first or last + 0, at + 2
    end
    if string.find(set.text, ';', 1, true) then
      local firsts, lasts, size = {}, {}, 0
      for row = 1, at, 2 do
        firsts[(row + 1) / 2], lasts[set[row]] = set[row], set[row + 1]
      end
      table.sort(firsts)
      for _, first in ipairs(firsts) do
        if first - 1 == set[size] then
          set[size] = lasts[first]
        else
          set[size + 1], set[size + 2], size = first, lasts[first], size + 2
        end
      end
      for left = size + 1, at do
        set[left] = nil
      end
      set.text = nil
    end
    set.is_closed = nil
  end
  return set
end
local function closed(list)
  return { text = list, is_closed = true }
end
local function read(list)
  return open(closed(list or ''))
end
local function write(set)
  if set.text then
    return set.text
  end
  local texts, format = {}, string.format
  for at = 1, #set, 2 do
    local first, last = set[at], set[at + 1]
    texts[(at + 1) / 2] = first == last and format('%d', first) or format('%d-%d', first, last)
  end
  set.text = table.concat(texts, ',')
  return set.text
end
local function is_empty(set)
  return (set.text or set[1] or '') == ''
end
local function count(rows)
  local sum = 0
  open(rows)
  for at = 1, #rows, 2 do
    sum = sum + rows[at + 1] - rows[at] + 1
  end
  return sum
end
local function union(a, b)
  -- The length of a table is searched for each time that it is asked for.
  local rows, size, i, j, x, y = {}, 0, 1, 1, a[1], b[1]
  while x or y do
    local first, last
    if not y or x and x <= y then
      first, last, i = x, a[i + 1], i + 2
      x = a[i]
    else
      first, last, j = y, b[j + 1], j + 2
      y = b[j]
    end
    if size > 0 and first <= rows[size] + 1 then
      rows[size] = last > rows[size] and last or rows[size]
    else
      rows[size + 1], rows[size + 2], size = first, last, size + 2
    end
  end
  return rows
end
-- Those of `a` that are in `b`, and those that are not.
local function split(a, b)
  local both, rest, shared, left, j = {}, {}, 0, 0, 1
  for i = 1, #a, 2 do
    local next, last = a[i], a[i + 1]
    while b[j] and b[j] <= last do
      local from, to = b[j], b[j + 1]
      if to >= next then
        if from > next then
          rest[left + 1], rest[left + 2], left = next, from - 1, left + 2
        end
        both[shared + 1], both[shared + 2], shared = max(from, a[i]), min(to, last), shared + 2
        next = to + 1
      end
      if to > last then
        break
      end
      j = j + 2
    end
    if next <= last then
      rest[left + 1], rest[left + 2], left = next, last, left + 2
    end
  end
  return both, rest
end
local function lowest(rows, wanted)
  local taken = {}
  for at = 1, #rows, 2 do
    if wanted <= 0 then
      break
    end
    local last = min(rows[at + 1], rows[at] + wanted - 1)
    taken[#taken + 1] = rows[at]
    taken[#taken + 1] = last
    wanted = wanted - (last - rows[at] + 1)
  end
  return taken
end
-- The lowest of a set's text, and a closed set of the others. It reads no more rows than it takes.
local function cut(text, wanted)
  local lists, taken, rest = {}, {}, {}
  local function read_row(list)
    local first, last, next = match(list.text, '^(%d+)%-?(%d*),?()', list.next)
    list.first, list.last, list.next = first + 0, last == '' and first + 0 or last + 0, next
  end
  for list in string.gmatch(text, '[^;]+') do
    lists[#lists + 1] = { text = list, next = 1 }
    read_row(lists[#lists])
  end
  while wanted > 0 and #lists > 0 do
    local lowest = 1
    for at = 2, #lists do
      lowest = lists[at].first < lists[lowest].first and at or lowest
    end
    local list = lists[lowest]
    local upto = min(list.last, list.first + wanted - 1)
    taken[#taken + 1] = list.first
    taken[#taken + 1] = upto
    wanted, list.first = wanted - (upto - list.first + 1), upto + 1
    if upto == list.last and list.next > #list.text then
      table.remove(lists, lowest)
    elseif upto == list.last then
      read_row(list)
    end
  end
  for at, list in ipairs(lists) do
    rest[at] = write({ list.first, list.last }) .. (list.next > #list.text and '' or ',' .. sub(list.text, list.next))
  end
  return taken, closed(table.concat(rest, ';'))
end

-- The server's id; '-' if it does not tell scripts, or tells one that does not change. An error if the user may not ask.
local function identify()
  local info = try('INFO', 'replication')
  if info.err then
    return (string.find(info.err, 'ermission') or string.find(info.err, "can't run")) and info or '-'
  end
  local id = match(info, 'master_replid:(%x+)')
  return id and string.find(id, '[^0]') and id or '-'
end

-- Workers that came on other terms, the latest first: the worker, its terms, and until when it may still be there.
local function read_refused(list)
  local all = {}
  for id, theirs, till in string.gmatch(list or '', '(%x+) (%d+ %d+) (%d+)') do
    if now < till + 0 then
      all[#all + 1] = { id = id, terms = theirs, till = till }
    end
  end
  return all
end
local function write_refused(all)
  local lines, soonest = {}, nil
  for at, one in ipairs(all) do
    lines[at] = one.id .. ' ' .. one.terms .. ' ' .. one.till
    soonest = (not soonest or one.till < soonest) and one.till or soonest
  end
  return table.concat(lines, ','), soonest and ' ' .. soonest .. ' ' .. text(#all) .. ' ' .. all[1].terms or ''
end

-- What workers of another version, or on other terms, are told.
local function occupied(theirs, is_older, seen)
  return 'other ' .. is_older .. ' ' .. seen .. ' ' .. theirs
end
-- Changes with everything that happens in a group of another kind.
local function digest(state)
  return sub(redis.sha1hex(state), 1, 32)
end
local silent, latest, token = ARGV[12] or '', (ARGV[8] or '0') + 0, (ARGV[9] or '0') + 0
local partitions = sub(terms, 12, 16) + 0

-- How many workers have a record, in the field `more`.
local SLOTS = '^%S+ %d+ %d+ %S+ %d+ %d+ %d+ %d+ %d+ %d+ (%d+) '
-- Whether a new table is begun, and whether all of its partitions are certainly without an owner.
local is_new_table, is_free, is_there = false, false, true
if found.err then
  local other = string.find(found.err, 'WRONGTYPE') and try('GET', key)
  local theirs = type(other) == 'string' and match(other, '^counters %d+ +(%d+) ')
  if not theirs then
    return other and redis.error_reply('BADGUARD ' .. key .. ' holds something else') or found
  elseif digest(other) ~= silent then
    return occupied(theirs, '0', digest(other))
  end
  is_new_table, is_free = true, true
elseif not header then
  local group = call('HGET', key, 'group')
  if group then
    local theirs = match(group, '^places (%d+ %d+ %d+) ')
    if not theirs then
      return redis.error_reply('BADGUARD ' .. key .. ' holds something else')
    elseif digest(group) ~= silent then
      return occupied(theirs, '1', digest(group))
    end
    is_free = true
  elseif type(try('GET', key)) == 'table' then
    return redis.error_reply('BADGUARD ' .. key .. ' holds something else')
  end
  is_new_table, is_there = true, group and true
elseif now - sub(header, 121, 136) > 3 * length
  and (now - sub(header, 121, 136) > 6 * length or match(call('HGET', key, 'more'), SLOTS) == '0') then
  -- It would expire at this moment.
  is_new_table = true
elseif sub(header, 1, 18) ~= terms then
  local more = call('HMGET', key, 'more', 'unknown', 'refused')
  -- When the era began, and how many answers it has.
  local seen = string.format('%016x%016x', sub(header, 37, 52), sub(header, 104, 119))
  local given, slots = match(more[1], '^%S+ (%d+)'), match(more[1], SLOTS)
  if seen ~= silent and (slots ~= '0' or more[2] ~= '') then
    local all = { { id = worker, terms = sub(terms, 1, 16),
      till = text(now + 2 * (length + sub(header, 1, 10) * 1000), '%016.0f') } }
    for _, one in ipairs(read_refused(more[3])) do
      if one.id ~= worker and #all < 50 then
        all[#all + 1] = one
      end
    end
    local list, note = write_refused(all)
    call('HSET', key, 'refused', list, 'table', sub(header, 1, 136) .. note)
    return occupied(sub(header, 1, 18), '0', seen)
  end
  is_new_table, is_free, token = true, true, max(token, given + 0)
end

-- The table: `t` has its numbers, `free` and `unknown` are sets of partitions.
local t, free, unknown, refused
local free_before, unknown_before
local function begin(all_free)
  local server = identify()
  if type(server) == 'table' then
    return server
  end
  t = { era = sub(worker, 1, 16) .. '-' .. text(now, '%016.0f'), over = 0, oldest = 0, members = 0, answers = 0, asked = now,
    server = server, token = token, pardon = 0, left = -1, seen = 0, shape = 1, placed = 0, rich = 0, first = 0, next = 0,
    slots = 0, vacancies = {} }
  local all = { 0, partitions - 1 }
  free, unknown, refused = all_free and all or {}, all_free and {} or all, {}
  is_new_table = true
end
if is_new_table then
  local error = begin(is_free)
  if error then
    return error
  end
else
  local more = call('HMGET', key, 'more', 'free', 'unknown', 'refused')
  local numbers, vacancies = {}, {}
  for word in string.gmatch(more[1], '%S+') do
    numbers[#numbers + 1] = word
  end
  for till, shape, target in string.gmatch(numbers[12], '(%d+):(%d+):(%d+)') do
    vacancies[#vacancies + 1] = { till = till + 0, shape = shape + 0, target = target + 0 }
  end
  t = { era = sub(header, 20, 52), oldest = sub(header, 64, 79) + 0, members = sub(header, 81, 85) + 0,
    over = sub(header, 87, 102) + 0, answers = sub(header, 104, 119) + 0, asked = sub(header, 121, 136) + 0,
    server = numbers[1], token = max(numbers[2] + 0, token), pardon = numbers[3] + 0, left = numbers[4] + 0,
    seen = numbers[5] + 0, shape = numbers[6] + 0, placed = numbers[7] + 0, rich = numbers[8] + 0, first = numbers[9] + 0,
    next = numbers[10] + 0, slots = numbers[11] + 0, vacancies = vacancies }
  free, unknown, refused = closed(more[2]), closed(more[3]), read_refused(more[4])
  free_before, unknown_before = free, unknown
end

-- Fields and workers' records to write, or false to delete them.
local fields, records, known = {}, {}, {}
local function look_up(id)
  if records[id] ~= nil then
    return records[id]
  elseif known[id] == nil then
    local line = id == worker and own or id ~= worker and call('HGET', key, 'w' .. id)
    if is_new_table or not line then
      known[id] = false
    else
      local phase, slot, asked, given, shape, target, has =
        match(line, '^(%a) (%d+) (%d+) (%d+) (%d+) (%d+) ()', 54)
      known[id] = { id = id, revision = sub(line, 11, 19) + 0, number = sub(line, 21, 35), answer = sub(line, 37, 52) + 0,
        phase = phase, slot = slot + 0, asked = asked + 0, token = given + 0, shape = shape + 0, target = target + 0,
        has = closed(sub(line, has)) }
    end
  end
  return known[id]
end

local function store()
  local writes, deletes = {}, {}
  local is_calm = is_empty(free) and is_empty(unknown) and #t.vacancies == 0 and t.left < 0 and t.over < t.oldest
    and t.server ~= '-'
  for id, record in pairs(records) do
    if record then
      local is_settled = record.phase == 'm' and record.shape == t.shape and count(record.has) == record.target
      fields['w' .. id] = string.format('%s %09.0f %s %016.0f %s %.0f %.0f %.0f %.0f %.0f %s',
        is_settled and text(t.shape, '%09.0f') or '---------', record.revision, record.number, record.answer, record.phase,
        record.slot, record.asked, record.token, record.shape, record.target, write(record.has))
    elseif not is_new_table then
      fields['w' .. id] = false
    end
  end
  local vacancies = {}
  for _, place in ipairs(t.vacancies) do
    vacancies[#vacancies + 1] = string.format('%.0f:%.0f:%.0f', place.till, place.shape, place.target)
  end
  local list, note = write_refused(refused)
  fields.refused = list ~= '' and list or not is_new_table and false or nil
  fields.table = string.format('%s %s %s %016.0f %05.0f %016.0f %016.0f %016.0f%s', terms, t.era,
    is_calm and text(t.shape, '%09.0f') or '#########', t.oldest, t.members, t.over, t.answers, t.asked, note)
  fields.more = string.format('%s %.0f %.0f %.0f %.0f %.0f %.0f %.0f %.0f %.0f %.0f %s', t.server, t.token, t.pardon, t.left,
    t.seen, t.shape, t.placed, t.rich, t.first, t.next, t.slots, #vacancies > 0 and table.concat(vacancies, ',') or '-')
  fields.free = free ~= free_before and write(free) or nil
  fields.unknown = unknown ~= unknown_before and write(unknown) or nil
  if is_new_table then
    -- What was there before. To free the records of thousands of workers takes long, so Redis does it beside if the user
    -- may ask for that. The first write of a new key must be one that is refused when memory is short.
    if is_there and type(try('UNLINK', key)) == 'table' then
      call('PEXPIRE', key, 0)
    end
    -- Released versions read this field, and refuse the group.
    fields.group = 'places ' .. terms .. ' - 0 0 0 0 - -1 0 - 0 0'
  end
  for name, value in pairs(fields) do
    if value then
      writes[#writes + 1] = name
      writes[#writes + 1] = value
    else
      deletes[#deletes + 1] = name
    end
  end
  for at = 1, #writes, 1000 do
    call('HSET', key, unpack(writes, at, min(at + 999, #writes)))
  end
  for at = 1, #deletes, 1000 do
    call('HDEL', key, unpack(deletes, at, min(at + 999, #deletes)))
  end
  local kept = try('PEXPIRE', key, (t.slots > 0 and 7 or 4) * length / 1000)
  if type(kept) == 'table' then
    -- A key of its own making would never expire.
    for at = 1, not is_there and #writes or 0, 2 do
      call('HDEL', key, writes[at])
    end
    return kept
  end
end

local function greet()
  t.answers = t.server == '-' and max(t.answers + 1, now) or t.answers + 1
  return string.format('era %s %016.0f %s', t.era, t.answers, t.server == '-' and '0' or '1')
end
-- Data were lost that matter.
local function start_over()
  fields, records, token = {}, {}, t.token
  local error = begin(false)
  if error then
    return error
  end
  local greeting = greet()
  return store() or greeting
end

local greeting = greet()
if era ~= t.era then
  return store() or greeting
end
local record = look_up(worker)
local is_new = not record
if record and number <= record.number then
  return store() or 'stale'
end
revision, over = revision + 0, over + 0
if over >= t.answers
  or record and (revision > record.revision or t.server == '-' and latest > record.answer) then
  return start_over()
end
t.over = max(t.over, over)

-- If no worker has asked for half an interval, all were cut off. Then none is taken for dead for another half.
local half = length / 2
if math.abs(now - t.asked) > half then
  t.pardon = now + half
end
t.asked = now
local is_pardoned = t.pardon > now and t.pardon - now <= half

local function reshape(by)
  t.members, t.shape, t.placed, t.rich = max(t.members + by, 0), t.shape + 1, 0, 0
end
-- The places for which no newcomer has come in time.
local kept, lapsed = {}, 0
for _, place in ipairs(t.vacancies) do
  if place.till > now and place.till - now <= half then
    kept[#kept + 1] = place
  else
    lapsed = lapsed + 1
  end
end
t.vacancies = kept
for _ = 1, lapsed do
  reshape(-1)
end

if is_new then
  -- Its lease was over, or it never had one. The revision is another one than it knows, so that it hears what it has, and
  -- greater than any that it had before: if the server goes back to an older state, the worker must know more.
  record = { id = worker, revision = max(revision + 1, min(number + 0, 500000000)), phase = 'w', slot = t.slots,
    token = token, shape = 0, target = 0, has = {} }
  fields['s' .. text(t.slots)] = worker .. ' ' .. (ARGV[13] or '-')
  t.slots = t.slots + 1
end
records[worker] = record
record.number, record.answer, record.asked = number, t.answers, now

-- How many partitions a member should have. All targets together are the number of partitions. Members that have one
-- more than the others keep it, as far as that is possible.
local function place(member)
  if member.shape == t.shape then
    return
  end
  local low = floor(partitions / t.members)
  t.placed = t.placed + 1
  local others, open = t.members - t.placed, partitions % t.members - t.rich
  for _, vacancy in ipairs(t.vacancies) do
    others = others - (vacancy.shape ~= t.shape and 1 or 0)
  end
  local is_rich = open > 0 and (count(member.has) > low or open > others)
  t.rich = t.rich + (is_rich and 1 or 0)
  member.shape, member.target = t.shape, low + (is_rich and 1 or 0)
end
-- The worker becomes a member, in the place of one that has left if there is any.
local function join(member)
  member.phase = 'm'
  local vacancy = table.remove(t.vacancies, 1)
  if vacancy then
    member.shape, member.target = vacancy.shape, vacancy.target
  else
    reshape(1)
  end
end
-- The longest waiting worker becomes a member in this place. False if none waits.
local function replace(shape, target)
  while t.first < t.next do
    local ticket = 'q' .. text(t.first)
    local id = fields[ticket] or call('HGET', key, ticket)
    fields[ticket], t.first = false, t.first + 1
    local heir = look_up(id)
    if heir and heir.phase == 'w' and math.abs(now - heir.asked) < length / 4 then
      heir.phase, heir.shape, heir.target, records[id] = 'm', shape, target, heir
      return true
    end
  end
  return false
end
local function vacate(slot)
  t.slots = t.slots - 1
  local last = 's' .. text(t.slots)
  if slot < t.slots then
    local line = fields[last] or call('HGET', key, last)
    fields['s' .. text(slot)] = line
    local moved = look_up(sub(line, 1, 32))
    moved.slot, records[moved.id] = slot, moved
  end
  fields[last] = false
end

if record.phase == 'w' then
  if says == 'stands by' then
    -- No more can take a place than there are. Nobody waits in a group that is only coming to be.
    if #t.vacancies > 0 or is_new and (t.next - t.first >= t.members or not is_empty(unknown)) then
      join(record)
    elseif is_new then
      fields['q' .. text(t.next)], t.next = worker, t.next + 1
    end
  elseif says == 'leaves' then
    record.phase = 'l'
  else
    join(record)
  end
elseif record.phase == 'm' and says == 'leaves' then
  place(record)
  record.phase = 'l'
  if not replace(record.shape, record.target) then
    t.vacancies[#t.vacancies + 1] = { till = now + half, shape = record.shape, target = record.target }
  end
end
local had = read(ARGV[11])
if says == 'claims' then
  local claimed, others = split(open(unknown), had)
  local also, rest = split(open(free), had)
  unknown, free = #claimed > 0 and others or unknown, #also > 0 and rest or free
  record.has = union(open(record.has), union(claimed, also))
end
local returned, stays = split(open(record.has), read(ARGV[10]))
if #returned > 0 then
  record.has, record.revision, free = stays, record.revision + 1, union(open(free), returned)
end

if not is_pardoned then
  -- Every lease that rests on the latest answer to a dead worker is over.
  if t.left >= 0 or t.over >= t.oldest then
    if t.left < 0 then
      t.left, t.seen = t.slots, t.answers
    end
    t.left = min(t.left, t.slots)
    local names, workers, lists, few, from = {}, {}, {}, {}, max(t.left - 200, 0)
    for slot = from, t.left - 1 do
      names[#names + 1] = 's' .. text(slot)
    end
    local lines = #names > 0 and call('HMGET', key, unpack(names)) or {}
    for at, name in ipairs(names) do
      workers[at] = 'w' .. sub(fields[name] or lines[at], 1, 32)
    end
    local found = #names > 0 and call('HMGET', key, unpack(workers)) or {}
    for at = #names, 1, -1 do
      local id = sub(fields[names[at]] or lines[at], 1, 32)
      -- Most are alive. Of them, only the latest answer is read.
      local answer = id ~= worker and (records[id] and records[id].answer or sub(found[at], 37, 52) + 0)
      if not answer then
        -- It has just asked.
      elseif answer > t.over then
        t.seen = min(t.seen, answer)
      else
        local other = look_up(id)
        records[id] = false
        -- One that had much has a list of its own.
        local list = write(other.has)
        local all = #list > 1000 and lists or few
        all[#all + 1] = list ~= '' and list or nil
        vacate(other.slot)
        if other.phase == 'm' and not replace(other.shape, other.target) then
          reshape(-1)
        end
      end
    end
    if #few > 0 then
      lists[#lists + 1] = write(open(closed(table.concat(few, ';'))))
    end
    if #lists > 0 then
      lists[#lists + 1] = not is_empty(free) and write(free) or nil
      free = closed(table.concat(lists, ';'))
    end
    t.left = from
    if from == 0 then
      t.oldest, t.left = t.seen, -1
    end
  end
  -- If any answer of this era is over, so is every lease from an era before.
  if t.over > 0 and not is_empty(unknown) then
    free, unknown = is_empty(free) and unknown or union(open(free), open(unknown)), {}
  end
end

local target = 0
if record.phase == 'm' then
  place(record)
  target = record.target
  local lacks = target - count(record.has)
  local given, rest = {}, free
  if lacks > 0 and #had == 0 then
    given, rest = cut(write(free), lacks)
  elseif lacks > 0 then
    local again = lowest((split(open(free), had)), lacks)
    local _, others = split(free, again)
    given = union(again, lowest(others, lacks - count(again)))
    _, rest = split(free, given)
  end
  if #given > 0 then
    free, record.has, record.revision = rest, union(record.has, given), record.revision + 1
  end
  if #given > 0 or revision == 0 and says ~= 'claims' then
    t.token = max(floor(now / 1000), t.token + 1)
    record.token = t.token
  end
end
local is_news = record.revision ~= revision
if is_news and t.server ~= '-' then
  -- Another worker may have been given the same, and that was lost.
  local server = identify()
  if type(server) == 'table' then
    return server
  elseif server ~= t.server then
    return start_over()
  end
end
local owned, is_settled = count(record.has), is_empty(unknown)
local answer = string.format('ok %016.0f %09.0f %05.0f %.0f %s %s %s', t.answers, record.revision, t.members,
  is_settled and max(owned - target, 0) or 0, is_settled and owned < target and '1' or '0', record.phase == 'w' and '1' or '0',
  is_settled and '0' or '1')
local _, note = write_refused(refused)
answer = is_news and string.format('%s %.0f %s', answer, record.token, #record.has > 0 and write(record.has) or '-')
  or answer .. ' - -'
if record.phase == 'l' and #record.has == 0 then
  records[worker] = false
  vacate(record.slot)
end
return store() or answer .. sub(note, 18)
