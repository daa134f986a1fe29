-- The encoding of the fields that only this script writes. ../partitions/layout.lua lists them.

local function decode_receipt(text)
  local ticket, note, part, command = match(text or '', '^(%d+) (%d+)/(%d+)/(%S+)')
  return { ticket = ticket and ticket + 0, note = note or '0', part = part or '0', command = command or '0' }
end

local function encode_receipt(receipt)
  return format('%015.0f %s/%s/%s', receipt.ticket, receipt.note, receipt.part, receipt.command)
end

local function decode_tickets(tickets)
  local head, tail = match(tickets, '(%d+) (%d+)')
  return head + 0, tail + 0
end

local function encode_tickets(head, tail)
  return format('%.0f %.0f', head, tail)
end

-- Returns the stamp that a field starts with, or '0' if the field is missing or damaged.
local function stamp_of(text)
  return match(text or '', '^(%d+) ') or '0'
end

