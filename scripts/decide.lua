-- Decides a batch of requests, one after the other, with the functions of limit.lua. A request charges all of its buckets or
-- none. Redis TIME is the only clock, and it is read once for the whole batch. Each bucket is read once and written at most once.
--
-- A request that is denied, and a cost of 0, write nothing, with two exceptions. Costs that are charged always are. And a
-- bucket with a time in the future is written with the time of now: the clock was set back, or a replica with a slower
-- clock took over, and the bucket would deny until the clock has caught up.
--
-- The value of a bucket (format 4) is a zero byte, the state of each limit, and the labels: the bytes 255, 255, 2 and a
-- limit.Label for each state. Releases that know only formats 2 and 3 read the labels as one more sliding window, which they
-- ignore, so they share buckets with this one.
--
-- KEYS are the buckets of all requests, in order. For each of them ARGV[1] has:
--
--   flags      a sum of 1: it is the last bucket of its request; 2: the request is denied already; 4: the bucket alone cannot
--              deny the request; 8: reset the bucket
--   prefetch   as in limit.lua
--   labels     with their length before them
--   limits     42 bytes for each: limit.Demand.When, the algorithm, capacity, refill, period, need and amount
--
-- For each limit the reply has a code, the remaining tokens, and limit.Result.ResetAfter. The codes are 0: denied; 1: admitted;
-- 2: the cost can never fit; 3: a key holds no bucket; 4: admitted with a prefetch, whose time follows. The other end of all
-- this is scripts.go.

local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]
local packed = ARGV[1]

-- Returns a value that has other labels, or an older format, with a state for each of the limits at a position. It returns
-- nothing if the value is no bucket. A value of format 1 may be returned as it is, with the function of its algorithm.
local function convert(value, labels, position)
  -- scripts.go puts old_buckets.lua and convert.lua here.
end

-- Decides bucket k, whose argument is at a position, and the rest of its request. The outcome is true while all buckets admit,
-- false if one denies, and nil if a key holds no bucket. It returns the next k and position, and the outcome of the request.
-- Values and ttls have by key what GET has returned or SET will write.
local function decide(values, ttls, replies, k, position, outcome)
  local flags, prefetch, labels, when, algorithm, capacity, refill, period, need, amount, second =
    unpack('<BdHc0BBddddd', packed, position)
  local key, size = KEYS[k], #labels
  local value, legacy = values[key], nil
  if value == nil then value = redis.pcall('GET', key) end
  local stored = value
  if value and (#value == 0 or value:sub(-size) ~= labels) then -- An error is a table, which has no length.
    if value.err and value.err:sub(1, 9) ~= 'WRONGTYPE' then replies.failed = value end
    value, legacy = convert(#value > 0 and value or '', labels, second - 42)
    if not value then outcome = nil end
  end
  local reset = flags >= 8
  if reset then value, legacy = false, nil end

  -- The first pass charges each limit that has room, which is final if the request is admitted. Otherwise a second pass may be
  -- needed, in which fits tells whether the whole bucket has room.
  local next_k, next_position, fits = k + 1, nil, nil
  while true do
    local new, reply, offset, at, ttl, changed, lacks, forced = '\0', nil, 2, second, 1, reset, nil, nil
    for more = size - 15, 0, -12 do
      if fits ~= nil and (when == 0 and not (outcome and fits) or when == 3 and fits and not outcome) then
        amount = 0 -- This is limit.Charging.Applies.
      end
      local states, next_offset, wait, remaining, until_next, until_full, stepped_back, prefetched =
        (legacy or algorithm == 1 and token_bucket or algorithm == 3 and fixed_window or admissions)(new,
          more == 0 and labels or '', now, value, offset, algorithm, capacity, refill, period, need, amount, fits == false, prefetch)
      local result
      if wait ~= 0 then
        result, lacks = pack('>Bi7I7', wait < 0 and 2 or 0, remaining, wait < 0 and until_next or wait), 'room'
      elseif prefetched then
        result = pack('>Bi7I7I7', 4, remaining, until_next, now)
      else
        result = pack('>Bi7I7', 1, remaining, until_next)
        if prefetch > 0 then lacks = lacks or 'prefetch' end
      end
      new, reply = states, reply and reply .. result or result
      if amount ~= 0 or stepped_back then
        changed = true
        if when ~= 0 or stepped_back then forced = true end
      end
      if until_full > ttl then ttl = until_full end
      if more ~= 0 then
        offset, when, algorithm, capacity, refill, period, need, amount, at = next_offset, unpack('<BBddddd', packed, at)
      end
    end
    replies[k] = reply

    local is_final = next_position
    if not is_final then
      next_position = at
      if lacks or flags ~= 1 then
        if outcome and (flags % 4 >= 2 or lacks == 'room' and flags % 8 < 4) then outcome = false end
        if flags % 2 == 0 then next_k, next_position, outcome = decide(values, ttls, replies, next_k, at, outcome) end
      end
      if outcome and not lacks then
        is_final = true
      elseif outcome == nil then
        is_final, changed, replies[k] = true, false, pack('>Bi7I7', 3, 0, 0):rep((size - 3) / 12)
      elseif lacks == 'room' and not forced then -- Only the limits without room matter to the caller, and none was charged.
        is_final, changed = true, false
      end
    end
    if is_final then
      if changed then values[key], ttls[key] = new, (ttl + -ttl % 1000) / 1000 else values[key] = stored end
      return next_k, next_position, outcome
    end
    fits, prefetch = lacks ~= 'room', prefetch < 0 and prefetch or 0
    when, algorithm, capacity, refill, period, need, amount = unpack('<BBddddd', packed, second - 42)
  end
end

local values, ttls, replies, k, position, size = {}, {}, {''}, 1, 1, packed and #packed or 0
while position <= size do k, position = decide(values, ttls, replies, k, position, true) end
if replies.failed then return replies.failed end

local last, text -- Redis would format a number as a fraction, which is slow. Buckets of one policy often have the same TTL.
for key, ttl in next, ttls do
  if ttl ~= last then last, text = ttl, ('%d'):format(ttl) end
  redis.call('SET', key, values[key], 'PX', text)
end
return replies[2] and table.concat(replies) or replies[1]
