-- The first argument names the request. ../view.rs writes the others.
local stored = try('HMGET', key, 'table', 'more')
local header, more = stored[1], stored[2]
-- A group that shares by pairs keeps a string under this key.
if stored.err and not string.find(stored.err, 'WRONGTYPE') then
  return stored
elseif not header then
  return 'none'
elseif not (more and layout.is_known(header)) then
  return redis.error_reply('BADGUARD ' .. key .. ' holds a lease table of an unknown format')
elseif ARGV[1] == 'publish' or ARGV[1] == 'report' then
  return publish(ARGV[2], ARGV[3], ARGV[4], ARGV[1] == 'publish')
elseif ARGV[1] == 'propose' then
  return propose(ARGV[2], ARGV[3], ARGV[4] == 'true' and ARGV[5], 6)
elseif ARGV[1] == 'part' then
  return read_part(ARGV[2])
end

local state = layout.decode_table(header, more)
if ARGV[1] == 'version' then
  return 'version ' .. read_version(state)
elseif ARGV[1] == 'changes' then
  return ARGV[2] == state.era and read_changes(state, ARGV[3] + 0, 4) or 'version ' .. read_version(state)
elseif ARGV[1] == 'command' then
  return command(ARGV[2] == state.era, ARGV[3], ARGV[4], ARGV[5] == 'true')
end
return read_page(state, ARGV[2] and ARGV[2] + 0)
