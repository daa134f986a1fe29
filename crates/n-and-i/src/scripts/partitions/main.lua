-- The main routine, for all requests that renewal.lua does not serve. `Table` in n-and-i-core and the functions of
-- n-and-i-postgres have the same steps, with the same names, in the same order.

-- Returns how many partitions the caller must release, or a negative number if it lacks some. A worker with a plan decides
-- by itself what to release.
local function count_surplus(caller)
  if request.planned then
    local _, missing = split(parse(lazy_set(request.planned)), parse(caller.assigned))
    return missing[1] and missing[1] < state.partition_count and -1 or 0
  end
  return count(caller.assigned) - (caller.phase == MEMBER and caller.target or 0)
end

-- The reply carries the assignment only if the caller's revision is outdated. A recovering table does not rebalance.
local function build_reply(caller)
  local is_recovering = not is_empty(state.unknown)
  local surplus = is_recovering and 0 or count_surplus(caller)
  local assignment = '- -'
  if caller.revision ~= request.revision then
    assignment = format('%.0f %s', caller.token, is_empty(caller.assigned) and '-' or set_text(caller.assigned))
  end
  local _, refused_summary = split_trailer(layout.encode_trailer(state.refused))
  -- Vacancies must not hide from a drained worker that no member is left.
  local members = request.is_drained and #state.vacancies == state.members and 0 or state.members
  return format('ok %016.0f %09.0f %05.0f %.0f %s %s %s %s%s', state.answers, caller.revision, members, max(surplus, 0),
    surplus < 0 and '1' or '0', caller.phase == STANDBY and '1' or '0', is_recovering and '1' or '0', assignment,
    refused_summary)
end

-- Adds the view's version, the caller's receipt and the plan's header.
local function annotate(reply)
  local version = layout.encode_version(state, loaded and stored_stamp, saved_text('free'), saved_text('unknown'))
  return reply .. ' v ' .. version .. ' '
    .. join_advice(loaded and find_record(request.worker) and stored_receipt, loaded and stored_plan)
end

-- Applies the request and returns the reply. Returns nil after data loss; `answer` then starts a new era.
local function serve()
  number_answer()
  if request.era ~= state.era then
    return announce_era()
  end
  local caller = find_record(request.worker)
  if caller and request.number <= caller.number then
    return 'stale'
  elseif is_rolled_back(caller) then
    return nil
  end
  advance_watermark()
  update_grace_period()
  expire_vacancies()

  caller = caller or admit()
  local is_queued = caller.last_request ~= NOT_QUEUED
  record_request(caller)
  apply_intent(caller, is_queued)
  claim(caller)
  release(caller)
  if not is_pending(state.grace_until - now, state.interval) then
    check_overdue()
    evict_expired()
    finish_recovery()
  end
  if caller.phase == MEMBER then
    assign_target(caller)
    grant(caller)
  end
  -- A lost write may have granted the same partitions to another worker.
  if caller.revision ~= request.revision and may_have_lost_writes() then
    return nil
  end
  local reply = build_reply(caller)
  save_caller(caller)
  return annotate(reply)
end

local function answer()
  read_optional_arguments()
  local refusal = open_table()
  if refusal then
    return refusal
  end
  local reply = serve()
  if not reply then
    local failure = start_era(state.terms)
    if failure then
      return failure
    end
    number_answer()
    reply = announce_era()
  end
  return save_table() or reply
end

return answer()
