-- Finds the window of a calendar in which now lies, like Calendar.around in pkg/limit.
--
-- Reads: now, period, calendar
-- Sets: window_start, window_end

local kind = calendar:byte()

if kind == CALENDAR_WEEKS then
  local _, days_after_monday = unpack(WEEKS_FORMAT, calendar)
  window_start = now - (now + period + MONDAY_TO_EPOCH - days_after_monday * DAY) % period
  window_end = window_start + period

elseif kind == CALENDAR_MONTHS then
  -- Returns the start of a month in UTC. Month 0 is January 1970. This is the days_from_civil algorithm: years are counted from
  -- March, so that a leap day is the last day of one, and every five months from March on have 153 days.
  local function month_start(month)
    local since_march = (month - MARCH) % MONTHS_PER_YEAR
    local year = EPOCH_YEAR + (month - MARCH - since_march) / MONTHS_PER_YEAR
    local leap_days = (year - year % 4) / 4 - (year - year % 100) / 100 + (year - year % 400) / 400
    local fifths_of_days = 153 * since_march + 2
    local day_of_year = (fifths_of_days - fifths_of_days % 5) / 5
    return (DAYS_PER_YEAR * year + leap_days + day_of_year - DAYS_FROM_YEAR_ZERO_TO_EPOCH) * DAY
  end

  local _, months, months_after_january = unpack(MONTHS_FORMAT, calendar)
  local month = (now - now % MEAN_MONTH) / MEAN_MONTH -- This is off by one at most.
  month = month - (month - months_after_january) % months
  window_start, window_end = month_start(month), month_start(month + months)
  if now < window_start then
    window_start, window_end = month_start(month - months), window_start
  elseif now >= window_end then
    window_start, window_end = window_end, month_start(month + 2 * months)
  end

else -- CALENDAR_TWO_WINDOWS
  -- Redis knows no time zones, so the service has computed two adjacent windows. The clock of Redis chooses between them.
  local _, first_start, boundary, second_end = unpack(TWO_WINDOWS_FORMAT, calendar)
  if now < first_start then -- The clocks are far apart: continue with windows of one period.
    window_start = now - (now - first_start) % period
    window_end = window_start + period
  elseif now < boundary then
    window_start, window_end = first_start, boundary
  elseif now < second_end then
    window_start, window_end = boundary, second_end
  else -- The clocks are far apart in the other direction.
    window_start = now - (now - second_end) % period
    window_end = window_start + period
  end
end
