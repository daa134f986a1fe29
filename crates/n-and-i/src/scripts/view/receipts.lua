-- A worker's *receipt* holds the versions of its note, of its part of the plan and of its command.
-- The lease script sends it along with each renewal, and deletes it together with the worker's
-- record, note and part.

-- Returns a worker's receipt, or false if the worker is not in the table.
local function find_receipt(worker)
  local record, receipt = unpack(call('HMGET', key, 'w' .. worker, 'v' .. worker))
  return record and decode_receipt(receipt)
end

-- Stores a receipt, and the field whose change it records.
local function save_receipt(worker, receipt, field, value)
  -- The lease script deletes a departing worker's receipt only if the field `stamp` exists. So
  -- create that field, even if no note has been published.
  if receipt.is_new and not call('HGET', key, 'stamp') then
    call('HSET', key, 'stamp', '0')
  end
  call('HSET', key, 'v' .. worker, encode_receipt(receipt), field, value)
end

