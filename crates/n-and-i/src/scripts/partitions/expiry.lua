-- Expiry: how a crashed worker's partitions are freed.
--
-- The server's clock can step, so it never decides that a lease has expired. The surviving workers
-- do:
--
-- 1. The table numbers its answers, and each record holds the latest answer to its worker
--    (`record_request`). A crashed worker's number stops rising.
-- 2. A lease lasts two intervals from when the worker SENT its request. So when any worker RECEIVES
--    answer N, all leases from answers up to N have already begun. That worker waits out a lease,
--    plus a margin for drift, on its own monotonic clock. It then reports N as the expiry watermark
--    (`advance_watermark`).
-- 3. When the watermark reaches the oldest answer in any record, requests leave the fast path and
--    sweep the records (`evict_expired`). A worker whose latest answer is at or below the watermark
--    is evicted, and its partitions are free.
-- 4. A standby inherits the evicted member's target, or the group shrinks and the targets rise
--    (`evict`). Each member below its target gets free partitions with its next request, under a
--    greater fencing token (`grant`).
--
-- A worker that was only cut off has stopped by then, because its lease has also expired on its own
-- clock.

-- How many records one request checks. This bounds the time for which the script blocks the server.
local SWEEP_BATCH = 200

-- Adopts the caller's report of which leases have expired, if it goes further than the table's.
local function advance_watermark()
  state.watermark = max(state.watermark, tonumber(request.watermark))
end

-- Keeps the table from expiring while workers only probe. `last_request` stays a lease behind, so
-- readers still see a silent group, and the first renewal still starts a grace period.
local function keep_alive()
  state.last_request = max(state.last_request, now - 2 * state.interval)
end

-- Starts a grace period if no renewal has arrived for a whole interval, which suggests an outage.
-- Otherwise the first worker to reconnect would evict all the others, just before they reconnect
-- too. The grace period suspends evictions for half an interval.
local function update_grace_period()
  if abs(now - state.last_request) > state.interval then
    state.grace_until = now + state.interval / 2
  end
  state.last_request = now
end

-- Shrinks the group by the vacancies, the shares of members that have left, that no newcomer has
-- filled in time. A group without members keeps them, so that the first worker of a cold start
-- takes only one share.
local function expire_vacancies()
  local pending, is_deserted = {}, #state.vacancies == state.members
  for _, vacancy in ipairs(state.vacancies) do
    vacancy.deadline = is_deserted and now + state.interval / 2 or vacancy.deadline
    if is_pending(vacancy.deadline - now, state.interval) then
      pending[#pending + 1] = vacancy
    else
      resize(-1)
    end
  end
  state.vacancies = pending
end

-- Removes a worker whose lease has expired. Returns its partitions.
local function evict(record)
  remove_worker(record)
  if record.phase == MEMBER and not promote_standby(record) then
    resize(-1)
  end
  return record.assigned
end

-- Starts a sweep to update `oldest_answer` for a standby.
--
-- A standby delays joining while some worker is overdue, because that worker may have crashed, and
-- the standby would then inherit its target. With a stale `oldest_answer`, it would wait for a
-- worker that has renewed meanwhile.
--
-- All standbys together start at most eight sweeps per interval. `grace_until` stores when the
-- latest began. A past time suspends nothing, and a field of its own would have changed the format
-- that every release reads.
local function check_overdue()
  if may_be_overdue() and state.sweep_remaining < 0 and abs(now - state.grace_until) >= state.interval / 8 then
    state.grace_until, state.sweep_remaining, state.sweep_oldest = now, state.slots, state.answers
  end
end

-- Starts or continues a sweep, which evicts the workers whose leases have expired and frees their
-- partitions, one batch per request.
--
-- It runs from the last slot down. `remove_worker` fills a gap with the worker from the last slot,
-- so a sweep in the other direction would miss that worker.
local function evict_expired()
  if state.sweep_remaining < 0 then
    if state.watermark < state.oldest_answer then
      return
    end
    state.sweep_remaining, state.sweep_oldest = state.slots, state.answers
  end
  local remaining = min(state.sweep_remaining, state.slots)
  local first_slot = max(remaining - SWEEP_BATCH, 0)
  local ids, answers = read_latest_answers(first_slot, remaining - 1)
  local freed = {}
  for at = #ids, 1, -1 do
    if answers[at] > state.watermark then
      state.sweep_oldest = min(state.sweep_oldest, answers[at])
    elseif ids[at] ~= request.worker then
      freed[#freed + 1] = evict(find_record(ids[at]))
    end
  end
  state.free, state.sweep_remaining = lazy_union(state.free, freed), first_slot
  if first_slot == 0 then
    state.oldest_answer, state.sweep_remaining = state.sweep_oldest, -1
  end
end

-- Frees the partitions that nobody has claimed since the era, the table's current lifetime, began.
-- Once the watermark covers any answer of this era, all leases of earlier eras have expired.
local function finish_recovery()
  if state.watermark > 0 and not is_empty(state.unknown) then
    state.free = is_empty(state.free) and state.unknown or union(parse(state.free), parse(state.unknown))
    state.unknown = {}
  end
end

