-- Evaluates one bucket. This is the body of evaluate in trial.lua.
--
-- The trial charges each limit that has room. Most requests are allowed, and need nothing more. In a second pass it is known
-- whether the request is allowed and whether all limits of the bucket have room, and each limit is charged accordingly. Only
-- a trial prefetches.
--
-- A denied request and a cost of 0 write nothing, with two exceptions. One is a cost that is charged even if it is denied. The
-- other is a state with a time in the future: the clock was set back, or a Redis replica with a slower clock took over. It is
-- written with the time of now, or the bucket would deny until the clock has caught up. A bucket that has room is also written
-- if debt was forgiven, or the next report would find that debt again.
--
-- The value of a bucket (format 4) is a zero byte, the state of each limit, and the labels. A state is its length in two bytes,
-- the number of its algorithm, and what that algorithm stores. The labels are LABELS_PREFIX and a limit.Label for each state.
-- Releases that know only formats 2 and 3 read the labels as one more sliding window, which they ignore, so they share buckets
-- with this one.
--
-- The outcome of a trial is one of:
--   OUTCOME_ROOM                   all limits have room
--   OUTCOME_ROOM_BUT_NO_PREFETCH   they have, but not all have granted the prefetch, so none may
--   OUTCOME_NO_ROOM                a limit has no room, and the bucket stays as it is
--   OUTCOME_NO_ROOM_BUT_CHANGED    a limit has no room, and one of the two exceptions applies
--   OUTCOME_UNREADABLE             the value is not a bucket
--
-- Reads: now, argument, and the parameters of evaluate

local operation, prefetch, charged_at, limit_count, labels, position = unpack(BUCKET_FORMAT, argument, position)

-- Bring the value into the current format, with one state for each limit.
local is_unreadable, to_old_format = false, nil
if value and value:sub(-#labels) ~= labels then
  --#include convert.lua
  value, to_old_format = convert(value, labels, limit_count, position)
  is_unreadable = not value
end

local is_changed, is_changed_if_denied = false, false
if operation == OPERATION_RESET then value, to_old_format, is_changed = false, nil, true end

local states, reply = nil, nil
local longest_until_full = 1 -- Redis rejects a TTL of 0.
local all_have_room, all_prefetched = true, true
local offset = FIRST_STATE_OFFSET

for _ = 1, limit_count do
  local algorithm, charging, action, check, capacity, refill, period, need, amount, calendar, next_position =
    unpack(LIMIT_FORMAT, argument, position)
  position = next_position

  local force = false
  if is_second_pass then
    local applies = true -- This is limit.Charging.Applies.
    if charging == CHARGE_IF_ADMITTED then
      applies = is_allowed and bucket_has_room
    elseif charging == CHARGE_WHERE_DENIED then
      applies = is_allowed or not bucket_has_room
    end
    if not applies then action = ACTION_NONE end
    force, prefetch = not bucket_has_room, 0
  end

  --#include limit.lua

  local limit_reply
  if prefetched then
    limit_reply = pack(RESULT_FORMAT, RESULT_PREFETCHED, remaining, until_next)
  elseif has_room then
    limit_reply, all_prefetched = pack(RESULT_FORMAT, RESULT_ALLOWED, remaining, until_next), false
  elseif check == CHECK_NEVER_FITS then
    limit_reply, all_have_room = pack(RESULT_FORMAT, RESULT_NEVER_FITS, remaining, until_next), false
  else
    limit_reply, all_have_room = pack(RESULT_FORMAT, RESULT_DENIED, remaining, wait), false
  end
  if states then
    states, reply = states .. state, reply .. limit_reply
  else
    states, reply = state, limit_reply
  end

  if stepped_back then
    is_changed, is_changed_if_denied = true, true
  elseif action ~= ACTION_NONE then
    is_changed = true
    if charging ~= CHARGE_IF_ADMITTED then is_changed_if_denied = true end
  elseif has_forgiven and operation == OPERATION_REQUEST and not force then
    is_changed = true
  end
  if until_full > longest_until_full then longest_until_full = until_full end
end

local outcome
if is_unreadable then
  outcome = OUTCOME_UNREADABLE
elseif all_have_room then
  outcome = (prefetch == 0 or all_prefetched) and OUTCOME_ROOM or OUTCOME_ROOM_BUT_NO_PREFETCH
elseif is_changed_if_denied then
  outcome = OUTCOME_NO_ROOM_BUT_CHANGED
else
  -- The caller looks only at the limits without room, and the trial has not charged those.
  outcome, is_changed = OUTCOME_NO_ROOM, false
end

if not is_changed then return position, outcome, reply end

local new_value = to_old_format and to_old_format(states) or VALUE_PREFIX .. states .. labels
local ttl = (longest_until_full + -longest_until_full % MILLISECOND) / MILLISECOND -- rounded up
return position, outcome, reply, new_value, ttl
