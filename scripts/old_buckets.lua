-- Buckets that release 9bc9875 wrote (format 1). Its replicas take every other format for a new bucket, so a bucket with one
-- limit keeps this one until it is full and its key expires. A sliding window that is always in use takes the current format
-- when it ends on another day (UTC) than it began.
--
-- The value is the number of the algorithm and three numbers: at, level and rest. For a token bucket they mean what they mean
-- today. old_sliding_window.lua describes those of a sliding window. Large numbers take a wider value, whose first byte is
-- greater by OLD_WIDE_MARK.
--
-- To drop the support of that release, delete these two files, what convert.lua uses of them, and to_old_format. Buckets that
-- still have format 1 are then unreadable until their keys expire.
--
-- Reads: now
-- Defines: old_bucket, keeps_old_format, old_numbers, upgrade_old_bucket, encode_old_bucket

-- Returns the algorithm and the numbers of a value of format 1, or nil if it has another format.
local function old_bucket(value)
  local old = {}
  if #value == OLD_SMALL_SIZE then
    old.algorithm, old.at, old.level, old.rest = unpack(OLD_SMALL_FORMAT, value)
  elseif #value == OLD_WIDE_SIZE then
    old.algorithm, old.at, old.level, old.rest = unpack(OLD_WIDE_FORMAT, value)
    old.algorithm = old.algorithm - OLD_WIDE_MARK
  end
  if old.algorithm == TOKEN_BUCKET or old.algorithm == SLIDING_WINDOW then return old end
  return nil
end

local function keeps_old_format(old, period)
  local window_end = old.at + period
  return old.algorithm == TOKEN_BUCKET or window_end > now or math.floor(window_end / DAY) == math.floor(old.at / DAY)
end

-- Returns the numbers of an old bucket as a state, for token_bucket.lua or old_sliding_window.lua.
local function old_numbers(old)
  return pack(NUMBERS_STATE_FORMAT, NUMBERS_STATE_SIZE, old.algorithm, old.at, old.level, old.rest)
end

-- Returns the state of an old bucket in the current format. The tokens of a sliding window are spread evenly over their windows.
local function upgrade_old_bucket(old, period)
  if old.algorithm == TOKEN_BUCKET then return old_numbers(old) end
  local log = ''
  for _, window in ipairs({{start = old.at - period, tokens = old.rest}, {start = old.at, tokens = old.level}}) do
    for part = 1, WINDOW_PARTS do
      local tokens = math.floor(window.tokens * part / WINDOW_PARTS) - math.floor(window.tokens * (part - 1) / WINDOW_PARTS)
      local at = math.min(now, window.start + math.ceil(period * part / WINDOW_PARTS))
      if tokens > 0 then log = log .. pack(ADMISSION_FORMAT, at, tokens) end
    end
  end
  return pack(STATE_HEADER_FORMAT, ALGORITHM_SIZE + #log, SLIDING_WINDOW) .. log
end

-- Turns a state like that of old_numbers into a value of format 1.
local function encode_old_bucket(state)
  local _, algorithm, at, level, rest = unpack(NUMBERS_STATE_FORMAT, state)
  if level < 0 then return state:sub(LENGTH_SIZE + 1) end -- Format 1 knows no debt, so this is format 2.
  local is_small = level <= OLD_SMALL_MAX_LEVEL and rest <= OLD_SMALL_MAX_REST
  if is_small then return pack(OLD_SMALL_FORMAT, algorithm, at, level, rest) end
  return pack(OLD_WIDE_FORMAT, algorithm + OLD_WIDE_MARK, at, level, rest)
end
