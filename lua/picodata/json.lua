-- JSON with all digits of its numbers: Tarantool's `json.encode` keeps 14.

local json = require('json')
local msgpack = require('msgpack')

--- The shortest text that reads back as this number.
local function number_text(number)
    for digits = 15, 16 do
        local text = ('%.' .. digits .. 'g'):format(number)
        if tonumber(text) == number then return text end
    end
    return ('%.17g'):format(number)
end

local function text_of(value)
    if type(value) ~= 'table' then
        local is_finite = type(value) == 'number' and value - value == 0
        return is_finite and number_text(value) or json.encode(value)
    end
    local is_map, parts = getmetatable(value).__serialize == 'map', {}
    for key, item in (is_map and pairs or ipairs)(value) do
        table.insert(parts, (is_map and json.encode(tostring(key)) .. ':' or '') .. text_of(item))
    end
    return (is_map and '{%s}' or '[%s]'):format(table.concat(parts, ','))
end

return {
    number_text = number_text,
    encode = function(value)
        -- MessagePack says which tables are arrays, and bounds their depth.
        return text_of((msgpack.decode(msgpack.encode(value))))
    end,
}
