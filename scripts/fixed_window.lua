-- A fixed window allows up to capacity tokens in each window of the clock, and all of them again in the next one.
--
-- Its state is three numbers: at, the start of the window; used, the tokens spent in it; and calendar_end, the end of the window
-- if it has a calendar, or else NO_CALENDAR_END.
--
-- The plain window is the one that the limit would have without its calendar. Older service replicas know only that one, and
-- keep a count whose at lies in it. So at is never before the start of the plain window.
--
-- Reads and sets what limit.lua lists, and reads calendar.

local at, used, calendar_end = NEVER_WRITTEN, 0, NO_CALENDAR_END
if value then at, used, calendar_end, offset = unpack(NUMBERS_FORMAT, value, offset + STATE_HEADER_SIZE) end
stepped_back = at > now

local plain_start = now - now % period
if period % WEEK == 0 then plain_start = now - (now + MONDAY_TO_EPOCH) % period end
if plain_start <= NEVER_WRITTEN then plain_start = NEVER_WRITTEN + 1 end

-- Move the state into the current window. A count whose own window has not ended is kept when the calendar changes.
local keeps_count = at >= plain_start or calendar_end > now and calendar_end - at <= period + ZONE_SLACK
local window_end
if calendar == NO_CALENDAR then
  window_end = plain_start + period
  at, calendar_end = plain_start, NO_CALENDAR_END
else
  local window_start
  --#include calendar.lua
  local began_within = at ~= NEVER_WRITTEN and at >= window_start
  keeps_count = began_within or calendar_end > now or calendar_end == NO_CALENDAR_END and keeps_count
  at, calendar_end = window_start > plain_start and window_start or plain_start, window_end
end
if not keeps_count then used = 0 end

has_room = check == CHECK_NOTHING or used + need <= capacity

if action == ACTION_SPEND then
  if has_room or force then
    if used + amount > capacity then amount = within_debt(amount, capacity - used, capacity) end
    used = used + amount
    if force then has_room = check == CHECK_NOTHING or used + need <= capacity end
  end

  if prefetch > 0 and has_room and capacity - used >= PREFETCH_RESERVE * prefetch and window_end - now >= PREFETCH_TIME then
    used, prefetched = used + prefetch, true
  end
elseif action == ACTION_REFUND or action == ACTION_RETURN_PREFETCHED and charged_at >= at then
  used = math.max(0, used - amount)
end

remaining, wait = capacity - used, window_end - now
until_full = used > 0 and wait or 0
until_next = until_full

state = pack(NUMBERS_STATE_FORMAT, NUMBERS_STATE_SIZE, FIXED_WINDOW, at, used, calendar_end)
