-- Every script is the body of this function, so that close.lua sees its reply.
local function run_script(asks_sentinels) -- luacheck: ignore 212 (unused in the view)
-- The view: stores notes, plans and commands, or reads the group. It never changes the lease table
-- or the key's time to live, and no lease depends on what it stores.
--
-- ../view.rs concatenates this file, ../replica.lua, the lease table's layout.lua and codecs.lua, and
-- the other files of this folder. `Notes` in n-and-i-core is the reference implementation.
-- luacheck: ignore 211/STANDBY 211/MEMBER 211/LEAVING 211/split_trailer (only the lease script uses these)
local call, try = redis.call, redis.pcall
local format, match, sub = string.format, string.match, string.sub

-- The group's hash.
local key = KEYS[1]
local time = call('TIME')
local now = time[1] * 1000000 + time[2]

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

-- The encoding of the group's hash. Only this file and codecs.lua know the order or the width of a
-- stored value. `table` and the records are read by column, also by the workers of another release
-- during a rollout, so the widths must not change.
--
--   table      the header: all that a plain renewal needs to know about the group
--   more       the group's other counters
--   free       partitions without an owner
--   unknown    partitions that may still be leased from an earlier era
--   refused    workers that were recently refused for their terms
--   w<worker>  a worker's record
--   s<slot>    a worker's id and name. Slots count from 0 without gaps, so a sweep can page through them.
--   q<ticket>  the id of a worker in the standby queue
--   grants     the latest grants: a fencing token, and then the worker and the token of each later one
--   group      a constant that makes workers of any other protocol refuse the group
--
-- Only a group with notes, a plan or commands has the next fields. ../view/receipts.lua explains
-- receipts.
--
--   n<worker>  the text of a worker's note
--   p<worker>  the text of a worker's part of the plan
--   v<worker>  a worker's receipt: a ticket, its note's number, its part's stamp and its command
--   stamp      rises with each published note
--   plan       the plan's stamp and header
--   body       the plan's body
--   command    the stamp of the latest command
--
-- `split_` and `join_` functions keep values as text, which is cheaper than converting them. A number
-- with leading zeros needs `tonumber`, because arithmetic in gopher-lua reads it as octal.

local STANDBY, MEMBER, LEAVING = 'w', 'm', 'l'
-- The id of a server that cannot detect data loss.
local NO_SERVER_ID = '-'
-- The format of answer numbers and times.
local PADDED = '%016.0f'

-- Returns the interval in microseconds. The stored terms have the interval in milliseconds, the
-- partition count and the protocol version, as in '0000005000 00256 2'.
local function interval_of(terms)
  return tonumber(sub(terms, 1, 10)) * 1000
end

-- Returns the header's values as text. `new_table` in era.lua describes most of them.
-- `stable_generation` is the membership generation while the group has nothing to rebalance, and a
-- placeholder otherwise.
local function split_header(header)
  return
    sub(header, 1, 18), -- terms
    sub(header, 20, 52), -- era
    sub(header, 54, 62), -- stable_generation
    sub(header, 64, 79), -- oldest_answer
    sub(header, 81, 85), -- members
    sub(header, 87, 102), -- watermark
    sub(header, 104, 119), -- answers
    sub(header, 121, 136), -- last_request
    sub(header, 137) -- trailer
end

local function join_header(terms, era, stable_generation, oldest_answer, members, watermark, answers, last_request, trailer)
  return terms .. ' ' .. era .. ' ' .. stable_generation .. ' ' .. oldest_answer .. ' ' .. members .. ' ' .. watermark
    .. ' ' .. answers .. ' ' .. last_request .. trailer
end

-- The header's trailer summarizes the refused workers. Returns when the trailer is outdated, and
-- the part that replies carry.
local function split_trailer(trailer)
  if trailer == '' then
    return math.huge, ''
  end
  local deadline, summary = match(trailer, '^ (%d+)(.*)')
  return deadline + 0, summary
end

-- Returns the number of the latest answer to a worker, from the text of its record.
local function answer_of(line)
  return sub(line, 37, 52)
end

-- Returns the values of a worker's record that a plain renewal needs, and the unparsed rest.
local function split_record(line)
  return
    sub(line, 1, 9), -- stable_generation
    sub(line, 11, 19), -- revision
    sub(line, 21, 35), -- number
    answer_of(line),
    sub(line, 54) -- rest
end

-- Matches the `rest` of a member's record, and captures the generation of its target.
local MEMBER_GENERATION = '^m %d+ %d+ %d+ (%d+)' -- luacheck: ignore 211 (unused in the view script)

-- Matches `more` if the server detects data loss and no sweep runs. Captures the generation and the
-- vacancies.
local QUIET_MORE = '^%x+ %d+ %d+ %-1 %d+ (%d+) %d+ %d+ %d+ %d+ %d+ (%S+)' -- luacheck: ignore 211 (unused in the view script)

-- Matches the id of the era's server in `more`.
local MORE_SERVER = '^%S+'

-- Matches `more`, and captures the greatest fencing token.
local MORE_TOKEN = '^%S+ (%d+)' -- luacheck: ignore 211 (unused in the view script)

local function join_record(stable_generation, revision, number, answer, rest)
  return stable_generation .. ' ' .. revision .. ' ' .. number .. ' ' .. answer .. ' ' .. rest
end

-- Returns the stamp that a field starts with, or '0' if the field is missing or damaged. Lua counts
-- exactly up to 2^53.
local function stamp_of(text)
  local digits = text and match(text, '^[1-9]%d*')
  return digits and digits + 0 < 2 ^ 53 and digits or '0'
end

-- Returns the plan's stamp and header in valid syntax, even if the field is damaged.
local function sanitize_plan(plan)
  return stamp_of(plan) .. ' ' .. (match(plan, ' ([ -~]*)') or '')
end

-- Returns the end of a reply: the receipt without its ticket, and the plan's stamp and header. No
-- lease depends on these, so a damaged field is replaced by a default and does not fail the
-- renewal.
local function join_advice(receipt, plan)
  local numbers = receipt and match(receipt, '^%d+ (%d+/%d+/%-?%d+)$') or '0'
  return plan and numbers .. ' p ' .. sanitize_plan(plan) or numbers
end

-- Returns the view's version, which tells a worker whether its cached list of owners is outdated.
-- It is not stored, but is a digest of the table. A grant raises the token, and a release, an
-- eviction or a claim changes the unowned partitions.
local function join_version(era, generation, token, stamp, free, unknown)
  local version = era .. '/' .. generation .. '/' .. token .. '/' .. stamp_of(stamp)
  if free == '' and unknown == '' then
    return version
  end
  return format('%s/%d/%d/%s', version, #free, #unknown, redis.sha1hex(sub(free, 1, 4096) .. sub(unknown, 1, 4096)))
end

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

-- The encoding of the fields that only this script writes. ../partitions/layout.lua lists them. A
-- damaged value counts as missing, so that the next write replaces it.

-- The first word of a receipt. It has no meaning, but readers expect a number there.
local TICKET = '000000000000000'

-- Parses a worker's receipt: the versions of its note, of its part of the plan and of its command.
-- '0' stands for none.
local function decode_receipt(text)
  local note, part, command = match(text or '', '^%d+ (%d+)/(%d+)/(%-?%d+)$')
  -- Note numbers are compared as text, which works only at their full width.
  note = note and #note == 15 and note
  return { is_new = not part, note = note or '0', part = part or '0', command = command or '0' }
end

local function encode_receipt(receipt)
  return format('%s %s/%s/%s', TICKET, receipt.note, receipt.part, receipt.command)
end

-- Returns a stored text, or '' if it is missing or contains a newline or a tab. Those separate the
-- workers and the texts in a reply.
local function sanitize_text(text)
  return text and not (string.find(text, '\n', 1, true) or string.find(text, '\t', 1, true)) and text or ''
end

-- A worker's *receipt* holds the versions of its note, of its part of the plan and of its command.
-- The lease script sends it along with each renewal, and deletes it together with the worker's
-- record, note and part.

-- Returns a worker's receipt, or false if the worker is not in the table.
local function find_receipt(worker)
  local record, receipt = unpack(call('HMGET', key, 'w' .. worker, 'v' .. worker))
  return record and decode_receipt(receipt)
end

-- Stores a receipt, and the field whose change it records.
local function save_receipt(worker, receipt, field, value)
  -- The lease script deletes a departing worker's receipt only if the field `stamp` exists. So
  -- create that field, even if no note has been published.
  if receipt.is_new and not call('HGET', key, 'stamp') then
    call('HSET', key, 'stamp', '0')
  end
  call('HSET', key, 'v' .. worker, encode_receipt(receipt), field, value)
end

-- Writing notes, plans and commands. Each function returns the reply.

-- Returns the stamp of the next write. It follows the clock, so that a rollback does not repeat a
-- value.
local function next_stamp(previous)
  return format('%.0f', math.max(previous + 1, now))
end

-- Stores a note, unless its worker is not in the table or has one with the same or a greater
-- number. So a delayed duplicate is harmless. Numbers are zero-padded, so they compare as text.
-- `changes_version` also outdates the views that workers have cached.
local function publish(worker, number, text, changes_version)
  local receipt = find_receipt(worker)
  if receipt and number > receipt.note then
    receipt.note = number
    save_receipt(worker, receipt, 'n' .. worker, text)
    if changes_version then
      call('HSET', key, 'stamp', next_stamp(stamp_of(call('HGET', key, 'stamp'))))
    end
  end
  return 'published ' .. (receipt and receipt.note or '0')
end

-- Stores a plan, unless another has been stored since the proposer read the stamp `expected`. The
-- arguments from `first_part` on are pairs of a worker and its part.
local function propose(expected, header, body, first_part)
  local current = stamp_of(call('HGET', key, 'plan'))
  if current ~= expected then
    return 'conflict ' .. current
  end
  local stamp = next_stamp(current)
  call('HSET', key, 'plan', stamp .. ' ' .. header)
  if body then
    call('HSET', key, 'body', body)
  end
  for at = first_part, #ARGV, 2 do
    local worker = ARGV[at]
    local receipt = find_receipt(worker)
    if receipt then
      receipt.part = stamp
      save_receipt(worker, receipt, 'p' .. worker, ARGV[at + 1])
    end
  end
  return 'accepted ' .. stamp
end

-- Stores a command, unless the worker is gone, or the table was replaced or another command stored
-- since the sender read the view. So of two operators who have read the same view, only one
-- succeeds.
local function command(is_same_era, expected, worker, drain)
  local current, receipt = stamp_of(call('HGET', key, 'command')), find_receipt(worker)
  if not (is_same_era and current == expected and receipt) then
    return 'conflict ' .. current
  end
  local stamp = next_stamp(current)
  -- The sign tells a drain from a resume.
  receipt.command = drain and stamp or '-' .. stamp
  save_receipt(worker, receipt, 'command', stamp)
  return 'accepted ' .. stamp
end

-- Reading the view: the group's workers, their partitions and their notes. A large group is read in
-- pages, so that renewals can run in between. pages.rs parses these replies. Values are separated
-- by single spaces, and may be empty. A tab precedes each text.

-- A page ends at either limit. They bound how long the script blocks the server, and the reply
-- blocks the connection.
local PAGE_WORKERS, PAGE_BYTES = 100, 65536

local function read_version(state)
  local stamp, free, unknown = unpack(call('HMGET', key, 'stamp', 'free', 'unknown'))
  return layout.encode_version(state, stamp, free, unknown), free, unknown
end

-- Returns a worker's part of the plan, with its stamp. A worker without a record has none, even if
-- its other fields are still there.
local function read_part(worker)
  local record, receipt, part = unpack(call('HMGET', key, 'w' .. worker, 'v' .. worker, 'p' .. worker))
  return 'part ' .. decode_receipt(record and receipt).part .. ' ' .. sanitize_text(record and part)
end

-- Returns the line about the whole group, which only the first page has. The plan's body grows with
-- the group, so it is optional.
local function describe_group(state, with_body)
  local version, free, unknown = read_version(state)
  local words = { version, layout.without_version(state.terms),
    format('%.0f %.0f %.0f %d', now, state.last_request, state.answers, #state.vacancies),
    state.server == NO_SERVER_ID and '0' or '1', free, unknown }
  local refused, command_stamp, plan = unpack(call('HMGET', key, 'refused', 'command', 'plan'))
  local body = with_body and call('HMGET', key, 'body')[1]
  for _, entry in ipairs(layout.decode_refused(refused or '')) do
    if now < entry.deadline then
      words[#words + 1] = entry.terms
    end
  end
  return table.concat({ table.concat(words, ' '), stamp_of(command_stamp), sanitize_plan(plan or ''),
    sanitize_text(body) }, '\t')
end

-- Returns the line about the worker whose id and name are in the text `slot`.
local function describe_worker(state, slot)
  local id = layout.worker_in_slot(slot)
  local line, receipt, note, part = unpack(call('HMGET', key, 'w' .. id, 'v' .. id, 'n' .. id, 'p' .. id))
  local record, partitions = layout.decode_record(id, line)
  -- A target from before the latest change of the group's size is outdated.
  local target = record.generation == state.generation and format('%.0f', record.target) or '-'
  return table.concat({ id, record.phase, format('%.0f %.0f %.0f', record.answer, record.last_request, record.token),
    target, partitions, layout.name_in_slot(slot), join_advice(receipt) }, ' ')
    .. '\t' .. sanitize_text(note) .. '\t' .. sanitize_text(part)
end

-- Returns the page below a slot, or the first page. Slots number the workers without gaps: when a
-- worker is removed, the one in the last slot moves to its slot. Pages therefore run from the last
-- slot down, so that a worker that moves between two pages may be listed twice, but is never
-- missed.
local function read_page(state, below)
  -- The first line is filled in last, when the number of unread slots is known.
  local lines = { '', not below and describe_group(state, true) or nil }
  local remaining, bytes, fields = math.min(below or state.slots, state.slots), 0, {}
  for at = 1, math.min(PAGE_WORKERS, remaining) do
    fields[at] = format('s%.0f', remaining - at)
  end
  for _, slot in ipairs(remaining > 0 and call('HMGET', key, unpack(fields)) or {}) do
    local line = describe_worker(state, slot)
    lines[#lines + 1], remaining, bytes = line, remaining - 1, bytes + #line
    if bytes >= PAGE_BYTES then
      break
    end
  end
  lines[1] = format('page %s %.0f', state.era, remaining)
  return table.concat(lines, '\n')
end

-- Returns one page with the workers that have had a grant since the fencing token `since`, and
-- those in the arguments from `first_named` on. Returns nil if the log of grants does not reach
-- back that far, or the workers do not fit on a page.
local function read_changes(state, since, first_named)
  local ids = layout.granted_since(call('HMGET', key, 'grants')[1], since, state.token)
  if not ids then
    return nil
  end
  local is_named = {}
  for at = first_named, #ARGV do
    ids[#ids + 1] = ARGV[at]
    is_named[ARGV[at]] = true
  end
  local lines, is_listed, listed, bytes = { '', describe_group(state, false) }, {}, 0, 0
  for _, id in ipairs(ids) do
    local text = not is_listed[id] and call('HMGET', key, 'w' .. id)[1]
    local record = text and layout.decode_record(id, text)
    -- The log also names a worker that was evicted after its grant. If that worker has joined again,
    -- its new record has had no grant.
    if record and (record.token > since or is_named[id]) then
      if listed == PAGE_WORKERS or bytes >= PAGE_BYTES then
        return nil
      end
      local slot = call('HMGET', key, format('s%.0f', record.slot))[1]
      local line = describe_worker(state, slot)
      lines[#lines + 1], is_listed[id], listed, bytes = line, true, listed + 1, bytes + #line
    end
  end
  lines[1] = format('changes page %s %.0f', state.era, state.slots - listed)
  return table.concat(lines, '\n')
end

-- Checks that the group has a lease table, names the arguments of the request, and serves it.
-- ../view.rs writes the arguments.
local verb = ARGV[1]

local stored = try('HMGET', key, 'table', 'more')
local header, more = stored[1], stored[2]
if stored.err then
  -- A group that shares by pairs keeps a string under this key.
  return string.find(stored.err, 'WRONGTYPE') and 'pairs' or stored
elseif not header then
  return 'none'
elseif not (more and layout.is_known(header)) then
  return redis.error_reply('BADGUARD ' .. key .. ' holds a lease table of an unknown format')
end

-- A write to a replica would be lost. Reads pass, because a gateway may stay on a replica. A server
-- without a replication id may lack INFO, so it is not asked. No lease depends on the view, so a
-- user whose ACL denies INFO may write too.
local is_write = verb == 'publish' or verb == 'report' or verb == 'propose' or verb == 'command'
if is_write and match(more, MORE_SERVER) ~= NO_SERVER_ID then
  local info = try('INFO', 'replication')
  local replica_error = not info.err and refuse_possible_replica(info)
  if replica_error then
    return replica_error
  end
end

if verb == 'publish' or verb == 'report' then
  local worker = ARGV[2]
  local note_number = ARGV[3]
  local note = ARGV[4]
  local changes_version = verb == 'publish'
  return publish(worker, note_number, note, changes_version)
elseif verb == 'propose' then
  local expected_stamp = ARGV[2]
  local plan_header = ARGV[3]
  local has_body = ARGV[4] == 'true'
  local body = has_body and ARGV[5]
  local FIRST_PART_ARGUMENT = 6
  return propose(expected_stamp, plan_header, body, FIRST_PART_ARGUMENT)
elseif verb == 'part' then
  local worker = ARGV[2]
  return read_part(worker)
end

-- Only the remaining requests pay for decoding the table.
local state = layout.decode_table(header, more)
if verb == 'version' then
  return 'version ' .. read_version(state)
elseif verb == 'changes' then
  local era = ARGV[2]
  local since_token = ARGV[3]
  local FIRST_WORKER_ARGUMENT = 4
  local changes = era == state.era and read_changes(state, since_token + 0, FIRST_WORKER_ARGUMENT)
  if changes then
    return changes
  end
  -- The changes cannot be listed. This reply makes the reader ask for the whole view.
  return 'version ' .. read_version(state)
elseif verb == 'command' then
  local era = ARGV[2]
  local expected_stamp = ARGV[3]
  local worker = ARGV[4]
  local drain = ARGV[5] == 'true'
  return command(era == state.era, expected_stamp, worker, drain)
else -- 'read'
  -- The request for the first page has no argument.
  local below_slot = ARGV[2] and ARGV[2] + 0
  return read_page(state, below_slot)
end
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
