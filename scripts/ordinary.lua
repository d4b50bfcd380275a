-- Decides an ordinary request, which most are: it has one bucket, spends from each of its limits if all have room, and does
-- not prefetch. isOrdinary in argument.go finds those. Such a request needs no verdict and no second pass, so this is a short
-- form of bucket.lua, with the same reply and the same stored bytes.
--
-- It leaves the request undecided, and changes nothing, if the value has to be converted or the clock has stepped back.
--
-- Reads: now, argument, position, value
-- Sets, if it has decided: position, reply, and also new_value and ttl if the request is allowed

local limit_count, labels, limit_position = unpack(ORDINARY_BUCKET_FORMAT, argument, position + ORDINARY_BUCKET_OFFSET)

if not value or value:sub(-#labels) == labels then
  local operation, action, check = OPERATION_REQUEST, ACTION_SPEND, CHECK_NEED
  local force, prefetch, charged_at, to_old_format = false, 0, 0, nil
  local states, results = nil, nil
  local longest_until_full = 1 -- Redis rejects a TTL of 0.
  local all_have_room = true
  local offset = FIRST_STATE_OFFSET

  for _ = 1, limit_count do
    local algorithm, capacity, refill, period, need, amount, calendar, next_position =
      unpack(ORDINARY_LIMIT_FORMAT, argument, limit_position)
    limit_position = next_position

    --#include limit.lua

    if stepped_back then
      results = nil
      break
    end

    local result
    if has_room then
      result = pack(RESULT_FORMAT, RESULT_ALLOWED, remaining, until_next)
    else
      result, all_have_room = pack(RESULT_FORMAT, RESULT_DENIED, remaining, wait), false
    end
    if states then
      states, results = states .. state, results .. result
    else
      states, results = state, result
    end
    if until_full > longest_until_full then longest_until_full = until_full end
  end

  if results then
    position, reply = limit_position, results
    if all_have_room then
      new_value = VALUE_PREFIX .. states .. labels
      ttl = (longest_until_full + -longest_until_full % MILLISECOND) / MILLISECOND -- rounded up
    end
  end
end
