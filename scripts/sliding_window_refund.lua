-- Takes tokens off the admissions of a sliding window. Admissions are named by their offsets in the log.
--
-- Reads: now, period, action, amount, charged_at
-- Updates: log, oldest_at, newest_at, remaining

-- Takes as much of the amount as possible off admission i. If that leaves it no tokens, it is removed.
local function take_off(i)
  local at, tokens = unpack(ADMISSION_FORMAT, log, i)
  local returned = math.min(amount, tokens)
  local admission = returned < tokens and pack(ADMISSION_FORMAT, at, tokens - returned) or ''
  log = log:sub(1, i - 1) .. admission .. log:sub(i + ADMISSION_SIZE)
  amount, remaining = amount - returned, remaining + returned
end

local newest = #log - ADMISSION_SIZE + 1

if action == ACTION_REFUND then
  -- It is not known when the tokens were charged, so they come off the newest admissions.
  for i = newest, 1, -ADMISSION_SIZE do
    take_off(i)
    if amount == 0 then break end
  end

elseif action == ACTION_RETURN_PREFETCHED and charged_at + PREFETCH_TIME + period > now then
  -- They have not expired, so they are in the oldest admission that is late enough, or in the newest of several with that time.
  -- What that one lacks comes off older ones.
  local holder, holder_at
  for i = newest, 1, -ADMISSION_SIZE do
    local at = unpack(TIME_FORMAT, log, i)
    if at < charged_at + PREFETCH_TIME then break end
    if at ~= holder_at then holder, holder_at = i, at end
  end
  if holder then
    for i = holder, 1, -ADMISSION_SIZE do
      take_off(i)
      if amount == 0 then break end
    end
  end

elseif action == ACTION_TIMED_REFUND and charged_at + period > now then
  -- The admission that holds the charge can be later than it: behind prefetched tokens, and by having been joined with later
  -- charges. Begin with the oldest that can hold it, so that a wrong choice frees the tokens that would expire first.
  local latest_admitted = period >= MIN_PREFETCH_WINDOW and charged_at + PREFETCH_TIME or charged_at
  local i = newest + ADMISSION_SIZE
  while i > 1 and unpack(TIME_FORMAT, log, i - ADMISSION_SIZE) >= charged_at do i = i - ADMISSION_SIZE end
  while amount > 0 and i <= #log and (unpack(TIME_FORMAT, log, i) - latest_admitted) * WINDOW_PARTS < period do
    take_off(i) -- If some of the amount is left, the next admission has moved to i.
  end
end

oldest_at, newest_at = nil, nil
if log ~= '' then oldest_at, newest_at = unpack(TIME_FORMAT, log), unpack(TIME_FORMAT, log, #log - ADMISSION_SIZE + 1) end
