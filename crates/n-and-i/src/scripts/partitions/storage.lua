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

