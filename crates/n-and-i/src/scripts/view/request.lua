-- The view: stores notes, plans and commands, or reads the group. It never changes the lease table
-- or the key's time to live, and no lease depends on what it stores.
--
-- ../view.rs concatenates this file, ../replica.lua, the lease table's layout.lua and codecs.lua, and
-- the other files of this folder. `Notes` in n-and-i-core is the reference implementation.
-- luacheck: ignore 211/STANDBY 211/MEMBER 211/LEAVING 211/split_trailer (only the lease script uses these)
local call, try = redis.call, redis.pcall
local format, match, sub = string.format, string.match, string.sub

-- The group's hash.
local key = KEYS[1]
local time = call('TIME')
local now = time[1] * 1000000 + time[2]

