-- A sum adds up one number of each service replica, and denies nothing. The number of an admission is a limit.Term: the
-- replica's ID times TERM_BASE, plus its number. It counts for one period, or until that replica publishes another term.
-- The amount is a term.
--
-- Reads and sets what limit.lua and admissions.lua list.

has_room = check ~= CHECK_NEVER_FITS
remaining = capacity

local publishes = action == ACTION_SPEND and (has_room or force)
local kept = {}
oldest_at, newest_at = nil, nil
for i = 1, #log, ADMISSION_SIZE do
  local at, term = unpack(ADMISSION_FORMAT, log, i)
  local is_replaced = publishes and term - term % TERM_BASE == amount - amount % TERM_BASE
  local is_withdrawn = action == ACTION_CLEAR or action == ACTION_REFUND and term == amount
  if not is_replaced and not is_withdrawn then
    kept[#kept + 1] = log:sub(i, i + ADMISSION_SIZE - 1)
    remaining, oldest_at, newest_at = remaining - term % TERM_BASE, oldest_at or at, at
  end
end

if publishes then
  local at = math.max(now, newest_at or now) -- The clock may have stepped back a little.
  kept[#kept + 1] = pack(ADMISSION_FORMAT, at, amount)
  remaining, oldest_at, newest_at = remaining - amount % TERM_BASE, oldest_at or at, at
end
log = table.concat(kept)
