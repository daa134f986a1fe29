-- The rest of the encoding that layout.lua describes. Lua allocates a function each time it passes
-- the definition, so this file follows renewal.lua and adds nothing to the cost of a plain renewal.
local layout = {}

-- The values of `more` between the server's id and the vacancies. `new_table` in era.lua describes
-- them.
local COUNTERS = { 'token', 'grace_until', 'sweep_remaining', 'sweep_oldest', 'generation', 'targets_assigned',
  'extras_assigned', 'queue_head', 'queue_tail', 'slots' }

function layout.partition_count(terms)
  return tonumber(sub(terms, 12, 16))
end

function layout.without_version(terms)
  return sub(terms, 1, 16)
end

function layout.is_known(header)
  return match(header, '^%d+ %d+ 2 ')
end

function layout.decode_table(header, more)
  local terms, era, stable_generation, oldest_answer, members, watermark, answers, last_request = split_header(header)
  -- In gopher-lua, the iterator needs its state.
  local next_word, words = string.gmatch(more, '%S+')
  local state = { terms = terms, era = era, stable_generation = tonumber(stable_generation),
    oldest_answer = tonumber(oldest_answer), members = tonumber(members), watermark = tonumber(watermark),
    answers = tonumber(answers), last_request = last_request + 0, server = next_word(words), vacancies = {} }
  state.interval, state.partition_count = interval_of(terms), layout.partition_count(terms)
  for _, name in ipairs(COUNTERS) do
    state[name] = next_word(words) + 0
  end
  for deadline, generation, target in string.gmatch(next_word(words), '(%d+):(%d+):(%d+)') do
    table.insert(state.vacancies, { deadline = deadline + 0, generation = generation + 0, target = target + 0 })
  end
  return state
end

function layout.encode_header(state)
  -- The placeholder of an unstable table equals no record's value, so the fast path's comparison
  -- fails.
  local stable_generation = state.stable_generation and format('%09.0f', state.stable_generation) or '#########'
  return join_header(state.terms, state.era, stable_generation, format(PADDED, state.oldest_answer),
    format('%05.0f', state.members), format(PADDED, state.watermark), format(PADDED, state.answers),
    format(PADDED, state.last_request), layout.encode_trailer(state.refused))
end

function layout.encode_more(state)
  local words, vacancies = { state.server }, {}
  for at, name in ipairs(COUNTERS) do
    words[at + 1] = format('%.0f', state[name])
  end
  for at, vacancy in ipairs(state.vacancies) do
    vacancies[at] = format('%.0f:%.0f:%.0f', vacancy.deadline, vacancy.generation, vacancy.target)
  end
  words[#words + 1] = #vacancies > 0 and table.concat(vacancies, ',') or '-'
  return table.concat(words, ' ')
end

-- Keeps the rest of `more` verbatim, because it may belong to a later protocol version.
function layout.replace_token(more, token)
  local server, rest = match(more, '^(%S+) %d+(.*)')
  return server .. format(' %.0f', token) .. rest
end

-- Returns the record and the text of its partitions. `admit` in membership.lua describes the
-- values.
function layout.decode_record(id, line)
  local _, revision, number, answer, rest = split_record(line)
  local phase, slot, last_request, token, generation, target, partitions_at =
    match(rest, '^(%a) (%d+) (%d+) (%d+) (%d+) (%d+) ()')
  local record = { id = id, revision = tonumber(revision), number = number, answer = tonumber(answer), phase = phase,
    slot = slot + 0, last_request = last_request + 0, token = token + 0, generation = generation + 0, target = target + 0 }
  return record, sub(rest, partitions_at)
end

-- Returns the text of a record. The fast path compares its first column with the header's stable
-- generation. An unstable record and an unstable header have different placeholders, because two
-- equal ones would look like a match.
function layout.encode_record(record, partitions, is_stable)
  local rest = format('%s %.0f %.0f %.0f %.0f %.0f %s', record.phase, record.slot, record.last_request, record.token,
    record.generation, record.target, partitions)
  return join_record(is_stable and format('%09.0f', record.generation) or '---------', format('%09.0f', record.revision),
    record.number, format(PADDED, record.answer), rest)
end

function layout.decode_refused(list)
  local refused = {}
  for id, terms, deadline in string.gmatch(list, '(%x+) (%d+ %d+) (%d+)') do
    refused[#refused + 1] = { id = id, terms = terms, deadline = deadline + 0 }
  end
  return refused
end

function layout.encode_refused(refused)
  local entries = {}
  for at, entry in ipairs(refused) do
    entries[at] = entry.id .. ' ' .. entry.terms .. ' ' .. format(PADDED, entry.deadline)
  end
  return table.concat(entries, ',')
end

-- Returns the end of the header: when the first refusal expires, how many workers are refused, and
-- the terms of the latest. With that, a plain renewal can report refusals without reading their
-- list.
function layout.encode_trailer(refused)
  local earliest = math.huge
  for _, entry in ipairs(refused) do
    earliest = math.min(earliest, entry.deadline)
  end
  return #refused > 0 and format(' %016.0f %d %s', earliest, #refused, refused[1].terms) or ''
end

function layout.encode_slot(id, name)
  return id .. ' ' .. name
end

function layout.worker_in_slot(line)
  return sub(line, 1, 32)
end

function layout.name_in_slot(line)
  return sub(line, 34)
end

-- Returns the view's version, which must change with every change of owner. A grant raises the
-- token. A release, an eviction or a claim changes the stored texts `free` or `unknown`. Those can
-- be very long, so only their lengths and their starts count. The next grant reveals any change
-- that this misses.
function layout.encode_version(state, stamp, free, unknown)
  return join_version(state.era, format('%09.0f', state.generation), format('%.0f', state.token), stamp, free, unknown)
end

-- Returns the log of grants with one more, which has raised the fencing token from `previous` to
-- `token`. The format allows a token to rise without an entry. So if the log does not end with
-- `previous`, it has a gap, and starts over.
function layout.append_grant(log, previous, id, token)
  -- The log keeps 100 grants.
  local start, max_length = format(' %016.0f', previous), 17 + 100 * 50
  log = log and sub(log, -#start) == start and log or start
  return sub(log .. format(' %s %016.0f', id, token), -max_length)
end

-- Returns the ids of the workers whose grants have raised the fencing token from `since` to
-- `token`, or nil if the log does not have them all.
function layout.granted_since(log, since, token)
  local ids = {}
  if since == token then
    return ids
  end
  local start = log and string.find(log, format(' %016.0f ', since), 1, true)
  if not start or sub(log, -16) ~= format(PADDED, token) then
    return nil
  end
  for id in string.gmatch(sub(log, start + 17), ' (%x+) %d+') do
    ids[#ids + 1] = id
  end
  return ids
end

-- Returns the id of an era, which is one lifetime of the table: who started it, and when.
function layout.encode_era(worker, started)
  return sub(worker, 1, 16) .. '-' .. format(PADDED, started)
end

function layout.era_start(era)
  return match(era, '%-(%d+)') + 0
end

-- Returns the field `group`. A worker of another protocol reads these terms, finds that they are not
-- its own, and is refused. The words after the terms are constant, but its script may parse them.
function layout.encode_group(terms)
  return 'places ' .. terms .. ' - 0 0 0 0 - -1 0 - 0 0'
end

-- These two return the terms in a *guard*, the text in which the legacy or the pairs protocol keeps
-- a group's state. They return nil if the text is no such guard.
function layout.legacy_terms(guard)
  return match(guard, '^places (%d+ %d+ %d+) ')
end

function layout.pairs_terms(guard)
  return match(guard, '^counters %d+ +(%d+) ')
end

