-- Every script is the body of this function, so that close.lua sees its reply.
local function run_script(asks_sentinels) -- luacheck: ignore 212 (unused in the view)
-- The lease table: serves one request from a worker whose group shares by partitions. The table
-- records which worker owns each partition, and must never give one to two workers. The *caller* is
-- the worker whose request is being applied. docs/reference/glossary.md defines the other words.
--
-- The files of this folder are concatenated into one script, in the order that ../partitions.rs
-- lists. Each uses only the files before it. Start reading at main.lua. expiry.lua explains what
-- happens when a worker crashes.
--
-- This file names the inputs. Times are in microseconds of the server's clock.
local call, try = redis.call, redis.pcall
local format, match, sub = string.format, string.match, string.sub

-- The group's hash.
local key = KEYS[1]
local time = call('TIME')
local now = time[1] * 1000000 + time[2]

local request = {
  -- The group's parameters, as this worker is configured.
  terms = ARGV[1],
  worker = ARGV[2],
  -- A sequence number. It is zero-padded, so it compares as text.
  number = ARGV[3],
  -- The table's era and the revision of the worker's assignment, as the worker last saw them. The
  -- fast path compares the revision as text, which is cheaper than converting it.
  era = ARGV[4],
  padded_revision = ARGV[5],
  -- The expiry watermark, zero-padded. The table numbers its answers, and the worker has waited
  -- long enough to know that all leases from answers up to this one have expired.
  watermark = ARGV[6],
  -- 'stands by', 'stays', 'claims' or 'leaves'. 'keeps' is short for 'stays' from a worker that
  -- owns all partitions that the load balancer's plan gives it.
  intent = ARGV[7],
  -- A plain renewal omits the remaining arguments.
  is_plain = not ARGV[8],
}

-- Reads what only the slow path needs.
local function read_remaining_arguments()
  request.revision = tonumber(request.padded_revision)
  -- The latest answer that renewed the worker's lease, and the greatest fencing token that the
  -- worker knows.
  request.latest_answer = (ARGV[8] or '0') + 0
  request.token = (ARGV[9] or '0') + 0
  -- The partitions that the worker has drained, and those that it was previously assigned.
  request.released = ARGV[10] or ''
  request.previous = ARGV[11] or ''
  -- A worker that is refused, because the group runs on other terms, gets a fingerprint of the
  -- group's state. It sends that back once it has seen it unchanged for a whole lease.
  request.idle_fingerprint = ARGV[12] or ''
  request.worker_name = ARGV[13] or '-'
  -- The partitions of the worker's plan that it lacks. Without a plan, the worker shares by count.
  request.planned = ARGV[14] ~= '-' and ARGV[14]
  if request.intent == 'keeps' then
    request.intent, request.planned = 'stays', ''
  end
  -- Whether a leaving worker keeps running.
  request.is_drained = ARGV[15] == '1'
  -- From a standby: an answer since which every healthy worker has renewed. Otherwise 0.
  request.overdue = (ARGV[16] or '0') + 0
  -- The number of the request that got `latest_answer`, or 0 if that is unknown.
  request.latest_request = (ARGV[17] or '0') + 0
end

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

-- The fast path. Nearly every request is a plain renewal in a stable group, which writes only the
-- header and the caller's record. Its cost does not depend on the group's size.
--
-- The header and each record carry the generation while they are stable, so one comparison shows
-- that the caller has nothing to gain or to give up.

-- The key's time to live, in intervals.
local TTL_INTERVALS, EMPTY_TTL_INTERVALS = 7, 4

-- Whether a deadline is ahead. Deadlines are set half an interval ahead. A more distant one was set
-- before the clock stepped back, and counts as passed, or it would last as long as the step.
local function is_pending(time_left, interval)
  return time_left > 0 and time_left <= interval / 2
end

local caller_field = 'w' .. request.worker
local first_read = try('HMGET', key, 'table', caller_field, 'more', 'stamp', 'v' .. request.worker, 'plan')
local stored_header, stored_caller, stored_more, stored_stamp, stored_receipt, stored_plan = unpack(first_read)

-- A table that has no replication id to compare needs INFO only for a new era.
local stored_server = stored_more and match(stored_more, MORE_SERVER)
local info = stored_server ~= NO_SERVER_ID and try('INFO', 'replication')

-- A replica must refuse even a request that gets no lease: the number of its answer would become a
-- watermark, although the primary uses that number later. If the ACL denies INFO, only grants stop:
-- see `has_server_changed`.
local replica_error = info and not info.err and refuse_unless_sole_primary(info)
if replica_error then
  return replica_error
end

-- Returns the replication id, which changes in a restart or a failover. Returns `NO_SERVER_ID` if
-- the server has none, and an error reply if the ACL forbids INFO.
local function server_id()
  info = info or try('INFO', 'replication')
  if info.err then
    return refuse_possible_replica(info) or NO_SERVER_ID
  end
  local id = match(info, 'master_replid:(%x+)')
  return id and string.find(id, '[^0]') and id or NO_SERVER_ID
end

-- Whether another server than `era_server` now answers, as after a restart or a failover. False if
-- the ACL forbids the check, which must not stop work that needs no new grant.
local function has_server_changed(era_server)
  if era_server == NO_SERVER_ID then
    return false
  end
  local server = server_id()
  return server ~= era_server and type(server) == 'string'
end

-- Renews the lease and replies, unless any step of main.lua has more to do. This is no function,
-- because Lua would allocate a cell for each variable that the function captures.
if request.is_plain and (request.intent == 'stays' or request.intent == 'keeps') and stored_header and stored_caller then
  local terms, era, stable_generation, oldest_answer, members, watermark, answers, last_request, trailer =
    split_header(stored_header)
  local caller_generation, revision, number, _, rest = split_record(stored_caller)
  local interval, idle = interval_of(terms), now - last_request
  local trailer_deadline, refused_summary = split_trailer(trailer)
  -- Only workers on the table's terms learn its era, so the terms need no check.
  local is_current = request.era == era and request.padded_revision == revision and request.number > number
  -- Free partitions and vacancies, which are the shares of members that have left, make the table
  -- unstable, and a rolling update always has some. But they do not concern a member that owns all
  -- that the load balancer's plan gives it ('keeps'). It stays on the fast path, unless a sweep for
  -- expired leases is due or running, a vacancy has timed out, or the table recovers from data
  -- loss.
  local generation, free = stable_generation, ''
  if request.intent == 'keeps' and not tonumber(generation) and watermark < oldest_answer then
    local current, vacancies = match(stored_more, QUIET_MORE)
    for deadline in string.gmatch(vacancies or '', '(%d+):%d+:%d+') do
      -- Without `or false`, gopher-lua would leave the variable unchanged.
      current = is_pending(deadline - now, interval) and current or false
    end
    local unowned = current and call('HMGET', key, 'free', 'unknown')
    if unowned and unowned[2] == '' then
      generation, free = format('%09.0f', current + 0), unowned[1]
    end
  end
  -- A member with a plan need not meet its target, which only has to be of the current generation.
  -- Its record is not marked as stable for that: if it shares by count again, it must take the slow
  -- path to be rebalanced.
  local is_settled = caller_generation == stable_generation
    or request.intent == 'keeps' and (match(rest, MEMBER_GENERATION) or 0) + 0 == tonumber(generation)
  local is_stable = is_settled and now < trailer_deadline
  -- Some lease may have expired once the watermark reaches the oldest answer in any record. And
  -- a whole interval without a renewal suggests an outage, after which evictions must pause.
  local needs_sweep, needs_grace_period = request.watermark >= oldest_answer, idle < 0 or idle > interval

  local is_routine = is_current and is_stable and not (needs_sweep or needs_grace_period)
  if is_routine and not has_server_changed(stored_server) then
    -- The key lives for several intervals, so extending it once per interval is enough. That saves
    -- the other renewals a command.
    local is_first_of_interval = now % interval < idle
    if is_first_of_interval then
      call('PEXPIRE', key, format('%.0f', TTL_INTERVALS * interval / 1000))
    end
    local answer = format(PADDED, tonumber(answers) + 1)
    -- Formatting a number is slow, and the time rarely needs padding. Dragonfly's TIME returns numbers.
    local at = time[1] .. time[2]
    at = #at == 16 and at or format(PADDED, now)
    watermark = request.watermark > watermark and request.watermark or watermark
    call('HSET', key,
      'table', join_header(terms, era, stable_generation, oldest_answer, members, watermark, answer, at, trailer),
      caller_field, join_record(caller_generation, revision, request.number, answer, rest))
    return 'same ' .. answer .. ' ' .. revision .. ' ' .. members .. refused_summary .. ' v '
      .. join_version(era, generation, match(stored_more, MORE_TOKEN), stored_stamp, free, '') .. ' '
      .. join_advice(stored_receipt, stored_plan)
  end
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

-- Loads and saves the table. The steps change it in memory only, so a request can still discard its
-- changes.

-- The table, and its parts as they were loaded. `loaded` is nil once a new table replaces the
-- stored one.
local state, loaded
local key_exists = true
-- Pending writes, by field name and by worker. `false` deletes.
local changed_fields, changed_records = {}, {}
local cached_records = {}

local function is_error(result)
  return type(result) == 'table'
end

local function slot_field(slot)
  return format('s%.0f', slot)
end

local function queue_field(ticket)
  return format('q%.0f', ticket)
end

local function load_table()
  local free, unknown, refused = unpack(call('HMGET', key, 'free', 'unknown', 'refused'))
  state = layout.decode_table(stored_header, stored_more)
  state.free, state.unknown, state.refused = lazy_set(free), lazy_set(unknown), layout.decode_refused(refused or '')
  loaded = { free = state.free, unknown = state.unknown, refused = refused, texts = { free = free, unknown = unknown } }
end

-- Returns the text that the set 'free' or 'unknown' will have once it is saved. An unchanged set is
-- not written again, so that is the text as it was loaded, even if parsing has sorted it since. The
-- view's version hashes this text, and must match what a reader of the hash computes.
local function saved_text(name)
  return loaded and state[name] == loaded[name] and loaded.texts[name] or set_text(state[name])
end

local function read_field(name)
  return changed_fields[name] or call('HGET', key, name)
end

-- Returns a worker's record, or false. To save a change, put the record in `changed_records`.
local function find_record(id)
  if changed_records[id] ~= nil then
    return changed_records[id]
  elseif cached_records[id] == nil then
    -- renewal.lua has already read the caller's record.
    local line = id == request.worker and stored_caller or id ~= request.worker and call('HGET', key, 'w' .. id)
    cached_records[id] = false
    -- Without `loaded`, a new table has replaced the stored one, whose records no longer count.
    if loaded and line then
      local record, partitions = layout.decode_record(id, line)
      record.assigned, cached_records[id] = lazy_set(partitions), record
    end
  end
  return cached_records[id]
end

-- Returns the workers in a range of slots, and the latest answer to each. Takes two commands.
local function read_latest_answers(first_slot, last_slot)
  local slot_fields, record_fields, ids, answers = {}, {}, {}, {}
  if last_slot < first_slot then
    return ids, answers
  end
  for slot = first_slot, last_slot do
    slot_fields[#slot_fields + 1] = slot_field(slot)
  end
  local slots = call('HMGET', key, unpack(slot_fields))
  for at, name in ipairs(slot_fields) do
    ids[at] = layout.worker_in_slot(changed_fields[name] or slots[at])
    record_fields[at] = 'w' .. ids[at]
  end
  local lines = call('HMGET', key, unpack(record_fields))
  for at, id in ipairs(ids) do
    answers[at] = changed_records[id] and changed_records[id].answer or tonumber(answer_of(lines[at]))
  end
  return ids, answers
end

-- Turns the changed records into pending writes. A record is marked as stable if its member owns
-- exactly its target for the current membership generation. A worker takes the fast path while both
-- its record and the table are stable in the same generation.
local function stage_records()
  for id, record in pairs(changed_records) do
    if record then
      local is_stable = record.phase == MEMBER and record.generation == state.generation
        and count(record.assigned) == record.target
      changed_fields['w' .. id] = layout.encode_record(record, set_text(record.assigned), is_stable)
    elseif loaded then
      changed_fields['w' .. id] = false
      -- Delete the worker's receipt, note and part of the plan with it. Only a group with a `stamp`
      -- field has any.
      if stored_stamp then
        changed_fields['v' .. id], changed_fields['n' .. id], changed_fields['p' .. id] = false, false, false
      end
    end
  end
end

-- Turns the table into pending writes. It is marked as stable, which opens the fast path, only if
-- no partition is unowned, no vacancy is open and no sweep is due or running. A server that cannot
-- detect data loss is never stable, because the fast path lacks the checks that make up for that.
local function stage_table()
  local is_stable = is_empty(state.free) and is_empty(state.unknown) and #state.vacancies == 0
    and state.sweep_remaining < 0 and state.watermark < state.oldest_answer and state.server ~= NO_SERVER_ID
  state.stable_generation = is_stable and state.generation
  changed_fields.table, changed_fields.more = layout.encode_header(state), layout.encode_more(state)
  local before = loaded or {}
  changed_fields.free = state.free ~= before.free and set_text(state.free) or nil
  changed_fields.unknown = state.unknown ~= before.unknown and set_text(state.unknown) or nil
  if #state.refused > 0 or before.refused then
    changed_fields.refused = #state.refused > 0 and layout.encode_refused(state.refused)
  end
  if not loaded then
    changed_fields.group = layout.encode_group(state.terms)
  end
end

-- Returns a header with which the table has expired, so that the next request starts a new era.
local function expired_header()
  state.last_request = 0
  return layout.encode_header(state)
end

-- Writes in batches, because `unpack` is limited by Lua's stack. Each `call` must spell out its
-- command: `n-and-i inspect` reads the failing source line to name a missing permission.
--
-- The server keeps the writes of a script that fails. If HDEL does, a departed worker's record still
-- lists partitions that are now free. So a change that stops midway must leave the table expired.
local function write_fields()
  local writes, deletes = { 'table', changed_fields.table }, {}
  for name, value in pairs(changed_fields) do
    if not value then
      deletes[#deletes + 1] = name
    elseif name ~= 'table' then
      writes[#writes + 1] = name
      writes[#writes + 1] = value
    end
  end
  -- Redis lets a script write after a failed command. Kvrocks, which has no id, stores each command
  -- by itself, so a full disk or a crash can cut off all the rest. On such a server the first command
  -- expires the table, and an extra one at the end restores it.
  local may_be_cut_off = state.server == NO_SERVER_ID and (#deletes > 0 or #writes > 1000)
  if may_be_cut_off then
    writes[2] = expired_header()
  end
  for at = 1, #writes, 1000 do
    call('HSET', key, unpack(writes, at, min(at + 999, #writes)))
  end
  for at = 1, #deletes, 1000 do
    local last = min(at + 999, #deletes)
    if is_error(try('HDEL', key, unpack(deletes, at, last))) then
      call('HSET', key, 'table', expired_header())
      -- The repeat raises the error, with this line's number.
      call('HDEL', key, unpack(deletes, at, last))
    end
  end
  if may_be_cut_off then
    call('HSET', key, 'table', changed_fields.table)
  end
end

-- Writes all changes. Returns an error reply, or nil on success.
local function save_table()
  stage_records()
  stage_table()
  -- A new table replaces the whole key. UNLINK frees a large hash in the background. If the ACL
  -- forbids it, a time to live of 0 deletes the key too. Skip this if there is no key: Redis checks
  -- `maxmemory` only up to a script's first write, so a full server would let the HSET pass after
  -- an UNLINK.
  if not loaded and key_exists and is_error(try('UNLINK', key)) then
    call('PEXPIRE', key, '0')
  end
  write_fields()
  local intervals = state.slots > 0 and TTL_INTERVALS or EMPTY_TTL_INTERVALS
  local result = try('PEXPIRE', key, format('%.0f', intervals * state.interval / 1000))
  if is_error(result) then
    -- Do not leave a new key behind that would never expire.
    for name in pairs(key_exists and {} or changed_fields) do
      call('HDEL', key, name)
    end
    return result
  end
end

-- Writes only the refused workers and the token. A refused worker waits for the group to go idle,
-- so its own requests must neither extend the key's time to live nor count as an answer, which
-- would change the fingerprint that it watches.
local function save_refusal()
  call('HSET', key, 'refused', layout.encode_refused(state.refused), 'table', layout.encode_header(state),
    'more', layout.replace_token(stored_more, state.token))
end

-- Eras and terms: how the table stays safe when it does not know all leases.
--
-- A new era starts when the table is missing, has expired, has lost writes, or changes its terms.
-- Workers may still hold leases that the new table knows nothing of. So its partitions start as
-- `unknown`: their holders can claim them, but nobody is granted one until a whole lease has passed.
--
-- A worker with other terms would time leases wrongly, or map tasks to other partitions. So it is
-- refused until no lease on the old terms can be live.

-- How many refused workers the table lists, so that they cannot make it grow without bound.
local MAX_REFUSED = 50

-- Returns an empty table in which any partition may still be leased from an earlier era.
local function new_table(terms, server, token)
  local partition_count = layout.partition_count(terms)
  return {
    terms = terms, interval = interval_of(terms), partition_count = partition_count,
    era = layout.encode_era(request.worker, now), server = server,
    -- The number of the latest answer, and the greatest fencing token.
    answers = 0, token = token,
    -- Leases from answers up to the watermark have expired. No worker's latest answer is before
    -- `oldest_answer`.
    watermark = 0, oldest_answer = 0,
    last_request = now, grace_until = 0,
    -- The slots that the current sweep has yet to check, or -1 between sweeps, and the oldest
    -- answer that it has found.
    sweep_remaining = -1, sweep_oldest = 0,
    -- `slots` counts records. `members` counts members and vacancies, and the generation rises when
    -- it changes.
    slots = 0, members = 0, generation = 1, vacancies = {},
    -- How many members have a target in this generation, and how many of those targets include an
    -- extra partition.
    targets_assigned = 0, extras_assigned = 0,
    -- The first ticket in the standby queue, and the next one to issue.
    queue_head = 0, queue_tail = 0,
    free = {}, unknown = { 0, partition_count - 1 },
    refused = {},
  }
end

-- Replaces the table and discards pending changes. Pass `all_free` only if no lease can be live.
-- Returns an error reply, or nil on success.
local function start_era(terms, all_free)
  local server = server_id()
  if is_error(server) then
    return server
  end
  -- Keep the fencing token, which must not go back.
  state = new_table(terms, server, state and state.token or request.token)
  loaded, changed_fields, changed_records = nil, {}, {}
  if all_free then
    state.free, state.unknown = state.unknown, {}
  end
end

-- A server that cannot detect data loss numbers answers by its clock, so that a rollback never
-- repeats a number.
local function number_answer()
  state.answers = state.server == NO_SERVER_ID and max(state.answers + 1, now) or state.answers + 1
end

-- Returns the reply that tells a worker the current era, and whether the server detects data loss.
-- It renews no lease.
local function announce_era()
  return format('era %s %016.0f %s', state.era, state.answers, state.server == NO_SERVER_ID and '0' or '1')
end

-- Whether the table lacks the caller's latest renewal. A record that is recent enough does not rule
-- that out: after a rollback, a delayed or repeated request may have given it other partitions under
-- the same revision.
local function lacks_renewal(record)
  if record and request.latest_answer > record.answer then
    return true
  elseif request.latest_request == 0 then
    -- A custom registry may not pass that number on.
    return false
  elseif request.latest_answer <= state.watermark then
    -- The renewal has expired, so the caller may have been evicted since. Confirming it gives the
    -- caller no lease, and makes it ask for its assignment again.
    return false
  elseif not record then
    -- A departure deletes the record, and the caller retries if it misses the answer.
    return request.intent ~= 'leaves'
  end
  -- If the record is from a later request, the caller has missed that answer. That request named the
  -- same renewal, and has passed this check.
  return tonumber(record.number) <= request.latest_request and record.answer ~= request.latest_answer
end

-- Whether the caller knows of a write that the table lacks: an answer that the table has not given
-- yet, or a later revision than the caller's record has. If the server cannot detect data loss, a
-- renewal counts too.
local function is_rolled_back(record)
  return tonumber(request.watermark) >= state.answers or record and request.revision > record.revision
    or state.server == NO_SERVER_ID and lacks_renewal(record)
end

-- Whether the server has changed, or the ACL forbids the check. `start_era` then reports the error.
local function may_have_lost_writes()
  return state.server ~= NO_SERVER_ID and server_id() ~= state.server
end

-- Whether the table has been idle for six intervals, or for three if all workers have left. Until
-- then, workers that reconnect keep their partitions.
local function has_expired()
  return now - state.last_request > (state.slots > 0 and 6 or 3) * state.interval
end

-- Whether the table rules out any live lease, of this era or an earlier one.
local function is_vacant()
  return state.slots == 0 and is_empty(state.unknown)
end

-- Returns a value that changes with every answer to the group's own workers, so that a refused
-- worker can tell when the group has gone idle.
local function fingerprint()
  return format('%016x%016x', layout.era_start(state.era), state.answers)
end

-- Returns the refusal of a caller whose group runs on other terms or on another protocol.
local function occupied(terms, group_fingerprint, is_legacy)
  return format('other %s %s %s', is_legacy and '1' or '0', group_fingerprint, terms)
end

local function expire_refusals()
  for at = #state.refused, 1, -1 do
    if now >= state.refused[at].deadline then
      table.remove(state.refused, at)
    end
  end
end

-- Lists the caller as refused, so that the members can report the conflict.
local function refuse()
  local interval, terms = interval_of(request.terms), layout.without_version(request.terms)
  -- A lease lasts two intervals. Keep the entry for one lease on the caller's terms, which outlasts
  -- its backoff of at most one interval. Add one lease on the group's terms, in which every member
  -- renews and so sees the entry.
  local refused = { { id = request.worker, terms = terms, deadline = now + 2 * (interval + state.interval) } }
  for _, entry in ipairs(state.refused) do
    if entry.id ~= request.worker and #refused < MAX_REFUSED then
      refused[#refused + 1] = entry
    end
  end
  state.refused = refused
end

-- Switches to the caller's terms if no lease on the old terms can be live. Otherwise returns the
-- refusal.
local function change_terms()
  -- The caller has seen `idle_fingerprint` unchanged for a whole lease. If it still matches, nobody
  -- has renewed since.
  if request.idle_fingerprint ~= fingerprint() and not is_vacant() then
    refuse()
    save_refusal()
    return occupied(state.terms, fingerprint())
  elseif may_have_lost_writes() then
    -- The lost writes may have granted or renewed leases. Restart the wait in a new era on the old
    -- terms.
    local failure = start_era(state.terms)
    if failure then
      return failure
    end
    number_answer()
    return save_table() or occupied(state.terms, fingerprint())
  end
  return start_era(request.terms, true)
end

local function foreign_key()
  return redis.error_reply('BADGUARD ' .. key .. ' holds something else')
end

-- Takes the key over from a group of another protocol if the caller has seen it idle. Otherwise
-- returns the refusal.
--
-- `guard` is the text in which that protocol keeps the group's state. `terms` is nil if the text
-- belongs to no known protocol.
local function change_protocol(terms, guard, is_legacy)
  if not terms then
    return foreign_key()
  end
  -- The fingerprint covers the server's id, because a failover can restore a state that the caller
  -- saw earlier.
  local server = server_id()
  if is_error(server) then
    return server
  end
  local guard_fingerprint = sub(redis.sha1hex(server .. guard), 1, 32)
  if guard_fingerprint ~= request.idle_fingerprint then
    return occupied(terms, guard_fingerprint, is_legacy)
  end
  return start_era(request.terms, true)
end

-- Creates the table, unless the key holds something else. Then returns a refusal or an error reply.
local function create_table()
  if first_read.err then
    -- A group that shares by pairs keeps a string under this key, on which HMGET fails.
    local guard = string.find(first_read.err, 'WRONGTYPE') and try('GET', key)
    if not guard then
      return first_read
    end
    return change_protocol(not is_error(guard) and layout.pairs_terms(guard), guard, false)
  end
  -- A hash with this field, but without a table, belongs to a group of the legacy protocol, version 1,
  -- whose workers may hold leases.
  local guard = call('HGET', key, 'group')
  if guard then
    return change_protocol(layout.legacy_terms(guard), guard, true)
  elseif is_error(try('GET', key)) then
    return foreign_key()
  end
  key_exists = false
  return start_era(request.terms)
end

-- Makes `state` a table on the caller's terms. Returns a refusal or an error reply if that is
-- impossible.
local function open_table()
  if not stored_header then
    return create_table()
  end
  load_table()
  state.token = max(state.token, request.token)
  expire_refusals()
  if state.terms ~= request.terms then
    return change_terms()
  elseif has_expired() then
    -- An expired table frees nothing, because a clock step looks the same and leases may be live. A
    -- new era waits them out. That is enough only on the same terms: a worker with a shorter
    -- interval would not wait for long enough.
    return start_era(state.terms)
  end
end

-- Assignment. Every partition is in exactly one set: `free`, one worker's `assigned`, or `unknown`,
-- which means that a lease from before a data loss may still cover it. The table never takes a
-- partition from a live worker. Its reply revokes the surplus, and the worker releases that after
-- draining it.
--
-- A change of the group's size starts a new generation, and each member gets its new target with
-- its next request. So no request has to update all records. With load balancing, the plan replaces
-- the targets.

-- Groups with more partitions keep contiguous runs, because scattered sets would take too long to
-- parse.
local MAX_SPREAD_PARTITIONS = 4096

-- Sets how many partitions a member should own in this generation. The targets add up to the
-- partition count. The remainder goes to members that already own an extra partition, where
-- possible, so that few partitions move.
local function assign_target(member)
  if member.generation == state.generation then
    return
  end
  local base = floor(state.partition_count / state.members)
  state.targets_assigned = state.targets_assigned + 1
  -- Count the members that will still get a target after this one. A vacancy, the share of a member
  -- that has left, sends no request. So one from an earlier generation cannot be relied on to take
  -- an extra partition.
  local members_left = state.members - state.targets_assigned
  for _, vacancy in ipairs(state.vacancies) do
    members_left = members_left - (vacancy.generation ~= state.generation and 1 or 0)
  end
  local extras_left = state.partition_count % state.members - state.extras_assigned
  -- If more extras are left than members to come, skipping this member would leave a partition in
  -- nobody's target.
  local extra = extras_left > 0 and (count(member.assigned) > base or extras_left > members_left) and 1 or 0
  state.extras_assigned = state.extras_assigned + extra
  member.generation, member.target = state.generation, base + extra
end

-- After data loss, assigns the caller the partitions that it still leases, unless another worker
-- owns them.
local function claim(caller)
  if request.intent ~= 'claims' then
    return
  end
  local previous = parse(lazy_set(request.previous))
  local from_unknown, unknown = split(parse(state.unknown), previous)
  local from_free, free = split(parse(state.free), previous)
  -- Keep the same object for a set that has not changed, so that it is not written again.
  state.unknown = is_empty(from_unknown) and state.unknown or unknown
  state.free = is_empty(from_free) and state.free or free
  caller.assigned = union(parse(caller.assigned), union(from_unknown, from_free))
end

-- Frees the partitions that the caller has drained.
local function release(caller)
  local released, kept = split(parse(caller.assigned), parse(lazy_set(request.released)))
  if not is_empty(released) then
    caller.assigned, caller.revision = kept, caller.revision + 1
    state.free = union(parse(state.free), released)
  end
end

-- Returns up to `wanted` parsed candidates: evenly spaced ones, so that consecutive ids have
-- different owners, or the lowest if the group has very many partitions. The caller's lowest
-- partition sets its pattern apart from the others'.
local function pick(candidates, wanted, caller)
  if state.partition_count > MAX_SPREAD_PARTITIONS then
    return lowest(candidates, wanted)
  end
  return spread(candidates, wanted, parse(caller.assigned)[1] or 0)
end

-- Returns the free partitions of the caller's plan, or else enough for its target, preferring its
-- previous ones. Also returns the partitions that stay free.
local function pick_free(caller)
  local wanted = caller.target - count(caller.assigned)
  -- `planned` is '' if the caller lacks nothing of its plan, and false or nil if it has no plan.
  if request.planned == '' or not request.planned and wanted <= 0 then
    return {}, state.free
  elseif request.planned then
    return split(parse(state.free), parse(lazy_set(request.planned)))
  elseif request.previous == '' and state.partition_count > MAX_SPREAD_PARTITIONS then
    return take_lowest(set_text(state.free), wanted)
  elseif request.previous == '' then
    return split(state.free, pick(parse(state.free), wanted, caller))
  end
  local available = split(parse(state.free), parse(lazy_set(request.previous)))
  local preferred = pick(available, wanted, caller)
  local _, others = split(state.free, preferred)
  local picked = union(preferred, pick(others, wanted - count(preferred), caller))
  local _, rest = split(state.free, picked)
  return picked, rest
end

-- Grants the caller free partitions, with a new fencing token.
local function grant(caller)
  local granted, rest = pick_free(caller)
  if not is_empty(granted) then
    state.free = rest
    caller.assigned, caller.revision = union(caller.assigned, granted), caller.revision + 1
  end
  -- Revision 0 means that the caller holds nothing, for example because its lease expired before it
  -- was evicted. It starts its work anew, so it needs a new token even without a new grant. A claim
  -- continues an unbroken lease, and keeps its token.
  if not is_empty(granted) or request.revision == 0 and request.intent ~= 'claims' then
    -- Follow the clock, so that tokens rise even if the table is lost with all its workers.
    caller.token = max(floor(now / 1000), state.token + 1)
    changed_fields.grants = layout.append_grant(loaded and read_field('grants'), state.token, caller.id, caller.token)
    state.token = caller.token
  end
end

-- Membership: which workers share the partitions.
--
-- Whenever the number of members changes, every member's target changes too. A rolling deploy would
-- so move partitions twice for each replaced worker. To avoid that, a new worker starts as a
-- standby, and a departing member passes its target to one. If there is no standby, it leaves a
-- vacancy, which keeps the target for the next newcomer for half an interval.
--
-- A drained worker stays in the leaving phase until it joins again.

-- Replaces a standby's `last_request` while it has no entry in the queue. Its next request adds
-- one.
local NOT_QUEUED = 0
-- The greatest revision that a new record takes from its request's number. It leaves room to grow
-- within the nine stored digits.
local MAX_INITIAL_REVISION = 500000000

-- Changes the member count and starts a generation, in which every member gets a new target.
local function resize(change)
  state.members, state.generation = max(state.members + change, 0), state.generation + 1
  state.targets_assigned, state.extras_assigned = 0, 0
end

-- Returns a record for a caller that is new or was evicted.
local function admit()
  local slot = state.slots
  changed_fields[slot_field(slot)], state.slots = layout.encode_slot(request.worker, request.worker_name), slot + 1
  return {
    id = request.worker, slot = slot, phase = STANDBY, last_request = NOT_QUEUED,
    -- The version of the assignment. Exceed the caller's, so that the reply carries the assignment.
    -- An evicted worker may send 0, so also use its request number, which keeps rising. If a
    -- rollback then restores its earlier record, the worker is ahead of the table, which reveals
    -- the loss.
    revision = max(request.revision + 1, min(tonumber(request.number), MAX_INITIAL_REVISION)),
    -- The worker's partitions, and the fencing token of its latest grant.
    assigned = {}, token = request.token,
    -- How many partitions the worker should own, and the generation in which that holds.
    target = 0, generation = 0,
  }
end

-- Renews the caller's lease, which now counts from this answer.
local function record_request(caller)
  caller.number, caller.answer, caller.last_request = request.number, state.answers, now
  -- Later steps must find the record: an eviction may promote the caller or move it to another
  -- slot.
  changed_records[caller.id] = caller
end

-- Returns the record of the first worker in the standby queue, or false if that worker is gone.
local function peek_queue()
  return find_record(read_field(queue_field(state.queue_head)))
end

local function pop_queue()
  changed_fields[queue_field(state.queue_head)], state.queue_head = false, state.queue_head + 1
end

-- Queues the caller. Returns false if the table is recovering, or already has one standby per
-- member.
local function enqueue_standby()
  -- A worker that joins or leaves is not removed from the queue. Drop such entries from the front
  -- now, or they would count against the queue's limit.
  while state.queue_head < state.queue_tail do
    local head = peek_queue()
    if head and head.id ~= request.worker and head.phase == STANDBY then
      break
    end
    pop_queue()
  end
  local has_room = state.queue_tail - state.queue_head < state.members and is_empty(state.unknown)
  if has_room then
    changed_fields[queue_field(state.queue_tail)], state.queue_tail = request.worker, state.queue_tail + 1
  end
  return has_room
end

-- Makes the first responsive standby a member, with the target of `departed`. Returns false if
-- there is none.
local function promote_standby(departed)
  while state.queue_head < state.queue_tail do
    local successor = peek_queue()
    pop_queue()
    if successor and successor.phase == STANDBY then
      changed_records[successor.id] = successor
      if abs(now - successor.last_request) < state.interval / 4 then
        successor.phase, successor.generation, successor.target = MEMBER, departed.generation, departed.target
        return true
      end
      -- The standby has missed its polls and may have crashed. As a member, it would leave its
      -- share unowned until its eviction.
      successor.last_request = NOT_QUEUED
    end
  end
  return false
end

-- Makes the caller a member, in the oldest vacancy if there is one.
local function join(caller)
  caller.phase = MEMBER
  local vacancy = table.remove(state.vacancies, 1)
  if vacancy then
    caller.generation, caller.target = vacancy.generation, vacancy.target
  else
    resize(1)
  end
end

-- Passes the caller's target on. The caller keeps its partitions until it releases them.
local function leave(caller)
  assign_target(caller)
  caller.phase = LEAVING
  if promote_standby(caller) then
    return
  elseif request.is_drained then
    -- No successor is expected for a drained worker, so the others take its share at once.
    resize(-1)
  else
    local deadline = now + state.interval / 2
    table.insert(state.vacancies, { deadline = deadline, generation = caller.generation, target = caller.target })
  end
end

-- Whether some worker has not renewed since the answer that the caller, a standby, has named.
-- `oldest_answer` dates from the latest sweep over the records, so that worker may have renewed
-- since.
local function may_be_overdue()
  return request.overdue > 0 and state.oldest_answer <= request.overdue
end

-- Moves the caller to the phase that it asks for. A standby joins at once if it is needed or cannot
-- be queued.
local function apply_intent(caller, is_queued)
  -- A standby that has timed out asks to join. It keeps waiting while another worker seems to have
  -- crashed, because it may soon inherit that worker's target.
  local stands_by = request.intent == 'stands by' or request.intent == 'stays' and may_be_overdue()
  if caller.phase == STANDBY and stands_by then
    local is_needed = #state.vacancies > 0 or state.members == 0
    if is_needed or not (is_queued or enqueue_standby()) then
      join(caller)
    end
  elseif caller.phase == STANDBY and request.intent == 'leaves' then
    caller.phase = LEAVING
  elseif caller.phase == STANDBY or caller.phase == LEAVING and request.intent == 'stays' then
    join(caller)
  elseif caller.phase == MEMBER and request.intent == 'leaves' then
    leave(caller)
  end
end

-- Deletes a record. Slots, the numbers by which a sweep pages through the workers, must have no
-- gaps. So the worker in the last slot moves to the freed one.
local function remove_worker(record)
  changed_records[record.id], state.slots = false, state.slots - 1
  local last = slot_field(state.slots)
  if record.slot < state.slots then
    local line = read_field(last)
    changed_fields[slot_field(record.slot)] = line
    local moved = find_record(layout.worker_in_slot(line))
    moved.slot, changed_records[moved.id] = record.slot, moved
  end
  changed_fields[last] = false
end

-- Stores the caller's record, or removes a caller that shuts down and has released all of its
-- partitions.
local function save_caller(caller)
  if caller.phase == LEAVING and is_empty(caller.assigned) and not request.is_drained then
    remove_worker(caller)
  else
    changed_records[caller.id] = caller
  end
end

-- Expiry: how a crashed worker's partitions are freed.
--
-- The server's clock can step, so it never decides that a lease has expired. The surviving workers
-- do:
--
-- 1. The table numbers its answers, and each record holds the latest answer to its worker
--    (`record_request`). A crashed worker's number stops rising.
-- 2. A lease lasts two intervals from when the worker SENT its request. So when any worker RECEIVES
--    answer N, all leases from answers up to N have already begun. That worker waits out a lease,
--    plus a margin for drift, on its own monotonic clock. It then reports N as the expiry watermark
--    (`advance_watermark`).
-- 3. When the watermark reaches the oldest answer in any record, requests leave the fast path and
--    sweep the records (`evict_expired`). A worker whose latest answer is at or below the watermark
--    is evicted, and its partitions are free.
-- 4. A standby inherits the evicted member's target, or the group shrinks and the targets rise
--    (`evict`). Each member below its target gets free partitions with its next request, under a
--    greater fencing token (`grant`).
--
-- A worker that was only cut off has stopped by then, because its lease has also expired on its own
-- clock.

-- How many records one request checks. This bounds the time for which the script blocks the server.
local SWEEP_BATCH = 200

-- Adopts the caller's report of which leases have expired, if it goes further than the table's.
local function advance_watermark()
  state.watermark = max(state.watermark, tonumber(request.watermark))
end

-- Keeps the table from expiring while workers only probe. `last_request` stays a lease behind, so
-- readers still see a silent group, and the first renewal still starts a grace period.
local function keep_alive()
  state.last_request = max(state.last_request, now - 2 * state.interval)
end

-- Starts a grace period if no renewal has arrived for a whole interval, which suggests an outage.
-- Otherwise the first worker to reconnect would evict all the others, just before they reconnect
-- too. The grace period suspends evictions for half an interval.
local function update_grace_period()
  if abs(now - state.last_request) > state.interval then
    state.grace_until = now + state.interval / 2
  end
  state.last_request = now
end

-- Shrinks the group by the vacancies, the shares of members that have left, that no newcomer has
-- filled in time. A group without members keeps them, so that the first worker of a cold start
-- takes only one share.
local function expire_vacancies()
  local pending, is_deserted = {}, #state.vacancies == state.members
  for _, vacancy in ipairs(state.vacancies) do
    vacancy.deadline = is_deserted and now + state.interval / 2 or vacancy.deadline
    if is_pending(vacancy.deadline - now, state.interval) then
      pending[#pending + 1] = vacancy
    else
      resize(-1)
    end
  end
  state.vacancies = pending
end

-- Removes a worker whose lease has expired. Returns its partitions.
local function evict(record)
  remove_worker(record)
  if record.phase == MEMBER and not promote_standby(record) then
    resize(-1)
  end
  return record.assigned
end

-- Starts a sweep to update `oldest_answer` for a standby.
--
-- A standby delays joining while some worker is overdue, because that worker may have crashed, and
-- the standby would then inherit its target. With a stale `oldest_answer`, it would wait for a
-- worker that has renewed meanwhile.
--
-- All standbys together start at most eight sweeps per interval. `grace_until` stores when the
-- latest began. A past time suspends nothing, and a field of its own would have changed the format
-- that every release reads.
local function check_overdue()
  if may_be_overdue() and state.sweep_remaining < 0 and abs(now - state.grace_until) >= state.interval / 8 then
    state.grace_until, state.sweep_remaining, state.sweep_oldest = now, state.slots, state.answers
  end
end

-- Starts or continues a sweep, which evicts the workers whose leases have expired and frees their
-- partitions, one batch per request.
--
-- It runs from the last slot down. `remove_worker` fills a gap with the worker from the last slot,
-- so a sweep in the other direction would miss that worker.
local function evict_expired()
  if state.sweep_remaining < 0 then
    if state.watermark < state.oldest_answer then
      return
    end
    state.sweep_remaining, state.sweep_oldest = state.slots, state.answers
  end
  local remaining = min(state.sweep_remaining, state.slots)
  local first_slot = max(remaining - SWEEP_BATCH, 0)
  local ids, answers = read_latest_answers(first_slot, remaining - 1)
  local freed = {}
  for at = #ids, 1, -1 do
    if answers[at] > state.watermark then
      state.sweep_oldest = min(state.sweep_oldest, answers[at])
    elseif ids[at] ~= request.worker then
      freed[#freed + 1] = evict(find_record(ids[at]))
    end
  end
  state.free, state.sweep_remaining = lazy_union(state.free, freed), first_slot
  if first_slot == 0 then
    state.oldest_answer, state.sweep_remaining = state.sweep_oldest, -1
  end
end

-- Frees the partitions that nobody has claimed since the era, the table's current lifetime, began.
-- Once the watermark covers any answer of this era, all leases of earlier eras have expired.
local function finish_recovery()
  if state.watermark > 0 and not is_empty(state.unknown) then
    state.free = is_empty(state.free) and state.unknown or union(parse(state.free), parse(state.unknown))
    state.unknown = {}
  end
end

-- The main routine, for all requests that renewal.lua does not serve. `Table` in n-and-i-core and
-- the functions of n-and-i-postgres have the same steps, with the same names, in the same order.

-- Returns how many partitions the caller must release, or a negative number if it lacks some. A
-- worker with a plan, which comes from load balancing, decides by itself what to release.
local function count_surplus(caller)
  if request.planned then
    local _, missing = split(parse(lazy_set(request.planned)), parse(caller.assigned))
    -- A planned partition that is out of range can never be granted, and must not keep the caller
    -- polling.
    return missing[1] and missing[1] < state.partition_count and -1 or 0
  end
  return count(caller.assigned) - (caller.phase == MEMBER and caller.target or 0)
end

-- Builds the reply to a renewal, which carries the assignment only if the caller's revision is
-- outdated. It demands no surplus while the table recovers from data loss.
local function build_reply(caller)
  local is_recovering = not is_empty(state.unknown)
  local surplus = is_recovering and 0 or count_surplus(caller)
  local assignment = '- -'
  if caller.revision ~= request.revision then
    assignment = format('%.0f %s', caller.token, is_empty(caller.assigned) and '-' or set_text(caller.assigned))
  end
  local _, refused_summary = split_trailer(layout.encode_trailer(state.refused))
  -- Vacancies, the shares of members that have left, count as members, because a successor is
  -- expected to fill them. But a drained worker reads this number to learn whether anyone still
  -- does the work. If only vacancies remain, report 0.
  local members = request.is_drained and #state.vacancies == state.members and 0 or state.members
  return format('ok %016.0f %09.0f %05.0f %.0f %s %s %s %s%s', state.answers, caller.revision, members, max(surplus, 0),
    surplus < 0 and '1' or '0', caller.phase == STANDBY and '1' or '0', is_recovering and '1' or '0', assignment,
    refused_summary)
end

-- Adds what tells the caller whether to read more: the version of the group's view, the receipt
-- with the versions of the caller's note, part of the plan and command, and the plan's header. If a
-- new table has replaced the stored one, `loaded` is nil, and the stored values no longer count.
local function annotate(reply)
  local version = layout.encode_version(state, loaded and stored_stamp, saved_text('free'), saved_text('unknown'))
  return reply .. ' v ' .. version .. ' '
    .. join_advice(loaded and find_record(request.worker) and stored_receipt, loaded and stored_plan)
end

-- Applies the request and returns the reply. Returns nil after data loss; `answer` then starts a
-- new era.
local function serve()
  number_answer()
  if request.era ~= state.era then
    keep_alive()
    return announce_era()
  end
  local caller = find_record(request.worker)
  if caller and request.number <= caller.number then
    -- A delayed request could release a partition that the caller has since been granted again.
    return 'stale'
  elseif is_rolled_back(caller) then
    return nil
  end
  advance_watermark()
  update_grace_period()
  expire_vacancies()

  caller = caller or admit()
  -- Read this first, because `record_request` overwrites the marker.
  local is_queued = caller.last_request ~= NOT_QUEUED
  record_request(caller)
  apply_intent(caller, is_queued)
  claim(caller)
  release(caller)
  if not is_pending(state.grace_until - now, state.interval) then
    check_overdue()
    evict_expired()
    finish_recovery()
  end
  if caller.phase == MEMBER then
    assign_target(caller)
    grant(caller)
  end
  -- If the server has failed over, a lost write may have granted the caller's new partitions to
  -- another worker. A plain renewal confers nothing new, but checks too. Otherwise the group's next
  -- change would start the new era, and wait a whole lease for it.
  if caller.revision == request.revision then
    if has_server_changed(state.server) then
      return nil
    end
  elseif may_have_lost_writes() then
    return nil
  end
  local reply = build_reply(caller)
  save_caller(caller)
  return annotate(reply)
end

-- Opens the table, serves the caller and saves the changes. Returns the script's reply.
local function answer()
  read_remaining_arguments()
  local refusal = open_table()
  if refusal then
    return refusal
  end
  local reply = serve()
  if not reply then
    -- The table has lost writes, so its records cannot be trusted.
    local failure = start_era(state.terms)
    if failure then
      return failure
    end
    number_answer()
    reply = announce_era()
  end
  return save_table() or reply
end

return answer()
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
