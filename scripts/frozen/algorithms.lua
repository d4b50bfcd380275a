-- The algorithms of pkg/limit/bucket.go, with the same results to the last microsecond. A Lua number is a double, which is
-- exact up to 2^53, so every value here is an integer below that. Times are in microseconds since the epoch.
--
-- Redis creates every function and upvalue anew for each call of the script. So each algorithm is a single function, constants
-- are literals, and (a - a % b) / b stands for floor(a / b). All algorithms take the same arguments:
--
--   before, after             texts to put around the new state; after is empty, or all that follows the stored one
--   now                       the time
--   value, offset             the stored state is at this offset of value; the value is false for a new bucket
--   algorithm, capacity,      the fields of limit.Limit; a fixed window has calendarOf (scripts.go) as refill
--   refill, period
--   need, amount              those of limit.Demand; the amount is charged if the need is met
--   force                     charge the amount in any case, and return the wait as it is afterwards
--   prefetch                  if positive, so many tokens are charged in advance as well; if negative, the amount returns
--                             tokens that were prefetched at the time -prefetch
--
-- and return:
--
--   state, offset             the new state between the two texts, and where the next stored one begins
--   wait                      as limit.Limit.Wait returns it
--   remaining, until_next,    as the functions of these names in Go return them
--   until_full
--   stepped_back              whether the clock has stepped back since the state was stored
--   prefetched                whether the limit allowed the prefetch
--
-- A state is its length in two bytes, the number of the algorithm, and then either at, level and rest of limit.State, or a
-- time and a number for each admission.
--
-- Prefetched tokens are used within 50 ms (limit.AheadTime), and are granted only while 16 times as many are left.
-- docs/decisions/0005-bucket-cache.md explains why they never admit too much.

local pack, unpack = struct.pack, struct.unpack

-- Quotient and remainder of (a * b + c) / d. The quotient is at most 2^52.
local function muldiv(a, b, c, d)
  local product = a * b + c
  if product < 2 ^ 52 then
    local r = product % d
    return (product - r) / d, r
  end
  -- A double cannot hold the product, so double and add over the bits of a.
  local b_remainder, c_remainder = b % d, c % d
  local b_quotient, q, r, bit = (b - b_remainder) / d, 0, 0, 2 ^ 52
  while bit >= 1 do
    q, r = q * 2, r * 2
    if r >= d then q, r = q + 1, r - d end
    if a >= bit then
      a, q, r = a - bit, q + b_quotient, r + b_remainder
      if r >= d then q, r = q + 1, r - d end
    end
    if q >= 2 ^ 52 then return 2 ^ 52, 0 end
    bit = bit / 2
  end
  q, r = q + (c - c_remainder) / d, r + c_remainder
  if r >= d then q, r = q + 1, r - d end
  if q >= 2 ^ 52 then return 2 ^ 52, 0 end
  return q, r
end

-- The part of an amount that can be charged without exceeding the largest debt.
local function within_debt(amount, remaining, tokens)
  return math.max(0, math.min(amount, remaining + math.min(10 * tokens, 1e9)))
end

-- Capacity and level are in microtokens.
local function token_bucket(before, after, now, value, offset, _, capacity, refill, period, need, amount, force, prefetch)
  local at, level, rest, prefetched = 0, capacity, 0, false
  if value then
    local gain
    at, level, rest = unpack('>I7i7I7', value, offset + 3)
    gain, rest = muldiv(now > at and now - at or 0, refill, rest < period and rest or 0, period)
    level = level + gain
    if at == 0 or level >= capacity then level, rest = capacity, 0 end
  end

  local missing = need < 0 and 0 or need * 1e6 - level
  if amount < 0 then
    amount = -amount * 1e6
    -- Without the prefetch the bucket may have overflowed meanwhile, by at most what it has regained.
    if prefetch < 0 then amount = math.max(0, amount - muldiv(math.max(0, now + prefetch), refill, period - 1, period)) end
    level = level + amount
    if level >= capacity then level, rest = capacity, 0 end
  elseif amount > 0 and (missing <= 0 or force) then
    if amount * 1e6 > level then amount = within_debt(amount, math.floor(level / 1e6), math.floor(capacity / 1e6)) end
    level = level - amount * 1e6
    if force then missing = missing + amount * 1e6 end
    if prefetch > 0 and level >= 16e6 * prefetch then
      local regained = muldiv(50e3, refill, 0, period) + 1 -- while the tokens are used; the bucket leaves room for that
      prefetched = regained * 8 <= capacity and muldiv(1e6, refill, 0, period) >= prefetch * 1e6
      if level > capacity - regained then level, rest = capacity - regained, 0 end
      level = level - prefetch * 1e6
    end
  end

  -- The time until n more microtokens are there is muldiv(n - 1, period, round_up, refill).
  local whole, round_up, wait, until_next, until_full = level - level % 1e6, period - rest + refill - 1, 0, 0, 0
  if missing > 0 then wait = need * 1e6 > capacity and -1 or muldiv(missing - 1, period, round_up, refill) end
  if level < capacity then
    local next_level = whole > 0 and whole + 1e6 or 1e6
    until_full = muldiv(capacity - level - 1, period, round_up, refill)
    until_next = next_level < capacity and muldiv(next_level - level - 1, period, round_up, refill) or until_full
  end
  return pack('>c0I3I7i7I7c0', before, 22 * 256 + 1, now, level, rest, after), offset + 24, wait, whole / 1e6, until_next,
    until_full, at > now, prefetched
end

-- At is the start of the window, level the tokens charged in it, and rest its end if it has a calendar.
local function fixed_window(before, after, now, value, offset, _, capacity, calendar, period, need, amount, force, prefetch)
  local at, level, rest, prefetched = 0, 0, 0, false
  if value then at, level, rest = unpack('>I7i7I7', value, offset + 3) end

  local start = now - (period % 604800e6 == 0 and now + 259200e6 or now) % period -- Weeks begin on Monday.
  if start < 1 then start = 1 end
  local ends, continues = start + period, at >= start or rest > now and rest - at <= period + 7200e6
  if calendar ~= 0 then
    local shift, first = calendar % 16, nil
    local months = (calendar - shift) / 16
    if calendar < 0 then -- Redis knows no time zones, so calendarOf in scripts.go has computed two windows.
      local boundary = math.floor(-calendar / 2 ^ 20) * 900e6
      if now < boundary then
        first, ends = boundary - period - (math.floor(-calendar / 1024) % 1024 - 512) * 900e6, boundary
      else
        first, ends = boundary, boundary + period + (-calendar % 1024 - 512) * 900e6
      end
      if now < first or now >= ends then -- The clocks are far apart.
        first = now - (now - (now < first and first or ends)) % period
        ends = first + period
      end
    elseif months == 0 then
      first = now - (now + period + 259200e6 - shift * 86400e6) % period
      ends = first + period
    else
      -- Month 0 is January 1970. Years are counted from March, so that a leap day ends one.
      local function month_start(month)
        local since_march = (month - 2) % 12
        local year, days = 1970 + (month - 2 - since_march) / 12, 153 * since_march + 2
        local leap_days = (year - year % 4) / 4 - (year - year % 100) / 100 + (year - year % 400) / 400
        return (365 * year + leap_days + (days - days % 5) / 5 - 719468) * 86400e6
      end
      local month = (now - now % 2629746e6) / 2629746e6 -- by their mean length, which is off by one at most
      month = month - (month - shift) % months
      first, ends = month_start(month), month_start(month + months)
      if now < first then first, ends = month_start(month - months), first
      elseif now >= ends then first, ends = ends, month_start(month + 2 * months) end
    end
    continues = at >= first and at > 0 or rest > now or rest == 0 and continues
    if first > start then start = first end
  end
  if not continues then level = 0 end

  local fits = need < 0 or level + need <= capacity
  if amount < 0 then
    if prefetch >= 0 or -prefetch >= start then level = math.max(0, level + amount) end
  elseif amount > 0 and (fits or force) then
    level = level + (level + amount > capacity and within_debt(amount, capacity - level, capacity) or amount)
    if force then fits = level + need <= capacity end
    if prefetch > 0 and capacity - level >= 16 * prefetch and ends - now >= 50e3 then
      level, prefetched = level + prefetch, true
    end
  end

  local wait, until_full = fits and 0 or need > capacity and -1 or ends - now, level == 0 and 0 or ends - now
  return pack('>c0I3I7i7I7c0', before, 22 * 256 + 3, start, level, calendar ~= 0 and ends or 0, after), offset + 24, wait,
    capacity - level, until_full, until_full, at > now, prefetched
end

-- The algorithms whose state is a list of admissions, oldest first, each of which counts for one period. Its number is an
-- amount of tokens in a sliding window (2), a slot ID in a concurrency limit (4), and a limit.Term in a sum (5).
local function admissions(before, after, now, value, offset, algorithm, capacity, _, period, need, amount, force, prefetch)
  -- The time of an admission is at a[i] and its number at a[i + 1], for every other i from first to last. Those before changed
  -- are as stored.
  local count = value and (after ~= '' and #value - #after - offset - 2 or unpack('>H', value, offset) - 1) / 12 or 0
  local form = count == 1 and '>I7I5' or count == 2 and '>I7I5I7I5' or ('>I7I5'):rep(count)
  local a = count > 0 and {unpack(form, value, offset + 3)} or {0, 0}
  local first, last, changed, prefetched = 1, 2 * count - 1, 2 * count + 1, false
  local stepped_back = count > 0 and a[last] > now + 50e3
  if stepped_back then
    for i = 1, last, 2 do a[i] = math.min(a[i], now) end
    changed = 1
  end
  while first <= last and a[first] + period <= now do first = first + 2 end

  local remaining, fits = capacity, nil
  if algorithm == 2 then
    for i = first + 1, last + 1, 2 do remaining = remaining - a[i] end
    fits = need < 0 or need <= remaining
    if amount < 0 then
      local from = last -- A refund comes off the latest admissions, and prefetched tokens off the one that has them.
      if prefetch < 0 then
        while from > first and a[from - 2] >= 50e3 - prefetch do from = from - 2 end
        while from < last and a[from + 2] == a[from] do from = from + 2 end
        if from >= first and a[from] < 50e3 - prefetch then from = -1 end
      end
      for i = from, first, -2 do
        local given = math.min(-amount, a[i + 1])
        amount, remaining, a[i + 1], changed = amount + given, remaining + given, a[i + 1] - given, math.min(changed, i)
        if a[i + 1] > 0 then break end
        for k = i, last - 1 do a[k] = a[k + 2] end
        last = last - 2
      end
    elseif amount > 0 and (fits or force) then
      if amount > remaining then amount = within_debt(amount, remaining, capacity) end
      local at = now
      while amount > 0 do -- once for the amount, and once more for the prefetch
        remaining = remaining - amount
        if first <= last and a[last] > at then at = a[last] end
        if first < last and (at - a[last - 2]) * 20 < period then amount = amount + a[last + 1] else last = last + 2 end
        a[last], a[last + 1], amount = at, amount, 0
        if last < changed then changed = last end
        if prefetch > 0 and not prefetched and remaining >= 16 * prefetch and period >= 400e3 then
          at, amount, prefetched = now + 50e3, prefetch, true
        end
      end
    end
  else
    fits = need < 0 or algorithm == 5 or need <= capacity - (last - first + 2) / 2
    if amount ~= 0 and (fits or force) then
      -- Remove the numbers from low to high: this slot, the term of this replica, or all for a number that no slot has.
      local low, high = amount, amount
      if amount < -1e9 then low, high = 0, 2 ^ 40
      elseif amount < 0 then low, high = -amount, -amount
      elseif algorithm == 5 then low, high = amount - amount % 2 ^ 20, amount - amount % 2 ^ 20 + 2 ^ 20 - 1 end
      for i = last, first, -2 do
        if a[i + 1] >= low and a[i + 1] <= high then
          for k = i, last - 1 do a[k] = a[k + 2] end
          last, changed = last - 2, i < changed and i or changed
        end
      end
      if amount > 0 then
        a[last + 2], a[last + 3] = first <= last and a[last] > now and a[last] or now, amount
        last = last + 2
      end
    end
    if algorithm == 4 then
      remaining = capacity - (last - first + 2) / 2
    else
      for i = first + 1, last + 1, 2 do remaining = remaining - a[i] % 2 ^ 20 end
    end
  end
  if force and algorithm ~= 5 then fits = need < 0 or need <= remaining end

  local wait, until_next, until_full = 0, 0, 0
  if first <= last then until_next, until_full = a[first] + period - now, a[last] + period - now end
  if not fits or remaining < 0 then -- Let the oldest admissions expire until there is enough.
    local left = remaining
    for i = first, last, 2 do
      if left < 1 and algorithm == 2 then until_next = a[i] + period - now end
      if left < need and not fits then wait = a[i] + period - now end
      left = left + (algorithm == 2 and a[i + 1] or 1)
    end
    if need > capacity then wait = -1 end
  end

  if changed < first then changed = first end
  local header = ((last - first + 2) * 6 + 1) * 256 + algorithm
  local kept, state = changed > first and value:sub(offset + 6 * first - 3, offset + 6 * changed - 4) or '', nil
  if changed == last then
    state = pack('>c0I3c0I7I5c0', before, header, kept, a[last], a[last + 1], after)
  else
    state = pack('>c0I3c0' .. ('I7I5'):rep((last - changed + 2) / 2), before, header, kept, _G.unpack(a, changed, last + 1)) .. after
  end
  return state, offset + 3 + 12 * count, wait, remaining, until_next, until_full, stepped_back, prefetched
end

