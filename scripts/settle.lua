-- Settles the trials that have waited for the verdict on their request. A trial holds if its bucket has room and the request is
-- allowed, or if the bucket has no room and stays as it is. Any other bucket gets a second pass.
--
-- Reads: verdict, waiting, keys, evaluate
-- Updates: values, ttls, replies

local is_allowed = verdict == REQUEST_ALLOWED

for i = 1, #waiting do
  local trial = waiting[i]
  local key, new_value, ttl = keys[trial.k], trial.value, trial.ttl
  local holds = trial.outcome == OUTCOME_ROOM and is_allowed or trial.outcome == OUTCOME_NO_ROOM

  if verdict == REQUEST_UNREADABLE then -- Nothing is charged.
    local limit_count = #replies[trial.k] / RESULT_SIZE
    replies[trial.k], new_value = pack(RESULT_FORMAT, RESULT_UNREADABLE, 0, 0):rep(limit_count), nil
  elseif not holds then
    local is_second_pass, has_room = true, trial.outcome ~= OUTCOME_NO_ROOM_BUT_CHANGED
    local _
    _, _, replies[trial.k], new_value, ttl = evaluate(trial.position, values[key], is_second_pass, is_allowed, has_room)
  end

  if new_value then values[key], ttls[key] = new_value, ttl end
end
