-- Buckets that release 9bc9875 wrote (format 1). Its replicas take every other format for a new bucket, so a bucket with one
-- limit keeps this one until it is full and its key expires. A sliding window that is always in use takes the current format
-- when it ends on another day (UTC) than it began.
--
-- To drop the support of that release, delete this file, what convert.lua uses of it, and legacy in decide.lua. Buckets that
-- still have format 1 are then unreadable until their keys expire.
--
-- The value has the number of the algorithm, at, level and rest. These are the numbers of a token bucket today. A
-- sliding window had two counters: level is what it admitted since at, and rest what it admitted in the window before,
-- which was taken as evenly spread. Large numbers take a wider value, which has 128 more in the first byte.
local function old_bucket(raw)
  local SMALL, WIDE, DAY = '>BI7I5I2', '>BI7I7I7', 86400e6
  local floor, min, max = math.floor, math.min, math.max
  local form, algorithm = SMALL, raw:byte(1)
  if #raw == 22 then form, algorithm = WIDE, algorithm - 128 end
  if #raw ~= 15 and #raw ~= 22 or algorithm ~= 1 and algorithm ~= 2 then return nil end
  local old, _, at, level, rest = {algorithm = algorithm}, unpack(form, raw)

  local function encode(at, level, rest)
    if level < 0 then return pack('>BI7i7I7', 1, at, level, rest) end -- Format 1 knows no debt.
    if level < 2 ^ 40 and rest < 2 ^ 16 then return pack(SMALL, algorithm, at, level, rest) end
    return pack(WIDE, algorithm + 128, at, level, rest)
  end

  function old.keeps_format(period)
    return algorithm == 1 or at + period > now or floor((at + period) / DAY) == floor(at / DAY)
  end

  -- Returns the state in the current format, without its length.
  function old.upgrade(period)
    if algorithm == 1 then return pack('>BI7i7I7', 1, at, level, rest) end
    local state = '\2'
    for window, tokens in ipairs({rest, level}) do
      for i = 1, 20 do
        local part = floor(tokens * i / 20) - floor(tokens * (i - 1) / 20)
        local admitted_at = min(now, at + (window - 2) * period + math.ceil(period * i / 20))
        if part > 0 then state = state .. pack('>I7I5', admitted_at, part) end
      end
    end
    return state
  end

  -- The next two functions are like those of limit.lua, but their state is the whole value.
  local function old_token_bucket(_, _, now, _, _, ...)
    local function downgrade(state, ...) return encode(unpack('>I7i7I7', state, 4)), ... end
    return downgrade(token_bucket('', '', now, '\0\22' .. old.upgrade(), 1, ...))
  end

  local function old_sliding_window(_, _, now, _, _, _, capacity, _, period, need, amount, force, prefetch)
    local at, level, rest, elapsed = at, level, rest, now - at
    if elapsed >= 2 * period then at, level, rest = now, 0, 0
    elseif elapsed >= period then at, level, rest = at + period, 0, level
    elseif elapsed < 0 then at = now end
    local left = at + period - now

    local function remaining() return capacity - level - muldiv(rest, left, period - 1, period) end

    local function wait_for(tokens)
      if tokens > capacity then return -1 end
      if tokens < 0 or tokens <= remaining() then return 0 end
      local room = capacity - tokens
      if level > room then return left + period - muldiv(room, period, 0, level) end
      return left - muldiv(room - level, period, 0, rest)
    end

    local wait = wait_for(need)
    if (wait == 0 or force) and prefetch >= 0 then
      level = level + (amount > 0 and within_debt(amount, remaining(), capacity) or amount)
      if level < 0 then level, rest = 0, max(0, rest + level) end
      if force then wait = wait_for(need) end
    end
    local until_next, until_full = max(0, wait_for(max(0, remaining()) + 1)), level > 0 and left + period or rest > 0 and left or 0
    return encode(at, level, rest), 0, wait, remaining(), until_next, until_full, elapsed < 0, false
  end

  old.algorithm_function = algorithm == 1 and old_token_bucket or old_sliding_window
  return old
end

