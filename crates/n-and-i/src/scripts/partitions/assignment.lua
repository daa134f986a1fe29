-- Assignment. Every partition is in exactly one set: `free`, one worker's `assigned`, or `unknown`,
-- which means that a lease from before a data loss may still cover it. The table never takes a
-- partition from a live worker. Its reply revokes the surplus, and the worker releases that after
-- draining it.
--
-- A change of the group's size starts a new generation, and each member gets its new target with
-- its next request. So no request has to update all records. With load balancing, the plan replaces
-- the targets.

-- Groups with more partitions keep contiguous runs, because scattered sets would take too long to
-- parse.
local MAX_SPREAD_PARTITIONS = 4096

-- Sets how many partitions a member should own in this generation. The targets add up to the
-- partition count. The remainder goes to members that already own an extra partition, where
-- possible, so that few partitions move.
local function assign_target(member)
  if member.generation == state.generation then
    return
  end
  local base = floor(state.partition_count / state.members)
  state.targets_assigned = state.targets_assigned + 1
  -- Count the members that will still get a target after this one. A vacancy, the share of a member
  -- that has left, sends no request. So one from an earlier generation cannot be relied on to take
  -- an extra partition.
  local members_left = state.members - state.targets_assigned
  for _, vacancy in ipairs(state.vacancies) do
    members_left = members_left - (vacancy.generation ~= state.generation and 1 or 0)
  end
  local extras_left = state.partition_count % state.members - state.extras_assigned
  -- If more extras are left than members to come, skipping this member would leave a partition in
  -- nobody's target.
  local extra = extras_left > 0 and (count(member.assigned) > base or extras_left > members_left) and 1 or 0
  state.extras_assigned = state.extras_assigned + extra
  member.generation, member.target = state.generation, base + extra
end

-- After data loss, assigns the caller the partitions that it still leases, unless another worker
-- owns them.
local function claim(caller)
  if request.intent ~= 'claims' then
    return
  end
  local previous = parse(lazy_set(request.previous))
  local from_unknown, unknown = split(parse(state.unknown), previous)
  local from_free, free = split(parse(state.free), previous)
  -- Keep the same object for a set that has not changed, so that it is not written again.
  state.unknown = is_empty(from_unknown) and state.unknown or unknown
  state.free = is_empty(from_free) and state.free or free
  caller.assigned = union(parse(caller.assigned), union(from_unknown, from_free))
end

-- Frees the partitions that the caller has drained.
local function release(caller)
  local released, kept = split(parse(caller.assigned), parse(lazy_set(request.released)))
  if not is_empty(released) then
    caller.assigned, caller.revision = kept, caller.revision + 1
    state.free = union(parse(state.free), released)
  end
end

-- Returns up to `wanted` parsed candidates: evenly spaced ones, so that consecutive ids have
-- different owners, or the lowest if the group has very many partitions. The caller's lowest
-- partition sets its pattern apart from the others'.
local function pick(candidates, wanted, caller)
  if state.partition_count > MAX_SPREAD_PARTITIONS then
    return lowest(candidates, wanted)
  end
  return spread(candidates, wanted, parse(caller.assigned)[1] or 0)
end

-- Returns the free partitions of the caller's plan, or else enough for its target, preferring its
-- previous ones. Also returns the partitions that stay free.
local function pick_free(caller)
  local wanted = caller.target - count(caller.assigned)
  -- `planned` is '' if the caller lacks nothing of its plan, and false or nil if it has no plan.
  if request.planned == '' or not request.planned and wanted <= 0 then
    return {}, state.free
  elseif request.planned then
    return split(parse(state.free), parse(lazy_set(request.planned)))
  elseif request.previous == '' and state.partition_count > MAX_SPREAD_PARTITIONS then
    return take_lowest(set_text(state.free), wanted)
  elseif request.previous == '' then
    return split(state.free, pick(parse(state.free), wanted, caller))
  end
  local available = split(parse(state.free), parse(lazy_set(request.previous)))
  local preferred = pick(available, wanted, caller)
  local _, others = split(state.free, preferred)
  local picked = union(preferred, pick(others, wanted - count(preferred), caller))
  local _, rest = split(state.free, picked)
  return picked, rest
end

-- Grants the caller free partitions, with a new fencing token.
local function grant(caller)
  local granted, rest = pick_free(caller)
  if not is_empty(granted) then
    state.free = rest
    caller.assigned, caller.revision = union(caller.assigned, granted), caller.revision + 1
  end
  -- Revision 0 means that the caller holds nothing, for example because its lease expired before it
  -- was evicted. It starts its work anew, so it needs a new token even without a new grant. A claim
  -- continues an unbroken lease, and keeps its token.
  if not is_empty(granted) or request.revision == 0 and request.intent ~= 'claims' then
    -- Follow the clock, so that tokens rise even if the table is lost with all its workers.
    caller.token = max(floor(now / 1000), state.token + 1)
    changed_fields.grants = layout.append_grant(loaded and read_field('grants'), state.token, caller.id, caller.token)
    state.token = caller.token
  end
end

