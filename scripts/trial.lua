-- Tries one bucket of a request. A trial assumes that its request is allowed. The verdict on the request is known after its
-- last bucket, and trials that may not hold wait for that.
--
-- Reads: k, key, value, role, place
-- Updates: evaluate, position, verdict, waiting, values, ttls, replies

-- Evaluates the bucket that is described at a position of the argument and holds a value, which is false for a new bucket. It
-- writes nothing. A trial has only those two arguments. It returns:
--
--   position     where the argument continues
--   outcome      what a trial has found: see bucket.lua
--   reply        a result for each limit
--   value, ttl   what to write and for how many milliseconds, or nil
evaluate = evaluate or function(position, value, is_second_pass, is_allowed, bucket_has_room)
  --#include bucket.lua
end

local bucket_position = position + ROLE_AND_PLACE_SIZE
local next_position, outcome, reply, new_value, ttl = evaluate(bucket_position, value)
if outcome == OUTCOME_NO_ROOM then
  --#include expiry.lua
end
position, replies[k] = next_position, reply

if outcome == OUTCOME_UNREADABLE then
  verdict = REQUEST_UNREADABLE
elseif verdict == REQUEST_ALLOWED then
  local lacks_room = outcome == OUTCOME_NO_ROOM or outcome == OUTCOME_NO_ROOM_BUT_CHANGED
  if role == ROLE_DENIES or lacks_room and role ~= ROLE_ADVISES then verdict = REQUEST_DENIED end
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
