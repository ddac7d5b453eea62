-- Encodes JSON without losing digits of numbers: Tarantool's `json.encode` keeps only 14.

local json = require('json')
local msgpack = require('msgpack')

--- Returns the shortest string that parses back to the same number.
local function number_text(number)
    for digits = 15, 16 do
        local text = ('%.' .. digits .. 'g'):format(number)
        if tonumber(text) == number then return text end
    end
    return ('%.17g'):format(number)
end

local function encode_value(value, step)
    step()
    if type(value) ~= 'table' then
        local is_finite = type(value) == 'number' and value - value == 0
        return is_finite and number_text(value) or json.encode(value)
    end
    local is_map, parts = getmetatable(value).__serialize == 'map', {}
    for key, item in (is_map and pairs or ipairs)(value) do
        table.insert(parts, (is_map and json.encode(tostring(key)) .. ':' or '') .. encode_value(item, step))
    end
    return (is_map and '{%s}' or '[%s]'):format(table.concat(parts, ','))
end

--- Converts a MessagePack value to JSON. The optional `pause` is called at the start and every `slice_values` values.
local function of_msgpack(bytes, pause, slice_values)
    local count = 0
    local function step()
        if pause and count % slice_values == 0 then pause() end
        count = count + 1
    end
    if pause then pause() end
    return encode_value(msgpack.decode(bytes), step)
end

return {
    number_text = number_text,
    of_msgpack = of_msgpack,
    encode = function(value)
        -- The round trip through MessagePack marks which tables are arrays, and limits their depth.
        return of_msgpack(msgpack.encode(value))
    end,
}
