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

