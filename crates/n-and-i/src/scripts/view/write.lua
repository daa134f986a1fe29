-- Writing notes, plans and commands. Each function returns the reply.

-- A stamp follows the clock, so that a rollback does not repeat a value.
local function next_stamp(previous)
  return format('%.0f', math.max(previous + 1, now))
end

-- Numbers are zero-padded, so they compare as text.
local function publish(worker, number, text, changes_version)
  local receipt = find_receipt(worker)
  if receipt and number > receipt.note then
    receipt.note = number
    save_receipt(worker, receipt, 'n' .. worker, text)
    if changes_version then
      call('HSET', key, 'stamp', next_stamp(stamp_of(call('HGET', key, 'stamp'))))
    end
  end
  return 'published ' .. (receipt and receipt.note or '0')
end

-- The arguments from `first_part` on are pairs of a worker and its part.
local function propose(expected, header, body, first_part)
  local current = stamp_of(call('HGET', key, 'plan'))
  if current ~= expected then
    return 'conflict ' .. current
  end
  local stamp = next_stamp(current)
  call('HSET', key, 'plan', stamp .. ' ' .. header)
  if body then
    call('HSET', key, 'body', body)
  end
  for at = first_part, #ARGV, 2 do
    local worker = ARGV[at]
    local receipt = find_receipt(worker)
    if receipt then
      receipt.part = stamp
      save_receipt(worker, receipt, 'p' .. worker, ARGV[at + 1])
    end
  end
  return 'accepted ' .. stamp
end

local function command(is_same_era, expected, worker, drain)
  local current, receipt = stamp_of(call('HGET', key, 'command')), find_receipt(worker)
  if not (is_same_era and current == expected and receipt) then
    return 'conflict ' .. current
  end
  local stamp = next_stamp(current)
  receipt.command = drain and stamp or '-' .. stamp
  save_receipt(worker, receipt, 'command', stamp)
  return 'accepted ' .. stamp
end

