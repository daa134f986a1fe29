-- The main routine, for all requests that renewal.lua does not serve. `Table` in n-and-i-core and
-- the functions of n-and-i-postgres have the same steps, with the same names, in the same order.

-- Returns how many partitions the caller must release, or a negative number if it lacks some. A
-- worker with a plan, which comes from load balancing, decides by itself what to release.
local function count_surplus(caller)
  if request.planned then
    local _, missing = split(parse(lazy_set(request.planned)), parse(caller.assigned))
    -- A planned partition that is out of range can never be granted, and must not keep the caller
    -- polling.
    return missing[1] and missing[1] < state.partition_count and -1 or 0
  end
  return count(caller.assigned) - (caller.phase == MEMBER and caller.target or 0)
end

-- Builds the reply to a renewal, which carries the assignment only if the caller's revision is
-- outdated. It demands no surplus while the table recovers from data loss.
local function build_reply(caller)
  local is_recovering = not is_empty(state.unknown)
  local surplus = is_recovering and 0 or count_surplus(caller)
  local assignment = '- -'
  if caller.revision ~= request.revision then
    assignment = format('%.0f %s', caller.token, is_empty(caller.assigned) and '-' or set_text(caller.assigned))
  end
  local _, refused_summary = split_trailer(layout.encode_trailer(state.refused))
  -- Vacancies, the shares of members that have left, count as members, because a successor is
  -- expected to fill them. But a drained worker reads this number to learn whether anyone still
  -- does the work. If only vacancies remain, report 0.
  local members = request.is_drained and #state.vacancies == state.members and 0 or state.members
  return format('ok %016.0f %09.0f %05.0f %.0f %s %s %s %s%s', state.answers, caller.revision, members, max(surplus, 0),
    surplus < 0 and '1' or '0', caller.phase == STANDBY and '1' or '0', is_recovering and '1' or '0', assignment,
    refused_summary)
end

-- Adds what tells the caller whether to read more: the version of the group's view, the receipt
-- with the versions of the caller's note, part of the plan and command, and the plan's header. If a
-- new table has replaced the stored one, `loaded` is nil, and the stored values no longer count.
local function annotate(reply)
  local version = layout.encode_version(state, loaded and stored_stamp, saved_text('free'), saved_text('unknown'))
  return reply .. ' v ' .. version .. ' '
    .. join_advice(loaded and find_record(request.worker) and stored_receipt, loaded and stored_plan)
end

-- Applies the request and returns the reply. Returns nil after data loss; `answer` then starts a
-- new era.
local function serve()
  number_answer()
  if request.era ~= state.era then
    keep_alive()
    return announce_era()
  end
  local caller = find_record(request.worker)
  if caller and request.number <= caller.number then
    -- A delayed request could release a partition that the caller has since been granted again.
    return 'stale'
  elseif is_rolled_back(caller) then
    return nil
  end
  advance_watermark()
  update_grace_period()
  expire_vacancies()

  caller = caller or admit()
  -- Read this first, because `record_request` overwrites the marker.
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
  -- If the server has failed over, a lost write may have granted the caller's new partitions to
  -- another worker. A plain renewal confers nothing new, but checks too. Otherwise the group's next
  -- change would start the new era, and wait a whole lease for it.
  if caller.revision == request.revision then
    if has_server_changed(state.server) then
      return nil
    end
  elseif may_have_lost_writes() then
    return nil
  end
  local reply = build_reply(caller)
  save_caller(caller)
  return annotate(reply)
end

-- Opens the table, serves the caller and saves the changes. Returns the script's reply.
local function answer()
  read_remaining_arguments()
  local refusal = open_table()
  if refusal then
    return refusal
  end
  local reply = serve()
  if not reply then
    -- The table has lost writes, so its records cannot be trusted.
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
