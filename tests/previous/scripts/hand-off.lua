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

-- Hands a leaving worker's *place*, which is its index, pairs and lease, to a standby. Start reading
-- at main.lua, which has one function for each command. `HandOffs` in ../../../registry/memory is
-- the Rust model.

-- The gap as a fraction of the interval. Only a worker with the same gap can continue a place.
local gap = ARGV[2]
-- The id of the worker that sends the request.
local caller = ARGV[3]
-- 'stand by', 'announce' or 'leave'. The end of main.lua names each command's further arguments.
local command = ARGV[4]

local now_text = text(now)

-- What a hand-off needs to know about the running group.

-- Reads the field `group` of a lease table, which ../../partitions/codecs.lua writes. The result has
-- only terms. They never equal the caller's, so a standby is refused before it needs anything else.
local function decode_table_guard(line)
  local group_terms = match(line, '^places (%d+ %d+ %d+) ')
  return group_terms and { terms = group_terms }
end

-- Returns the guard, or nil if it is missing or unreadable.
local function read_guard()
  local line = try('GET', guard_key)
  if is_error(line) then
    -- A group with partitions keeps a hash there.
    line = try('HGET', guard_key, 'group')
  end
  if type(line) ~= 'string' then
    return nil
  end
  return decode_guard(line) or decode_table_guard(line)
end

local function has_server_changed(guard)
  return guard.server ~= NO_SERVER_ID and guard.server ~= match(call('INFO', 'replication'), 'master_replid:(%x+)')
end

-- Returns the count of the guard's interval. The guard's copy misses a worker of another implementation
-- that has counted itself after our last one. The copy is higher only if the counter has lost counts.
local function latest_count(guard)
  local count = try('GET', tag .. guard.interval)
  local is_valid = type(count) == 'string' and match(count, '^%d+$') and count + 0 < 2 ^ 32
  if is_valid and count + 0 > guard.count + 0 then
    return count
  end
  return guard.count
end

-- Returns the counts of the current interval and of the one before. Returns nil if there is no steady
-- group to wait for: it is new, has lost writes or has stopped, or the clock has stepped back.
local function steady_counts(guard)
  if guard.previous_stamp == NO_STAMP then
    return nil
  elseif current_interval == guard.interval + 0 then
    return { current = latest_count(guard), closing = guard.closing_count }
  elseif current_interval == guard.interval + 1 then
    -- None of our workers has registered in the current interval yet.
    return { current = '0', closing = latest_count(guard) }
  end
  return nil
end

-- Lists the caller as refused, so that the members can report the conflict (../server.lua).
local function record_refusal(guard, name)
  local refused_key = tag .. 'refused'
  call('HSET', refused_key, caller, now_text .. ' ' .. terms .. ' ' .. name)
  call('PEXPIRE', refused_key, as_millis(2 * (interval_length + interval_length_of(guard.terms))))
end

-- The queue of standbys, as a hash. A *ticket* is a number in order of arrival.
--
--   next       '<head> <tail>': the oldest ticket, and the next one to issue
--   n<ticket>  '<worker> <time of its latest poll> <its name>'
--   <worker>   its ticket
local queue_key = tag .. 'waits'

local function ticket_field(ticket)
  return 'n' .. text(ticket)
end

local function encode_ends(head, tail)
  return text(head) .. ' ' .. text(tail)
end

-- Returns whether a ticket's standby still polls. Removes one that has been silent for a quarter of
-- an interval, so that no place is kept for a worker that is gone.
local function check_ticket(ticket)
  local entry = call('HGET', queue_key, ticket_field(ticket)) or ''
  local worker, polled_at = match(entry, '^(%x+) (%d+) ')
  if not worker then
    return false
  elseif math.abs(now - polled_at) < interval_length / 4 then
    return true
  end
  call('HDEL', queue_key, ticket_field(ticket), worker)
  return false
end

-- Moves the head to the first standby that still polls. Returns the queue's head and tail.
local function advance_queue()
  local ends = call('HGET', queue_key, 'next') or '1 1'
  local old_head, tail = match(ends, '^(%d+) (%d+)$')
  local queue = { head = old_head + 0, tail = tail + 0 }
  while queue.head < queue.tail and not check_ticket(queue.head) do
    queue.head = queue.head + 1
  end
  if queue.head > old_head + 0 then
    call('HSET', queue_key, 'next', encode_ends(queue.head, queue.tail))
  end
  return queue
end

-- Returns the caller's ticket, or the one that it would get.
local function read_ticket(queue)
  return (call('HGET', queue_key, caller) or queue.tail) + 0
end

-- Adds the caller to the queue, or records that it still polls.
local function enqueue(queue, ticket, name)
  call('HSET', queue_key,
    'next', encode_ends(queue.head, math.max(queue.tail, ticket + 1)),
    caller, text(ticket),
    ticket_field(ticket), caller .. ' ' .. now_text .. ' ' .. name)
  call('PEXPIRE', queue_key, as_millis(interval_length))
end

local function dequeue(ticket)
  call('HDEL', queue_key, caller, ticket_field(ticket))
end

-- The departures, as a hash with a field for each leaving worker. It goes through three steps:
--
--   '<time> leaves'                     the worker has announced its departure
--   '<time> - <gap> <place>'            it has left, and *offers* its place
--   '<time> <successor> <gap> <place>'  a standby has taken the place
--
-- A place starts with the last interval that counted the worker, that interval's stamp, and the index.
local places_key = tag .. 'places'
local ANNOUNCED = 'leaves'
local NO_SUCCESSOR = '-'
-- Departures outlive the guard, which decides whether a place is still valid.
local departure_lifetime = 4 * interval_length

local function store_departure(worker, step)
  call('HSET', places_key, worker, now_text .. ' ' .. step)
  call('PEXPIRE', places_key, as_millis(departure_lifetime))
end

-- Whether the caller's latest step is the announcement that it made at this time.
local function is_announced(announced_at)
  return call('HGET', places_key, caller) == announced_at .. ' ' .. ANNOUNCED
end

-- Whether a worker may still be draining. After its announcement, it waits up to half an interval for a
-- successor, and drains for up to one and a half.
local function is_draining(line)
  local since = match(line, '^(%d+) ' .. ANNOUNCED .. '$')
  return since ~= nil and math.abs(now - since) <= 2 * interval_length
end

local function encode_offer(successor, place)
  return successor .. ' ' .. gap .. ' ' .. place
end

-- Returns nil for an entry that is no offer, such as an announcement.
local function decode_offer(worker, line)
  local since, successor, their_gap, place, interval, stamp = match(line, '^(%d+) (%S+) (%S+) ((%d+) (%x+) .*)$')
  if not since then
    return nil
  end
  return { worker = worker, since = since, successor = successor, gap = their_gap, place = place,
    interval = interval, stamp = stamp }
end

-- Returns a place that passes on only its turn. The stamp makes no pair, and a lease that was granted
-- in the place's own interval is not inherited.
local function reduce_to_turn(offer)
  local index_and_pairs = match(offer.place, '^%d+ %x+ (.*) %d+$')
  return format('%s %032d %s %s', offer.interval, 0, index_and_pairs, offer.interval)
end

-- Returns the valid offer in a departure, or nil. Deletes a departure that has expired. `stamps` has
-- the stamp of each interval that the guard still knows.
local function check_departure(worker, line, stamps, hides_loss)
  local offer = decode_offer(worker, line)
  local has_expired
  if offer and hides_loss then
    -- A rollback can offer a taken place again, so a successor must earn its lease like a new worker.
    offer.place = reduce_to_turn(offer)
    has_expired = not stamps[offer.interval]
  elseif offer then
    -- Rule 8. A place expires with its stamp and not by time, because the clock can go backwards.
    has_expired = offer.stamp ~= stamps[offer.interval]
  else
    local since = match(line, '^%d+') or 0
    has_expired = math.abs(now - since) > departure_lifetime
  end
  if has_expired then
    call('HDEL', places_key, worker)
    return nil
  end
  return offer
end

-- Looks for a place for the caller. The result has these fields:
--
--   own            the offer that the caller has already taken, if any. Then nothing else is set.
--   free, oldest   the number of offers that the caller could take, and the oldest of them
--   has_unclaimed  whether any offer is unclaimed, even one that is too old to take
--   has_draining   whether any worker is about to offer its place
local function survey_offers(guard)
  local stamps = { [guard.interval] = guard.stamp, [text(guard.interval - 1)] = guard.previous_stamp }
  local hides_loss = guard.server == NO_SERVER_ID
  -- A rollback can make any offer unclaimed again. Saying so keeps the successor's wait (rule 9).
  local offers = { free = 0, has_unclaimed = hides_loss, has_draining = false }
  local entries = call('HGETALL', places_key)
  for at = 1, #entries, 2 do
    local worker, line = entries[at], entries[at + 1]
    local offer = check_departure(worker, line, stamps, hides_loss)
    if offer and offer.successor == caller then
      return { own = offer }
    elseif not offer and is_draining(line) then
      offers.has_draining = true
    elseif offer and offer.successor == NO_SUCCESSOR and offer.gap == gap then
      offers.has_unclaimed = true
      -- Rule 1: the successor must register in the interval after the place's.
      if current_interval <= offer.interval + 1 then
        offers.free = offers.free + 1
        if not offers.oldest or offer.since + 0 < offers.oldest.since + 0 then
          offers.oldest = offer
        end
      end
    end
  end
  return offers
end

-- The three commands. Each returns its reply.

-- Replaces the two counts in a reply, to tell a standby that it should join at once.
local DO_NOT_WAIT = '- -'

local function flag(is_set)
  return is_set and '1' or '0'
end

local function reply(kind, details)
  return kind .. ' ' .. seconds .. ' ' .. micros .. ' ' .. details
end

local function no_place(counts, has_unclaimed)
  return reply('none', counts .. ' ' .. flag(has_unclaimed))
end

-- Records the caller as the successor, so that no other standby can take the place.
local function take_place(offer, ticket)
  store_departure(offer.worker, encode_offer(caller, offer.place))
  dequeue(ticket)
  return reply('place', offer.worker .. ' ' .. offer.place)
end

-- A new worker polls for a place.
local function stand_by(guard, name)
  if guard and guard.terms ~= terms then
    -- Rule 10: the running group keeps its terms until its guard expires.
    record_refusal(guard, name)
    return 'terms ' .. guard.terms
  end
  -- This must follow the refusal, because it times the other standbys by the caller's interval.
  local queue = advance_queue()
  if not guard or has_server_changed(guard) then
    -- A failover or a restart may have lost the record of who took a place.
    return no_place(DO_NOT_WAIT, false)
  end

  local offers = survey_offers(guard)
  local ticket = read_ticket(queue)
  local tickets_ahead = ticket - queue.head
  if offers.own then
    -- A retry gets the same place, regardless of the queue.
    return take_place(offers.own, ticket)
  elseif offers.free > tickets_ahead then
    -- A place remains for each standby that has waited longer.
    return take_place(offers.oldest, ticket)
  end

  -- The queue has room for one standby per member.
  local counts = steady_counts(guard)
  if counts and tickets_ahead < counts.closing + 0 then
    enqueue(queue, ticket, name)
    -- A free place may be the caller's after all: `tickets_ahead` includes standbys that have left the queue.
    local is_member_leaving = offers.has_draining or offers.free > 0
    -- The news of a departure replaces the counts, so a standby's first poll only learns the group's size.
    local has_polled = ticket < queue.tail
    local departure = (is_member_leaving and has_polled) and ' leaving' or ''
    return no_place(counts.current .. ' ' .. counts.closing, offers.has_unclaimed) .. departure
  end
  dequeue(ticket)
  return no_place(DO_NOT_WAIT, offers.has_unclaimed)
end

-- A worker announces its departure, and learns whether a standby waits.
local function announce()
  local queue = advance_queue()
  store_departure(caller, ANNOUNCED)
  return reply('announced', flag(queue.head < queue.tail))
end

-- A worker has drained, and offers its place.
local function leave(departure)
  local is_recent = now - departure.announced_at <= 3 * interval_length
  -- Rule 9: the worker says what time it expects here. Any other time suggests a clock step that
  -- neither it nor its successor would notice.
  local is_expected_time = now >= departure.earliest + 0 and now <= departure.latest + 0
  -- The offer replaces its announcement, so a duplicate cannot offer a taken place again.
  if is_recent and is_expected_time and is_announced(departure.announced_at) then
    store_departure(caller, encode_offer(NO_SUCCESSOR, departure.place))
    return 'left'
  end
  return 'refused'
end

local guard = read_guard()
-- A server without a replication id may lack INFO, so it is not asked.
local lacks_id = guard and guard.server == NO_SERVER_ID
local replica_error = not lacks_id and refuse_unless_sole_primary(try('INFO', 'replication'))
if replica_error then
  return replica_error
elseif command == 'announce' then
  return announce()
elseif command == 'leave' then
  return leave({ announced_at = ARGV[5], earliest = ARGV[6], latest = ARGV[7], place = ARGV[8] })
else -- 'stand by'
  local worker_name = ARGV[5]
  return stand_by(guard, worker_name)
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
