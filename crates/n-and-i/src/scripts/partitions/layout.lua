-- The encoding of the group's hash. Only this file and codecs.lua know the order or the width of a
-- stored value. `table` and the records are read by column, also by the workers of another release
-- during a rollout, so the widths must not change.
--
--   table      the header: all that a plain renewal needs to know about the group
--   more       the group's other counters
--   free       partitions without an owner
--   unknown    partitions that may still be leased from an earlier era
--   refused    workers that were recently refused for their terms
--   w<worker>  a worker's record
--   s<slot>    a worker's id and name. Slots count from 0 without gaps, so a sweep can page through them.
--   q<ticket>  the id of a worker in the standby queue
--   grants     the latest grants: a fencing token, and then the worker and the token of each later one
--   group      a constant that makes workers of any other protocol refuse the group
--
-- Only a group with notes, a plan or commands has the next fields. ../view/receipts.lua explains
-- receipts.
--
--   n<worker>  the text of a worker's note
--   p<worker>  the text of a worker's part of the plan
--   v<worker>  a worker's receipt: a ticket, its note's number, its part's stamp and its command
--   stamp      rises with each published note
--   plan       the plan's stamp and header
--   body       the plan's body
--   command    the stamp of the latest command
--
-- `split_` and `join_` functions keep values as text, which is cheaper than converting them. A number
-- with leading zeros needs `tonumber`, because arithmetic in gopher-lua reads it as octal.

local STANDBY, MEMBER, LEAVING = 'w', 'm', 'l'
-- The id of a server that cannot detect data loss.
local NO_SERVER_ID = '-'
-- The format of answer numbers and times.
local PADDED = '%016.0f'

-- Returns the interval in microseconds. The stored terms have the interval in milliseconds, the
-- partition count and the protocol version, as in '0000005000 00256 2'.
local function interval_of(terms)
  return tonumber(sub(terms, 1, 10)) * 1000
end

-- Returns the header's values as text. `new_table` in era.lua describes most of them.
-- `stable_generation` is the membership generation while the group has nothing to rebalance, and a
-- placeholder otherwise.
local function split_header(header)
  return
    sub(header, 1, 18), -- terms
    sub(header, 20, 52), -- era
    sub(header, 54, 62), -- stable_generation
    sub(header, 64, 79), -- oldest_answer
    sub(header, 81, 85), -- members
    sub(header, 87, 102), -- watermark
    sub(header, 104, 119), -- answers
    sub(header, 121, 136), -- last_request
    sub(header, 137) -- trailer
end

local function join_header(terms, era, stable_generation, oldest_answer, members, watermark, answers, last_request, trailer)
  return terms .. ' ' .. era .. ' ' .. stable_generation .. ' ' .. oldest_answer .. ' ' .. members .. ' ' .. watermark
    .. ' ' .. answers .. ' ' .. last_request .. trailer
end

-- The header's trailer summarizes the refused workers. Returns when the trailer is outdated, and
-- the part that replies carry.
local function split_trailer(trailer)
  if trailer == '' then
    return math.huge, ''
  end
  local deadline, summary = match(trailer, '^ (%d+)(.*)')
  return deadline + 0, summary
end

-- Returns the number of the latest answer to a worker, from the text of its record.
local function answer_of(line)
  return sub(line, 37, 52)
end

-- Returns the values of a worker's record that a plain renewal needs, and the unparsed rest.
local function split_record(line)
  return
    sub(line, 1, 9), -- stable_generation
    sub(line, 11, 19), -- revision
    sub(line, 21, 35), -- number
    answer_of(line),
    sub(line, 54) -- rest
end

-- Matches the `rest` of a member's record, and captures the generation of its target.
local MEMBER_GENERATION = '^m %d+ %d+ %d+ (%d+)' -- luacheck: ignore 211 (unused in the view script)

-- Matches `more` if the server detects data loss and no sweep runs. Captures the generation and the
-- vacancies.
local QUIET_MORE = '^%x+ %d+ %d+ %-1 %d+ (%d+) %d+ %d+ %d+ %d+ %d+ (%S+)' -- luacheck: ignore 211 (unused in the view script)

-- Matches the id of the era's server in `more`.
local MORE_SERVER = '^%S+'

-- Matches `more`, and captures the greatest fencing token.
local MORE_TOKEN = '^%S+ (%d+)' -- luacheck: ignore 211 (unused in the view script)

local function join_record(stable_generation, revision, number, answer, rest)
  return stable_generation .. ' ' .. revision .. ' ' .. number .. ' ' .. answer .. ' ' .. rest
end

-- Returns the stamp that a field starts with, or '0' if the field is missing or damaged. Lua counts
-- exactly up to 2^53.
local function stamp_of(text)
  local digits = text and match(text, '^[1-9]%d*')
  return digits and digits + 0 < 2 ^ 53 and digits or '0'
end

-- Returns the plan's stamp and header in valid syntax, even if the field is damaged.
local function sanitize_plan(plan)
  return stamp_of(plan) .. ' ' .. (match(plan, ' ([ -~]*)') or '')
end

-- Returns the end of a reply: the receipt without its ticket, and the plan's stamp and header. No
-- lease depends on these, so a damaged field is replaced by a default and does not fail the
-- renewal.
local function join_advice(receipt, plan)
  local numbers = receipt and match(receipt, '^%d+ (%d+/%d+/%-?%d+)$') or '0'
  return plan and numbers .. ' p ' .. sanitize_plan(plan) or numbers
end

-- Returns the view's version, which tells a worker whether its cached list of owners is outdated.
-- It is not stored, but is a digest of the table. A grant raises the token, and a release, an
-- eviction or a claim changes the unowned partitions.
local function join_version(era, generation, token, stamp, free, unknown)
  local version = era .. '/' .. generation .. '/' .. token .. '/' .. stamp_of(stamp)
  if free == '' and unknown == '' then
    return version
  end
  return format('%s/%d/%d/%s', version, #free, #unknown, redis.sha1hex(sub(free, 1, 4096) .. sub(unknown, 1, 4096)))
end

