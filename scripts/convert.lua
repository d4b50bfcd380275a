-- The body of convert in decide.lua: limit.Charge.Inherit, and the formats that have no labels. In formats 2 and 3, the value
-- is one state without its length, or a zero byte and the states in the order of the limits.

local LABEL, NUMBERS = '>I7BI4', '>BI7i7I7'
local MAX_SIZE = {[2] = 1200, [4] = 12001, [5] = 12001} -- of a state with admissions, by algorithm

local stored = {{text = value}}
if value:byte(1) == 0 then
  local offset = 2
  stored = {}
  while offset < #value do
    local size = unpack('>H', value, offset)
    if size == 65535 then
      if #value ~= offset + 2 + 12 * #stored then return end
      for i, s in ipairs(stored) do s.size, s.kind, s.name = unpack(LABEL, value, offset + 12 * i - 9) end
      break
    end
    stored[#stored + 1], offset = {text = value:sub(offset + 2, offset + 1 + size)}, offset + 2 + size
  end
  if #stored == 0 then return end
end
for _, s in ipairs(stored) do
  local algorithm, size = s.text:byte(1), #s.text
  if size == 22 and (algorithm == 1 or algorithm == 3) or size % 12 == 1 and size <= (MAX_SIZE[algorithm] or 0) then
    s.algorithm = algorithm
  else
    s.old = old_bucket(s.text)
    if not s.old then return end
    s.algorithm = s.old.algorithm
  end
end

local limits = {}
for i = 1, (#labels - 3) / 12 do
  local l = {}
  l.size, l.kind, l.name = unpack(LABEL, labels, 12 * i - 8)
  l.capacity, l.refill, l.period, l.need = unpack('<dddd', packed, position + 42 * i - 40)
  l.algorithm, limits[i] = l.kind % 8, l
end

-- A state without a label has its position in place of a name. In place of a size, a fixed window tells whether it has a
-- calendar.
local function fits(pass, i, l, j, s)
  if s.claimed or s.algorithm ~= l.algorithm or (s.kind or s.algorithm) ~= l.kind then return false end
  if pass == 1 then return s.name == l.name or not s.kind and i == j and #stored == #limits end
  if pass == 2 then
    return s.size == l.size or not s.kind and l.algorithm == 3 and (unpack('>I7', s.text, 16) > 0) == (l.refill ~= 0)
  end
  return true
end

for pass = 1, 3 do
  for i, l in ipairs(limits) do
    for j, s in ipairs(stored) do
      if not l.state and fits(pass, i, l, j, s) then l.state, s.claimed = s, true end
    end
  end
end

local converted = '\0'
for _, l in ipairs(limits) do
  local s, text = l.state, nil
  if not s then
    text = MAX_SIZE[l.algorithm] and pack('B', l.algorithm) or pack(NUMBERS, l.algorithm, 0, 0, 0)
  elseif s.old then
    if #limits == 1 and s.old.keeps_format(l.period) then return value, s.old.algorithm_function end
    text = s.old.upgrade(l.period)
  elseif l.algorithm == 1 and s.size and s.size ~= l.capacity then
    local _, at, level, rest = unpack(NUMBERS, s.text)
    level = level + l.capacity - s.size
    if l.need >= 0 then level = math.max(level, -1e6 * within_debt(1e9, 0, math.floor(l.capacity / 1e6))) end
    text = pack(NUMBERS, 1, at, level, rest)
  else
    text = s.text
  end
  converted = converted .. pack('>H', #text) .. text
end
return converted .. labels
