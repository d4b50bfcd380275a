-- Decides a batch of requests, one after the other. A request charges all of its buckets or none.
--
-- This is the main file of the script. assemble.go replaces each line "--#include" with the file that it names, and each name
-- in capitals with its value from constants.go. Files are included instead of called because Redis creates every function anew
-- for each run of a script. Each file begins with the variables that it reads and sets.
--
--   decide.lua                         requests, GET and SET
--     arithmetic.lua
--     bucket.lua                       one bucket: its stored value, and its limits
--       convert.lua, old_buckets.lua   values that were written under other limits, or by older releases
--       limit.lua                      one limit
--         token_bucket.lua
--         fixed_window.lua, calendar.lua
--         admissions.lua               what the next three algorithms share
--           sliding_window.lua, sliding_window_refund.lua
--           running.lua
--           sum.lua
--         old_sliding_window.lua
--     settle.lua                       buckets that have waited for the verdict on their request
--
-- KEYS are the buckets of all requests, in order. ARGV[1] is described in argument.go, and the reply in reply.go.
--
-- Redis TIME is the only clock, and it is read once for the whole batch. Times are in microseconds since the epoch. A Lua
-- number is a double, which is exact up to 2^53, so every number here is an integer below that.

local pack, unpack = struct.pack, struct.unpack

--#include arithmetic.lua

local time = redis.call('TIME')
local now = time[1] * SECOND + time[2]
local argument = ARGV[1]
if not argument then return '' end -- This is a connection check.

-- Evaluates the bucket that is described at a position of the argument and holds a value, which is false for a new bucket. It
-- writes nothing. A trial has only those two arguments. It returns:
--
--   position     where the argument continues
--   outcome      what a trial has found: see bucket.lua
--   reply        a result for each limit
--   value, ttl   what to write and for how many milliseconds, or nil
local function evaluate(position, value, is_second_pass, is_allowed, bucket_has_room)
  --#include bucket.lua
end

-- Each key is read once and written at most once. Until the end of the batch, its value and its new TTL are kept here.
local values, ttls = {}, {}
local replies = {''} -- for each of KEYS

-- Each bucket has a trial, which assumes that its request is allowed. The verdict on the request is known after its last
-- bucket. Trials that may not hold wait for that.
local verdict, waiting = REQUEST_ALLOWED, nil
local keys, position = KEYS, 1

for k = 1, #keys do
  local key = keys[k]
  local value = values[key]
  if value == nil then
    value = redis.pcall('GET', key)
    if value and #value == 0 and value.err then -- An error is a table, which has no length.
      if value.err:find('WRONGTYPE', 1, true) ~= 1 then return value end
      value = '' -- This is not a bucket either, and fails only the requests that use this key.
    end
  end

  local role, place = argument:byte(position, position + 1)
  local bucket_position = position + ROLE_AND_PLACE_SIZE
  local next_position, outcome, reply, new_value, ttl = evaluate(bucket_position, value)
  position, replies[k] = next_position, reply

  if outcome == OUTCOME_UNREADABLE then
    verdict = REQUEST_UNREADABLE
  elseif verdict == REQUEST_ALLOWED then
    local lacks_room = outcome == OUTCOME_NO_ROOM or outcome == OUTCOME_NO_ROOM_BUT_CHANGED
    if role == ROLE_DENIES or lacks_room and role == ROLE_VOTES then verdict = REQUEST_DENIED end
  end

  -- The trial of the last bucket need not wait if it holds. Most requests have only that one.
  if place == PLACE_LAST and outcome == OUTCOME_ROOM and verdict == REQUEST_ALLOWED then
    if new_value then values[key], ttls[key] = new_value, ttl else values[key] = value end
  elseif place == PLACE_LAST and outcome == OUTCOME_NO_ROOM and verdict ~= REQUEST_UNREADABLE then
    values[key] = value
  else
    values[key], waiting = value, waiting or {}
    waiting[#waiting + 1] = {k = k, position = bucket_position, outcome = outcome, value = new_value, ttl = ttl}
  end

  if place == PLACE_LAST then
    if waiting then
      --#include settle.lua
    end
    verdict, waiting = REQUEST_ALLOWED, nil
  end
end

-- Redis would format a number as a fraction, which is slow. Buckets of one policy often have the same TTL.
local last_ttl, ttl_text
for key, ttl in next, ttls do
  if ttl ~= last_ttl then last_ttl, ttl_text = ttl, ('%d'):format(ttl) end
  redis.call('SET', key, values[key], 'PX', ttl_text)
end

local results = #keys == 1 and replies[1] or table.concat(replies)
return results .. pack(TIME_FORMAT, now)
