-- What the algorithms share whose state is a log of admissions. An admission is a time and a number, and counts for one period
-- from that time. The log is a string of admissions in ADMISSION_FORMAT, oldest first.
--
-- Reads and sets what limit.lua lists. Each included algorithm also reads and updates:
--   log         the admissions that still count
--   oldest_at   the time of the first of them, nil if there is none
--   newest_at   the time of the last of them, nil if there is none
-- It sets has_room, wait, remaining and prefetched, and until_next if that is not when the oldest admission expires.

local log, oldest_at, newest_at = '', nil, nil

if value then
  local first = offset + STATE_HEADER_SIZE
  offset = offset + LENGTH_SIZE + unpack(LENGTH_FORMAT, value, offset)

  -- Skip the admissions that have expired.
  for i = first, offset - 1, ADMISSION_SIZE do
    local at = unpack(TIME_FORMAT, value, i)
    if at + period > now then
      log = value:sub(i, offset - 1)
      oldest_at, newest_at = at, unpack(TIME_FORMAT, value, offset - ADMISSION_SIZE)
      break
    end
  end

  -- Prefetched tokens are admitted a little ahead of now. Anything later means that the clock has stepped back.
  if newest_at and newest_at > now + PREFETCH_TIME then
    local admissions = {}
    for i = 1, #log, ADMISSION_SIZE do
      local at, number = unpack(ADMISSION_FORMAT, log, i)
      admissions[#admissions + 1] = pack(ADMISSION_FORMAT, math.min(at, now), number)
    end
    log, oldest_at, newest_at, stepped_back = table.concat(admissions), math.min(oldest_at, now), now, true
  end
end

if algorithm == SLIDING_WINDOW then
  --#include sliding_window.lua
elseif algorithm == RUNNING then
  --#include running.lua
else
  --#include sum.lua
end

if log == '' then
  until_next, until_full = 0, 0
else
  until_next = until_next or oldest_at + period - now
  until_full = newest_at + period - now
end

state = pack(STATE_HEADER_FORMAT, ALGORITHM_SIZE + #log, algorithm) .. log
