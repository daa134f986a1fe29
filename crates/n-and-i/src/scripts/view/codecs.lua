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

