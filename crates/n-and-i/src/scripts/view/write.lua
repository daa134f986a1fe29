-- Writing notes, plans and commands. Each function returns the reply.

-- Returns the stamp of the next write. It follows the clock, so that a rollback does not repeat a
-- value.
local function next_stamp(previous)
  return format('%.0f', math.max(previous + 1, now))
end

-- Stores a note, unless its worker is not in the table or has one with the same or a greater
-- number. So a delayed duplicate is harmless. Numbers are zero-padded, so they compare as text.
-- `changes_version` also outdates the views that workers have cached.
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

-- Stores a plan, unless another has been stored since the proposer read the stamp `expected`. The
-- arguments from `first_part` on are pairs of a worker and its part.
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

-- Stores a command, unless the worker is gone, or the table was replaced or another command stored
-- since the sender read the view. So of two operators who have read the same view, only one
-- succeeds.
local function command(is_same_era, expected, worker, drain)
  local current, receipt = stamp_of(call('HGET', key, 'command')), find_receipt(worker)
  if not (is_same_era and current == expected and receipt) then
    return 'conflict ' .. current
  end
  local stamp = next_stamp(current)
  -- The sign tells a drain from a resume.
  receipt.command = drain and stamp or '-' .. stamp
  save_receipt(worker, receipt, 'command', stamp)
  return 'accepted ' .. stamp
end

