-- A worker's *receipt* holds the versions of its note, of its part of the plan and of its command.
-- The lease script sends it along with each renewal.
--
-- The lease script deletes all of these with the worker, but the script of release 601fc46 does
-- not. Its leftovers would pile up for as long as the group lives. So each receipt also has a
-- *ticket*, a position in a queue. Whenever a receipt is created, the oldest tickets are checked,
-- and the fields of workers that are gone are deleted.

-- More than one, so that abandoned receipts are deleted faster than they arise.
local TICKETS_TO_CHECK = 8

local function ticket_field(ticket)
  return format('t%.0f', ticket)
end

-- Returns a worker's receipt, which has no ticket if it is new. Returns false if the worker is not
-- in the table.
local function find_receipt(worker)
  local record, receipt = unpack(call('HMGET', key, 'w' .. worker, 'v' .. worker))
  return record and decode_receipt(receipt)
end

-- Moves a live worker's ticket to the queue's tail, or deletes a departed worker's fields. Returns
-- the new tail.
local function check_ticket(ticket, tail)
  local id = call('HGET', key, ticket_field(ticket)) or '-'
  local receipt = find_receipt(id)
  call('HDEL', key, ticket_field(ticket))
  if not receipt then
    call('HDEL', key, 'v' .. id, 'n' .. id, 'p' .. id)
  -- A worker that was evicted and has published again holds a later ticket.
  elseif receipt.ticket == ticket then
    receipt.ticket = tail
    call('HSET', key, ticket_field(tail), id, 'v' .. id, encode_receipt(receipt))
    return tail + 1
  end
  return tail
end

-- Returns a ticket at the queue's tail for a new receipt, and checks the oldest tickets.
local function issue_ticket(worker)
  local tickets, stamp = unpack(call('HMGET', key, 'tickets', 'stamp'))
  local head, tail = decode_tickets(tickets)
  -- The lease script deletes a departing worker's receipt only if the field `stamp` exists. So
  -- create that field, even if no note has been published.
  call('HSET', key, ticket_field(tail), worker, 'stamp', stamp or '0')
  local new_head, new_tail = math.min(head + TICKETS_TO_CHECK, tail), tail + 1
  for ticket = head, new_head - 1 do
    new_tail = check_ticket(ticket, new_tail)
  end
  call('HSET', key, 'tickets', encode_tickets(new_head, new_tail))
  return tail
end

-- Stores a receipt, and the field whose change it records.
local function save_receipt(worker, receipt, field, value)
  receipt.ticket = receipt.ticket or issue_ticket(worker)
  call('HSET', key, 'v' .. worker, encode_receipt(receipt), field, value)
end

