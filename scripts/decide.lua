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
--   limits     41 bytes for each: the algorithm plus 8 times limit.Demand.When, capacity, refill, period, need and amount
--
-- For each limit the reply has a code, the remaining tokens, and limit.Result.ResetAfter. The codes are 0: denied; 1: admitted;
-- 2: the cost can never fit; 3: a key holds no bucket; 4: admitted with a prefetch, whose time follows. The other end of all
-- this is scripts.go.

local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]
local packed = ARGV[1]

-- Applies the limits at a position of the argument to a value. Without admitted and fits, each limit that has room is charged,
-- which is final if all have. It returns the new value, its TTL in milliseconds if it must be written, the reply, whether all
-- limits had room, and whether all allowed the prefetch.
local function apply(value, legacy, labels, position, prefetch, admitted, fits)
  local states, reply, offset, ttl, changed, all_fit, all_prefetched = '', nil, 2, 1, false, true, true
  for i = #labels - 15, 0, -12 do
    local kind, capacity, refill, period, need, amount = unpack('<Bddddd', packed, position)
    local algorithm = kind % 8
    if fits ~= nil then -- This is limit.Charging.Applies.
      if kind < 8 and not (admitted and fits) or kind >= 24 and fits and not admitted then amount = 0 end
    end
    local state, next_offset, wait, remaining, until_next, until_full, stepped_back, prefetched =
      (legacy or algorithm == 1 and token_bucket or algorithm == 3 and fixed_window or admissions)(
        now, value, offset, algorithm, capacity, refill, period, need, amount, fits == false, prefetch)
    local result
    if wait ~= 0 then
      result, all_fit = pack('>Bi7I7', wait < 0 and 2 or 0, remaining, wait < 0 and until_next or wait), false
    elseif prefetched then
      result = pack('>Bi7I7I7', 4, remaining, until_next, now)
    else
      result, all_prefetched = pack('>Bi7I7', 1, remaining, until_next), false
    end
    if i > 0 then states = states .. state else states = legacy and state or '\0' .. states .. state .. labels end
    reply, offset, position = reply and reply .. result or result, next_offset, position + 41
    changed = changed or amount ~= 0 or stepped_back
    if until_full > ttl then ttl = until_full end
  end
  return states, changed and (ttl + -ttl % 1000) / 1000, reply, all_fit, all_prefetched
end

-- Returns a value that has other labels, or an older format, with a state for each of the limits at a position. It returns
-- nothing if the value is no bucket.
local function convert(value, labels, position)
  -- scripts.go puts old_buckets.lua and convert.lua here.
end

-- Decides bucket k, whose argument is at a position, and the rest of its request. The outcome is true while all buckets admit,
-- false if one denies, and nil if a key holds no bucket. It returns the next k and position, and the outcome of the request.
-- Values and ttls have by key what GET has returned or SET will write.
local function decide(values, ttls, replies, k, position, outcome)
  local flags, prefetch, labels, limits = unpack('<BdHc0', packed, position)
  local key, count = KEYS[k], (#labels - 3) / 12
  local value, legacy = values[key], nil
  if value == nil then
    value = redis.pcall('GET', key)
    values[key] = value
  end
  if value and (#value == 0 or value:sub(-#labels) ~= labels) then -- An error is a table, which has no length.
    if value.err and value.err:sub(1, 9) ~= 'WRONGTYPE' then replies.failed = value end
    value, legacy = convert(#value > 0 and value or '', labels, limits)
    if not value then outcome = nil end
  end
  if flags >= 8 then value, legacy = false, nil end

  local new, ttl, reply, fits, prefetched = apply(value, legacy, labels, limits, prefetch)
  if outcome and (flags % 4 >= 2 or not fits and flags % 8 < 4) then outcome = false end
  replies[k] = reply
  local next_k, next_position = k + 1, limits + 41 * count
  if flags % 2 == 0 then next_k, next_position, outcome = decide(values, ttls, replies, next_k, next_position, outcome) end

  if outcome == nil then
    replies[k] = pack('>Bi7I7', 3, 0, 0):rep(count)
    return next_k, next_position, nil
  elseif not (outcome and fits) or prefetch > 0 and not prefetched then
    new, ttl, replies[k] = apply(value, legacy, labels, limits, prefetch < 0 and prefetch or 0, outcome, fits)
  end
  if ttl or flags >= 8 then values[key], ttls[key] = new, ttl or 1 end
  return next_k, next_position, outcome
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
