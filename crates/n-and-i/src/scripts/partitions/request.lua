-- The lease table: serves one request from a worker whose group shares by partitions. The table
-- records which worker owns each partition, and must never give one to two workers. The *caller* is
-- the worker whose request is being applied. docs/reference/glossary.md defines the other words.
--
-- The files of this folder are concatenated into one script, in the order that ../partitions.rs
-- lists. Each uses only the files before it. Start reading at main.lua. expiry.lua explains what
-- happens when a worker crashes.
--
-- This file names the inputs. Times are in microseconds of the server's clock.
local call, try = redis.call, redis.pcall
local format, match, sub = string.format, string.match, string.sub

-- The group's hash.
local key = KEYS[1]
local time = call('TIME')
local now = time[1] * 1000000 + time[2]

local request = {
  -- The group's parameters, as this worker is configured.
  terms = ARGV[1],
  worker = ARGV[2],
  -- A sequence number. It is zero-padded, so it compares as text.
  number = ARGV[3],
  -- The table's era and the revision of the worker's assignment, as the worker last saw them. The
  -- fast path compares the revision as text, which is cheaper than converting it.
  era = ARGV[4],
  padded_revision = ARGV[5],
  -- The expiry watermark, zero-padded. The table numbers its answers, and the worker has waited
  -- long enough to know that all leases from answers up to this one have expired.
  watermark = ARGV[6],
  -- 'stands by', 'stays', 'claims' or 'leaves'. 'keeps' is short for 'stays' from a worker that
  -- owns all partitions that the load balancer's plan gives it.
  intent = ARGV[7],
  -- A plain renewal omits the remaining arguments.
  is_plain = not ARGV[8],
}

-- Reads what only the slow path needs.
local function read_remaining_arguments()
  request.revision = tonumber(request.padded_revision)
  -- The latest answer that renewed the worker's lease, and the greatest fencing token that the
  -- worker knows.
  request.latest_answer = (ARGV[8] or '0') + 0
  request.token = (ARGV[9] or '0') + 0
  -- The partitions that the worker has drained, and those that it was previously assigned.
  request.released = ARGV[10] or ''
  request.previous = ARGV[11] or ''
  -- A worker that is refused, because the group runs on other terms, gets a fingerprint of the
  -- group's state. It sends that back once it has seen it unchanged for a whole lease.
  request.idle_fingerprint = ARGV[12] or ''
  request.worker_name = ARGV[13] or '-'
  -- The partitions of the worker's plan that it lacks. Without a plan, the worker shares by count.
  request.planned = ARGV[14] ~= '-' and ARGV[14]
  if request.intent == 'keeps' then
    request.intent, request.planned = 'stays', ''
  end
  -- Whether a leaving worker keeps running.
  request.is_drained = ARGV[15] == '1'
  -- From a standby: an answer since which every healthy worker has renewed. Otherwise 0.
  request.overdue = (ARGV[16] or '0') + 0
  -- The number of the request that got `latest_answer`, or 0 if that is unknown.
  request.latest_request = (ARGV[17] or '0') + 0
end

