-- Converts between crud's tuples, objects and keys and the rows and keys of `picodata.crud`, and computes bucket ids.
--
-- `picodata.crud` converts values as SQL does, so it would store 5 in a string field and round 1.5 in an integer one.
-- Tarantool refuses such values, and so do these functions.

local bucket_ids = require('picodata.compat.bucket_ids')
local buffer = require('buffer')
local errors = require('picodata.compat.crud_errors')
local ffi = require('ffi')
local field_types = require('picodata.compat.field_types')
local merger = require('merger')
local msgpack = require('msgpack')

jit.off(true, true)

local rows = {}

local NULL = box.NULL
local ARRAY, MAP = {__serialize = 'seq'}, {__serialize = 'map'}
local BUILT_IN_FUNCTIONS = {
    ['vshard.router.bucket_id_strcrc32'] = bucket_ids.strcrc32,
    ['vshard.router.bucket_id_mpcrc32'] = bucket_ids.mpcrc32,
}
--- The most columns that a table can have.
local FIELDS_MAX = 1600
--- Tarantool names the field in its message about a wrong type from 2.8 on.
local NAMES_FIELDS = not _TARANTOOL:match('^2%.[0-7]%.')

--- The application's sharding functions, by the names that the comments of tables give them.
rows.sharding_functions = {}

local function or_null(value)
    if value == nil then return NULL end
    return value
end

--- Whether two values are equal. Tarantool 2.6 raises when `==` compares a UUID or a decimal with another type.
function rows.are_equal(one, other)
    if one == nil or other == nil then return one == nil and other == nil end
    local is_compared, is_equal = pcall(function() return one == other end)
    return is_compared and is_equal
end

--- Returns a bucket id that a caller has given in `place`, as a number; nil for null.
function rows.check_bucket_id(space, bucket_id, place)
    if bucket_id == nil then return nil end
    if not field_types.unsigned.accepts(bucket_id) then
        errors.raise(errors.ARGUMENT, 'Invalid bucket_id in %s: expected unsigned, got %s', place, type(bucket_id))
    elseif bucket_id < 1 or bucket_id > space.bucket_count then
        errors.raise(errors.ARGUMENT, 'Invalid bucket_id in %s: expected 1 to %d, got %s', place, space.bucket_count,
            bucket_id)
    end
    return tonumber(bucket_id)
end

--- Computes a bucket id from values by field position. Returns nil if one of the sharding key is missing.
function rows.compute_bucket_id(space, values)
    if space.has_lost_sharding_key then
        errors.raise(errors.NO_SUCH_COLUMN, 'The sharding key in the comment of table "%s" names a field that it lacks',
            space.name)
    end
    local key, name = {}, space.sharding_func or 'vshard.router.bucket_id_strcrc32'
    for at, fieldno in ipairs(space.sharding_key) do
        if type(values[fieldno]) == 'nil' then return nil end
        key[at] = values[fieldno]
    end
    if BUILT_IN_FUNCTIONS[name] then return BUILT_IN_FUNCTIONS[name](key, space.bucket_count) end
    local func = rows.sharding_functions[name] or errors.raise(errors.UNSUPPORTED,
        'Wrong sharding function for space "%s": set crud.sharding_functions[%q] on this instance', space.name, name)
    return rows.check_bucket_id(space, func(key) or false, 'the result of ' .. name)
end

--- Returns the value to write into a field's column. Raises `WRONG_TYPE` or `VALUE_OUT_OF_RANGE`.
function rows.to_column(space, fieldno, value)
    local field = space.fields[fieldno]
    if value == nil and field.is_nullable then return NULL end
    -- Tarantool allows null in any field of the type `any`, which is then stored as JSON's null.
    if value == nil and field.type ~= 'any' or not field.codec.accepts(value) then
        errors.raise(value == nil and errors.NULL_VIOLATION or errors.WRONG_TYPE,
            'Tuple field %d%s type does not match one required by operation: expected %s', fieldno,
            NAMES_FIELDS and (' (%s)'):format(field.name) or '', field.type)
    end
    if field.codec.to_column == nil then return value end
    local converted, reason = field.codec.to_column(value)
    if converted == nil then errors.raise(errors.VALUE_OUT_OF_RANGE, 'field "%s": %s', field.name, reason) end
    return converted
end

local function refuse_key_part(field, part)
    errors.raise(errors.WRONG_TYPE, 'Supplied key type of part %d does not match index part type: expected %s',
        part - 1, field.type)
end

--- Returns the value to search for in a field's column; `part` counts the parts of the key from 1.
function rows.to_key_part(field, part, value)
    if value == nil then return NULL end
    if not field.codec.accepts(value) then refuse_key_part(field, part) end
    -- `picodata.crud` compares numbers exactly, even those that the column cannot hold.
    return field.is_json and field.codec.to_column(value) or value
end

--- Returns the tuple for an object.
function rows.flatten(space, object, skips_null_check)
    if type(object) ~= 'table' then errors.raise(errors.ARGUMENT, 'An object must be a table, not %s', type(object)) end
    local tuple = {}
    for fieldno, field in ipairs(space.fields) do
        local value = object[field.name]
        if value == nil and not (field.is_nullable or field.has_default or fieldno == space.bucket or skips_null_check)
        then
            errors.raise(errors.NULL_VIOLATION, 'Failed to flatten object: Field "%s" isn\'t nullable'
                .. ' (set skip_nullability_check_on_flatten option to true to skip check)', field.name)
        end
        tuple[fieldno] = or_null(value)
    end
    for name in pairs(object) do
        if space.fieldno_of[name] == nil then
            errors.raise(errors.NO_SUCH_COLUMN, 'Failed to flatten object: Unknown field "%s" is specified',
                tostring(name))
        end
    end
    return tuple
end

--- Returns a copy of a tuple with all fields and its bucket id. `bucket_id` is the option of that name.
function rows.complete(space, given, bucket_id)
    if box.tuple.is(given) then given = given:totable() end
    if type(given) ~= 'table' then errors.raise(errors.ARGUMENT, 'Tuple/Key must be MsgPack array') end
    local tuple = setmetatable({}, ARRAY)
    for fieldno = 1, #space.fields do tuple[fieldno] = or_null(given[fieldno]) end
    for fieldno in pairs(given) do
        if type(fieldno) ~= 'number' then
            errors.raise(errors.ARGUMENT, 'Tuple/Key must be MsgPack array')
        elseif space.fields[fieldno] == nil then
            errors.raise(errors.ARGUMENT, 'Space "%s" has %d fields, and no field %s', space.name, #space.fields,
                fieldno)
        end
    end
    bucket_id = rows.check_bucket_id(space, bucket_id, 'opts')
    if space.bucket ~= nil then
        local own = rows.check_bucket_id(space, tuple[space.bucket], 'data')
        if own and bucket_id and own ~= bucket_id then
            errors.raise(errors.ARGUMENT, 'Tuple and opts.bucket_id contain different bucket_id values: %d and %d', own,
                bucket_id)
        end
        tuple[space.bucket] = own or bucket_id or rows.compute_bucket_id(space, tuple)
    end
    return tuple
end

--- Returns the object to write with `picodata.crud` for a complete tuple. As in Tarantool, null selects a default.
function rows.to_stored_object(space, tuple)
    local object = setmetatable({}, MAP)
    for fieldno, field in ipairs(space.fields) do
        if tuple[fieldno] ~= nil or not field.has_default then
            object[field.name] = rows.to_column(space, fieldno, tuple[fieldno])
        end
    end
    return object
end

--- Returns the table's primary key for values by field position, such as a complete tuple.
function rows.stored_key_of(space, values)
    local key = {}
    for part, fieldno in ipairs(space.stored_key) do
        key[part] = rows.to_key_part(space.fields[fieldno], part, values[fieldno])
    end
    return key
end

--- Returns the values of a key by field position, with the bucket id if the table's key needs one.
function rows.read_key(space, key, bucket_id)
    if box.tuple.is(key) then key = key:totable() end
    if type(key) ~= 'table' then key = {key} end
    local values, fields = {}, space.indexes[1].fields
    for part, fieldno in ipairs(fields) do values[fieldno] = or_null(key[part]) end
    bucket_id = rows.check_bucket_id(space, bucket_id, 'opts')
    if space.is_bucket_in_key and values[space.bucket] == nil then
        values[space.bucket] = bucket_id or rows.compute_bucket_id(space, values) or errors.raise(errors.ARGUMENT,
            'Sharding key for space "%s" is missed in primary index, specify bucket_id', space.name)
    end
    if table.maxn(key) ~= #fields then
        errors.raise(errors.ARGUMENT, 'Invalid key part count in an exact match (expected %d, got %d)', #fields,
            table.maxn(key))
    end
    for part, fieldno in ipairs(fields) do
        if values[fieldno] == nil then refuse_key_part(space.fields[fieldno], part) end
    end
    return values
end

--- Returns the value of a field in a row that `picodata.crud` has returned.
function rows.from_column(field, value)
    if value == nil then return NULL end
    if field.codec.from_column == nil then return value end
    return field.codec.from_column(value)
end

local function uint32(number)
    return ffi.string(ffi.new('uint32_t[1]', bit.bswap(number)), 4)
end

--- Makes a tuple whose `varbinary` fields are binary. Before Tarantool 3 they are strings in Lua, which `box.tuple.new`
--- would encode as text.
local function tuple_with_binary(values, is_binary)
    local parts = {'\x91\xdd', uint32(#values)}
    for at, value in ipairs(values) do
        local needs_header = is_binary[at] and type(value) == 'string'
        table.insert(parts, needs_header and '\xc6' .. uint32(#value) .. value or msgpack.encode(value))
    end
    local bytes, input = table.concat(parts), buffer.ibuf()
    ffi.copy(input:alloc(#bytes), bytes, #bytes)
    local tuple = merger.new_source_frombuffer(input):select()[1]
    input:recycle()
    return tuple
end

--- Returns the shape of results with these fields, or all: `{metadata=, fieldnos=, is_binary=}`.
function rows.shape(space, names)
    if names ~= nil and #names > FIELDS_MAX then
        errors.raise(errors.LIMIT_EXCEEDED, 'the option fields has more than %d names', FIELDS_MAX)
    end
    local shape = {metadata = {}, fieldnos = {}}
    for at = 1, #(names or space.fields) do
        local fieldno = names and space:require_field(names[at]) or at
        shape.fieldnos[at], shape.metadata[at] = fieldno, table.copy(space.format[fieldno])
        if space.fields[fieldno].type == 'varbinary' then
            shape.is_binary = shape.is_binary or {}
            shape.is_binary[at] = true
        end
    end
    return shape
end

--- Returns the tuple of a result for a row that `picodata.crud` has returned.
function rows.to_tuple(space, shape, row)
    local values = setmetatable({}, ARRAY)
    for at, fieldno in ipairs(shape.fieldnos) do values[at] = rows.from_column(space.fields[fieldno], row[fieldno]) end
    return shape.is_binary and tuple_with_binary(values, shape.is_binary) or box.tuple.new(values)
end

--- Returns crud's result for rows that `picodata.crud` has returned.
function rows.result(space, shape, stored_rows)
    local tuples = setmetatable({}, ARRAY)
    for at, row in ipairs(stored_rows) do tuples[at] = rows.to_tuple(space, shape, row) end
    return {metadata = shape.metadata, rows = tuples}
end

--- Returns the object for a tuple.
function rows.unflatten(tuple, metadata)
    local object = {}
    if box.tuple.is(tuple) then tuple = tuple:totable() end
    for at, field in ipairs(metadata) do object[field.name] = tuple[at] end
    return object
end

return rows
