-- Tarantool's field types, each with the SQL type that stores it and the conversions in both directions.
--
-- A type has these members:
--
--   sql          the type of the column
--   accepts      whether a value other than null has the type
--   to_column    optional: returns the value to write, or nil and the reason why the column would change it
--   from_column  optional: returns the field's value for what `picodata.crud` has read

local core = require('picodata.core')
local decimal = require('decimal')
local digest = require('digest')
local exact_json = require('picodata.json')
local ffi = require('ffi')
local json = require('json')
local msgpack = require('msgpack')
local has_datetime, datetime = pcall(require, 'datetime')
local has_varbinary, varbinary = pcall(require, 'varbinary')

jit.off(true, true)

local INT64, UINT64, DOUBLE = ffi.typeof('int64_t'), ffi.typeof('uint64_t'), ffi.typeof('double')
local UUID = ffi.typeof(require('uuid').NULL)
--- The digits after the point in the column of a `decimal` field, of 38 in all.
local DECIMAL_SCALE = 18
--- A value that JSON cannot represent is stored as an object with this one member: its MessagePack in Base64.
local PACKED = '$msgpack'

local function is_string(value)
    return type(value) == 'string'
end

local function is_int64(value)
    return ffi.istype(INT64, value) or ffi.istype(UINT64, value)
end

local function is_integer(value)
    return type(value) == 'number' and value % 1 == 0 or is_int64(value)
end

local function is_double(value)
    return type(value) == 'number' or ffi.istype(DOUBLE, value)
end

local function is_number(value)
    return is_double(value) or is_int64(value) or decimal.is_decimal(value)
end

--- Whether MessagePack encodes a table as an array.
local function is_array(value)
    local first = msgpack.encode(value):byte()
    return first >= 0x90 and first <= 0x9f or first == 0xdc or first == 0xdd
end

local function exact_double(value)
    if is_double(value) then return value end
    local double = tonumber(is_int64(value) and value or tostring(value))
    if (is_int64(value) and ffi.cast(ffi.typeof(value), double) or decimal.new(double)) == value then return double end
    return nil, ('%s does not fit a column of type double exactly'):format(value)
end

local function exact_decimal(value)
    if decimal.scale(decimal.trim(value)) <= DECIMAL_SCALE then return value end
    return nil, ('%s has more than %d digits after the point'):format(value, DECIMAL_SCALE)
end

--- Whether JSON gives a value back unchanged. Its tables must come from `msgpack.decode`, which marks maps.
local function fits_json(value)
    if type(value) ~= 'table' then
        return value == nil or type(value) == 'boolean' or is_int64(value)
            or type(value) == 'number' and value - value == 0
            or is_string(value) and utf8.len(value) ~= nil and not value:find('%z')
    end
    local is_map = getmetatable(value).__serialize == 'map'
    for key, item in pairs(value) do
        if is_map and not (is_string(key) and key ~= PACKED and fits_json(key)) or not fits_json(item) then
            return false
        end
    end
    return true
end

local function to_json(value)
    local bytes = msgpack.encode(value)
    if fits_json((msgpack.decode(bytes))) then return exact_json.of_msgpack(bytes) end
    return json.encode({[PACKED] = digest.base64_encode(bytes, {nowrap = true})})
end

local function decode_packed(base64)
    local bytes = digest.base64_decode(base64)
    core.check_decodable(bytes)
    return (msgpack.decode(bytes))
end

local function from_json(text)
    local value = json.decode(text)
    if type(value) ~= 'table' or not is_string(value[PACKED]) then return value end
    -- SQL can write any object with this member.
    local is_packed, unpacked = pcall(decode_packed, value[PACKED])
    if is_packed then return unpacked end
    return value
end

local function stored_as_json(accepts)
    return {sql = 'JSON', accepts = accepts, to_column = to_json, from_column = from_json}
end

--- Converts the text of a timestamp in UTC. Tarantool has no type for it before 2.10, and then it stays text.
local function to_datetime(text)
    local date, time = text:match('^(%d+%-%d+%-%d+) ([%d:.]+)')
    return has_datetime and date and datetime.parse(('%sT%sZ'):format(date, time)) or text
end

local field_types = {
    boolean = {sql = 'BOOLEAN', accepts = function(value) return type(value) == 'boolean' end},
    unsigned = {sql = 'UNSIGNED', accepts = function(value) return is_integer(value) and value >= 0 end},
    integer = {sql = 'BIGINT', accepts = is_integer},
    number = {sql = 'DOUBLE', accepts = is_number, to_column = exact_double},
    -- Without the cast, Tarantool would encode a whole number as an integer.
    double = {sql = 'DOUBLE', accepts = is_double, from_column = function(value) return ffi.cast(DOUBLE, value) end},
    decimal = {
        sql = ('DECIMAL(38, %d)'):format(DECIMAL_SCALE),
        accepts = decimal.is_decimal,
        to_column = exact_decimal,
        -- A NUMERIC that no decimal holds is a string.
        from_column = function(value) return is_string(value) and value or decimal.trim(value) end,
    },
    string = {sql = 'TEXT', accepts = is_string},
    varbinary = {
        sql = 'VARBINARY',
        accepts = function(value) return is_string(value) or has_varbinary and varbinary.is(value) end,
    },
    uuid = {sql = 'UUID', accepts = function(value) return ffi.istype(UUID, value) end},
    datetime = {
        sql = 'TIMESTAMPTZ',
        accepts = function(value) return is_string(value) or has_datetime and datetime.is_datetime(value) end,
        from_column = to_datetime,
    },
    any = stored_as_json(function() return true end),
    scalar = stored_as_json(function(value) return type(value) ~= 'table' end),
    array = stored_as_json(function(value) return type(value) == 'table' and is_array(value) end),
    map = stored_as_json(function(value) return type(value) == 'table' and not is_array(value) end),
}

return field_types
