-- Publishing. The lease script deletes a note with its worker, but the script of release 601fc46 does not. So each note
-- also has a ticket in a queue, and each worker's first note pays for checking the oldest tickets.

-- More than one, so that abandoned notes are deleted faster than they arise.
local TICKETS_TO_CHECK = 8

local function ticket_field(ticket)
  return format('t%.0f', ticket)
end

-- Moves a live worker's ticket to the queue's tail, or deletes a departed worker's note. Returns the new tail.
local function check_ticket(ticket, tail)
  local id = call('HGET', key, ticket_field(ticket)) or '-'
  local record, receipt = unpack(call('HMGET', key, 'w' .. id, 'v' .. id))
  call('HDEL', key, ticket_field(ticket))
  if not record then
    call('HDEL', key, 'v' .. id, 'n' .. id)
  -- A worker that was evicted and has published again holds a later ticket.
  elseif receipt and layout.ticket_of(receipt) == ticket then
    call('HSET', key, ticket_field(tail), id, 'v' .. id, layout.encode_receipt(note_number_of(receipt), tail))
    return tail + 1
  end
  return tail
end

local function enqueue(worker, head, tail)
  call('HSET', key, ticket_field(tail), worker)
  local new_head, new_tail = math.min(head + TICKETS_TO_CHECK, tail), tail + 1
  for ticket = head, new_head - 1 do
    new_tail = check_ticket(ticket, new_tail)
  end
  call('HSET', key, 'tickets', layout.encode_tickets(new_head, new_tail))
end

-- Returns the number of the worker's stored note. Numbers are zero-padded, so they compare as text.
local function publish(worker, number, text)
  local record, receipt, stamp, tickets = unpack(call('HMGET', key, 'w' .. worker, 'v' .. worker, 'stamp', 'tickets'))
  if not record then
    return '0'
  elseif number <= note_number_of(receipt) then
    return note_number_of(receipt)
  end
  local head, tail = layout.decode_tickets(tickets or '0 0')
  local ticket = receipt and layout.ticket_of(receipt) or tail
  -- The stamp follows the clock, so that a rollback does not repeat a value.
  call('HSET', key, 'n' .. worker, text, 'v' .. worker, layout.encode_receipt(number, ticket),
    'stamp', format('%.0f', math.max((stamp or 0) + 1, now)))
  if not receipt then
    enqueue(worker, head, tail)
  end
  return number
end

