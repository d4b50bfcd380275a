-- A concurrency limit allows up to capacity requests at a time. Each has an admission, whose number is its slot ID, until the
-- slot is released or one period has passed. The amount is a slot ID.
--
-- Reads and sets what limit.lua and admissions.lua list.

has_room = check == CHECK_NOTHING or need <= capacity - #log / ADMISSION_SIZE

if action == ACTION_CLEAR then
  log, oldest_at, newest_at = '', nil, nil
elseif action ~= ACTION_NONE and (has_room or force) then
  -- Find the slot. The bytes of its ID can also occur by chance where no number begins.
  local id = pack(NUMBER_FORMAT, amount)
  local found = log:find(id, 1, true)
  while found and (found - 1) % ADMISSION_SIZE ~= TIME_SIZE do found = log:find(id, found + 1, true) end

  -- Remove it, also if it is about to be taken: a request that is repeated holds only one slot.
  if found then
    local start = found - TIME_SIZE
    log, oldest_at, newest_at = log:sub(1, start - 1) .. log:sub(start + ADMISSION_SIZE), nil, nil
    if log ~= '' then oldest_at, newest_at = unpack(TIME_FORMAT, log), unpack(TIME_FORMAT, log, #log - ADMISSION_SIZE + 1) end
  end

  if action == ACTION_SPEND then
    local at = now
    if newest_at and newest_at > at then at = newest_at end -- The clock has stepped back a little.
    log, oldest_at, newest_at = log .. pack(ADMISSION_FORMAT, at, amount), oldest_at or at, at
  end
end

remaining = capacity - #log / ADMISSION_SIZE
if force then has_room = check == CHECK_NOTHING or need <= remaining end

if not has_room and check ~= CHECK_NEVER_FITS then
  local must_expire = need - remaining
  wait = unpack(TIME_FORMAT, log, (must_expire - 1) * ADMISSION_SIZE + 1) + period - now
end
