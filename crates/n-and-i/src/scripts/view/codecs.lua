-- The encoding of the fields that only this script writes. ../partitions/layout.lua lists them. A
-- damaged value counts as missing, so that the next write replaces it.

-- Parses a worker's receipt: its ticket in the cleanup queue, and the versions of its note, of
-- its part of the plan and of its command. '0' stands for none.
local function decode_receipt(text)
  local ticket, note, part, command = match(text or '', '^(%d+) (%d+)/(%d+)/(%-?%d+)$')
  -- Note numbers are compared as text, which works only at their full width.
  note = note and #note == 15 and note
  return { ticket = ticket and tonumber(ticket), note = note or '0', part = part or '0', command = command or '0' }
end

local function encode_receipt(receipt)
  return format('%015.0f %s/%s/%s', receipt.ticket, receipt.note, receipt.part, receipt.command)
end

-- Returns the oldest ticket of the cleanup queue, and the next one to issue.
local function decode_tickets(tickets)
  local head, tail = match(tickets or '', '(%d+) (%d+)')
  return stamp_of(head) + 0, stamp_of(tail) + 0
end

local function encode_tickets(head, tail)
  return format('%.0f %.0f', head, tail)
end

-- Returns a stored text, or '' if it is missing or contains a newline or a tab. Those separate the
-- workers and the texts in a reply.
local function sanitize_text(text)
  return text and not (string.find(text, '\n', 1, true) or string.find(text, '\t', 1, true)) and text or ''
end

