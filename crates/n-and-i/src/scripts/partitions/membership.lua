-- Membership: which workers share the partitions.
--
-- Whenever the number of members changes, every member's target changes too. A rolling deploy would
-- so move partitions twice for each replaced worker. To avoid that, a new worker starts as a
-- standby, and a departing member passes its target to one. If there is no standby, it leaves a
-- vacancy, which keeps the target for the next newcomer for half an interval.
--
-- A drained worker stays in the leaving phase until it joins again.

-- Replaces a standby's `last_request` while it has no entry in the queue. Its next request adds
-- one.
local NOT_QUEUED = 0
-- The greatest revision that a new record takes from its request's number. It leaves room to grow
-- within the nine stored digits.
local MAX_INITIAL_REVISION = 500000000

-- Changes the member count and starts a generation, in which every member gets a new target.
local function resize(change)
  state.members, state.generation = max(state.members + change, 0), state.generation + 1
  state.targets_assigned, state.extras_assigned = 0, 0
end

-- Returns a record for a caller that is new or was evicted.
local function admit()
  local slot = state.slots
  changed_fields[slot_field(slot)], state.slots = layout.encode_slot(request.worker, request.worker_name), slot + 1
  return {
    id = request.worker, slot = slot, phase = STANDBY, last_request = NOT_QUEUED,
    -- The version of the assignment. Exceed the caller's, so that the reply carries the assignment.
    -- An evicted worker may send 0, so also use its request number, which keeps rising. If a
    -- rollback then restores its earlier record, the worker is ahead of the table, which reveals
    -- the loss.
    revision = max(request.revision + 1, min(tonumber(request.number), MAX_INITIAL_REVISION)),
    -- The worker's partitions, and the fencing token of its latest grant.
    assigned = {}, token = request.token,
    -- How many partitions the worker should own, and the generation in which that holds.
    target = 0, generation = 0,
  }
end

-- Renews the caller's lease, which now counts from this answer.
local function record_request(caller)
  caller.number, caller.answer, caller.last_request = request.number, state.answers, now
  -- Later steps must find the record: an eviction may promote the caller or move it to another
  -- slot.
  changed_records[caller.id] = caller
end

-- Returns the record of the first worker in the standby queue, or false if that worker is gone.
local function peek_queue()
  return find_record(read_field(queue_field(state.queue_head)))
end

local function pop_queue()
  changed_fields[queue_field(state.queue_head)], state.queue_head = false, state.queue_head + 1
end

-- Queues the caller. Returns false if the table is recovering, or already has one standby per
-- member.
local function enqueue_standby()
  -- A worker that joins or leaves is not removed from the queue. Drop such entries from the front
  -- now, or they would count against the queue's limit.
  while state.queue_head < state.queue_tail do
    local head = peek_queue()
    if head and head.id ~= request.worker and head.phase == STANDBY then
      break
    end
    pop_queue()
  end
  local has_room = state.queue_tail - state.queue_head < state.members and is_empty(state.unknown)
  if has_room then
    changed_fields[queue_field(state.queue_tail)], state.queue_tail = request.worker, state.queue_tail + 1
  end
  return has_room
end

-- Makes the first responsive standby a member, with the target of `departed`. Returns false if
-- there is none.
local function promote_standby(departed)
  while state.queue_head < state.queue_tail do
    local successor = peek_queue()
    pop_queue()
    if successor and successor.phase == STANDBY then
      changed_records[successor.id] = successor
      if abs(now - successor.last_request) < state.interval / 4 then
        successor.phase, successor.generation, successor.target = MEMBER, departed.generation, departed.target
        return true
      end
      -- The standby has missed its polls and may have crashed. As a member, it would leave its
      -- share unowned until its eviction.
      successor.last_request = NOT_QUEUED
    end
  end
  return false
end

-- Makes the caller a member, in the oldest vacancy if there is one.
local function join(caller)
  caller.phase = MEMBER
  local vacancy = table.remove(state.vacancies, 1)
  if vacancy then
    caller.generation, caller.target = vacancy.generation, vacancy.target
  else
    resize(1)
  end
end

-- Passes the caller's target on. The caller keeps its partitions until it releases them.
local function leave(caller)
  assign_target(caller)
  caller.phase = LEAVING
  if promote_standby(caller) then
    return
  elseif request.is_drained then
    -- No successor is expected for a drained worker, so the others take its share at once.
    resize(-1)
  else
    local deadline = now + state.interval / 2
    table.insert(state.vacancies, { deadline = deadline, generation = caller.generation, target = caller.target })
  end
end

-- Whether some worker has not renewed since the answer that the caller, a standby, has named.
-- `oldest_answer` dates from the latest sweep over the records, so that worker may have renewed
-- since.
local function may_be_overdue()
  return request.overdue > 0 and state.oldest_answer <= request.overdue
end

-- Moves the caller to the phase that it asks for. A standby joins at once if it is needed or cannot
-- be queued.
local function apply_intent(caller, is_queued)
  -- A standby that has timed out asks to join. It keeps waiting while another worker seems to have
  -- crashed, because it may soon inherit that worker's target.
  local stands_by = request.intent == 'stands by' or request.intent == 'stays' and may_be_overdue()
  if caller.phase == STANDBY and stands_by then
    local is_needed = #state.vacancies > 0 or state.members == 0
    if is_needed or not (is_queued or enqueue_standby()) then
      join(caller)
    end
  elseif caller.phase == STANDBY and request.intent == 'leaves' then
    caller.phase = LEAVING
  elseif caller.phase == STANDBY or caller.phase == LEAVING and request.intent == 'stays' then
    join(caller)
  elseif caller.phase == MEMBER and request.intent == 'leaves' then
    leave(caller)
  end
end

-- Deletes a record. Slots, the numbers by which a sweep pages through the workers, must have no
-- gaps. So the worker in the last slot moves to the freed one.
local function remove_worker(record)
  changed_records[record.id], state.slots = false, state.slots - 1
  local last = slot_field(state.slots)
  if record.slot < state.slots then
    local line = read_field(last)
    changed_fields[slot_field(record.slot)] = line
    local moved = find_record(layout.worker_in_slot(line))
    moved.slot, changed_records[moved.id] = record.slot, moved
  end
  changed_fields[last] = false
end

-- Stores the caller's record, or removes a caller that shuts down and has released all of its
-- partitions.
local function save_caller(caller)
  if caller.phase == LEAVING and is_empty(caller.assigned) and not request.is_drained then
    remove_worker(caller)
  else
    changed_records[caller.id] = caller
  end
end

