-- Immutable sets of partitions. The text '0-127,130' parses to the sorted, inclusive ranges { 0,
-- 127, 130, 130 }.
--
-- A set can have thousands of ranges, and the script blocks the server. So a stored set stays lazy,
-- as text, until a step needs its ranges. To defer sorting, a text may consist of several non-empty
-- sorted lists, separated by ';'.
local abs, floor, max, min = math.abs, math.floor, math.max, math.min

-- Sorts disjoint ranges in place, and merges adjacent ones.
local function sort_ranges(set, length)
  local firsts, lasts, size = {}, {}, 0
  for range = 1, length, 2 do
    firsts[(range + 1) / 2], lasts[set[range]] = set[range], set[range + 1]
  end
  table.sort(firsts)
  for _, first in ipairs(firsts) do
    if first - 1 == set[size] then
      set[size] = lasts[first]
    else
      set[size + 1], set[size + 2], size = first, lasts[first], size + 2
    end
  end
  for left = size + 1, length do
    set[left] = nil
  end
end

-- Fills in the ranges of a lazy set, and returns the set.
local function parse(set)
  if set.is_lazy then
    local at = 0
    for first, last in string.gmatch(set.text, '(%d+)%-?(%d*)') do
      first = first + 0
      set[at + 1], set[at + 2], at = first, last == '' and first or last + 0, at + 2
    end
    if string.find(set.text, ';', 1, true) then
      sort_ranges(set, at)
      set.text = nil
    end
    set.is_lazy = nil
  end
  return set
end

local function lazy_set(list)
  return { text = list, is_lazy = true }
end

local function set_text(set)
  if set.text then
    return set.text
  end
  local texts = {}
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

local function count(ranges)
  local sum = 0
  parse(ranges)
  for at = 1, #ranges, 2 do
    sum = sum + ranges[at + 1] - ranges[at] + 1
  end
  return sum
end

-- Returns the union of two parsed sets.
local function union(a, b)
  -- Track the size, because `#` is a binary search.
  local ranges, size, i, j, x, y = {}, 0, 1, 1, a[1], b[1]
  while x or y do
    local first, last
    if not y or x and x <= y then
      first, last, i = x, a[i + 1], i + 2
      x = a[i]
    else
      first, last, j = y, b[j + 1], j + 2
      y = b[j]
    end
    if size > 0 and first <= ranges[size] + 1 then
      ranges[size] = last > ranges[size] and last or ranges[size]
    else
      ranges[size + 1], ranges[size + 2], size = first, last, size + 2
    end
  end
  return ranges
end

-- Returns the intersection and the difference of two parsed sets.
local function split(a, b)
  local both, rest, shared, left, j = {}, {}, 0, 0, 1
  for i = 1, #a, 2 do
    local cursor, last = a[i], a[i + 1]
    while b[j] and b[j] <= last do
      local from, to = b[j], b[j + 1]
      if to >= cursor then
        if from > cursor then
          rest[left + 1], rest[left + 2], left = cursor, from - 1, left + 2
        end
        both[shared + 1], both[shared + 2], shared = max(from, a[i]), min(to, last), shared + 2
        cursor = to + 1
      end
      if to > last then
        break
      end
      j = j + 2
    end
    if cursor <= last then
      rest[left + 1], rest[left + 2], left = cursor, last, left + 2
    end
  end
  return both, rest
end

-- Returns the lowest `wanted` partitions of a parsed set.
local function lowest(ranges, wanted)
  local taken = {}
  for at = 1, #ranges, 2 do
    if wanted <= 0 then
      break
    end
    local last = min(ranges[at + 1], ranges[at] + wanted - 1)
    taken[#taken + 1] = ranges[at]
    taken[#taken + 1] = last
    wanted = wanted - (last - ranges[at] + 1)
  end
  return taken
end

-- Returns up to `wanted` evenly spaced partitions of a parsed set. `offset` rotates the pattern.
local function spread(ranges, wanted, offset)
  local total = count(ranges)
  if wanted >= total then
    return ranges
  end
  -- `passed` counts the partitions before the range that starts at index `at`.
  local taken, size, at, passed, phase = {}, 0, 1, 0, offset * wanted % total
  for step = 0, wanted - 1 do
    local position = floor((step * total + phase) / wanted)
    while position - passed > ranges[at + 1] - ranges[at] do
      passed, at = passed + ranges[at + 1] - ranges[at] + 1, at + 2
    end
    local partition = ranges[at] + position - passed
    if partition - 1 == taken[size] then
      taken[size] = partition
    else
      taken[size + 1], taken[size + 2], size = partition, partition, size + 2
    end
  end
  return taken
end

-- Returns the lowest `wanted` partitions in a set's text, and a lazy set of the rest. Parses only
-- the ranges that it takes.
local function take_lowest(text, wanted)
  local lists, taken, rest = {}, {}, {}
  local function read_range(list)
    local first, last, cursor = match(list.text, '^(%d+)%-?(%d*),?()', list.cursor)
    list.first, list.last, list.cursor = first + 0, last == '' and first + 0 or last + 0, cursor
  end
  for list in string.gmatch(text, '[^;]+') do
    lists[#lists + 1] = { text = list, cursor = 1 }
    read_range(lists[#lists])
  end
  while wanted > 0 and #lists > 0 do
    local best = 1
    for at = 2, #lists do
      best = lists[at].first < lists[best].first and at or best
    end
    local list = lists[best]
    local upto = min(list.last, list.first + wanted - 1)
    taken[#taken + 1] = list.first
    taken[#taken + 1] = upto
    wanted, list.first = wanted - (upto - list.first + 1), upto + 1
    if upto == list.last and list.cursor > #list.text then
      table.remove(lists, best)
    elseif upto == list.last then
      read_range(list)
    end
  end
  for at, list in ipairs(lists) do
    rest[at] = set_text({ list.first, list.last }) .. (list.cursor > #list.text and '' or ',' .. sub(list.text, list.cursor))
  end
  return taken, lazy_set(table.concat(rest, ';'))
end

-- Returns a lazy union of `set` and the disjoint sets in `others`. Sorts only the short ones into
-- one list.
local function lazy_union(set, others)
  local LONG_TEXT = 1000
  local lists, short = {}, {}
  for _, other in ipairs(others) do
    if not is_empty(other) then
      table.insert(#set_text(other) > LONG_TEXT and lists or short, set_text(other))
    end
  end
  if #short > 0 then
    lists[#lists + 1] = set_text(parse(lazy_set(table.concat(short, ';'))))
  end
  if #lists == 0 then
    return set
  elseif not is_empty(set) then
    lists[#lists + 1] = set_text(set)
  end
  return lazy_set(table.concat(lists, ';'))
end

