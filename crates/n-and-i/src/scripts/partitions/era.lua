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

