-- Turns the definition of a Tarantool space into the SQL statements that create its table.
--
-- A field `bucket_id` stays a column in its place. It ends the primary key and is the table's sharding key, so rows
-- with the same bucket id stay together, whichever function or caller chose it. The facts that SQL cannot express go
-- into the table's comment as JSON, from where `crud_space` reads them.

local field_types = require('picodata.compat.field_types')
local json = require('json')

local space_ddl = {}

local BUCKET_ID = 'bucket_id'
local COMMENT_BYTES_MAX = 4096
local TYPE_ALIASES = {str = 'string', num = 'unsigned', uint = 'unsigned', int = 'integer', ['*'] = 'any'}
--- The types that the comment must name, because their SQL types stand for others.
local IS_AMBIGUOUS = {number = true, datetime = true, scalar = true, array = true, map = true}
local BUILT_IN_FUNCTIONS = {['vshard.router.bucket_id_strcrc32'] = true, ['vshard.router.bucket_id_mpcrc32'] = true}

local function quoted(name)
    return '"' .. name:gsub('"', '""') .. '"'
end

local function quoted_list(names)
    local parts = {}
    for at, name in ipairs(names) do parts[at] = quoted(name) end
    return table.concat(parts, ', ')
end

local function contains(names, wanted)
    for _, name in ipairs(names) do
        if name == wanted then return true end
    end
    return false
end

--- Returns `names`, followed by those of `more` that it lacks.
local function union(names, more)
    local all = table.copy(names)
    for _, name in ipairs(more) do
        if not contains(all, name) then table.insert(all, name) end
    end
    return all
end

local function type_name_of(name)
    name = (name or 'any'):lower()
    return TYPE_ALIASES[name] or name
end

--- Returns the definitions of the columns, and adds their types to `facts`; nil and a reason if one has no SQL type.
local function columns_of(format, facts, note)
    local columns = {}
    for at, field in ipairs(format) do
        local type_name = type_name_of(field.type)
        -- Some spaces declare their bucket id as `number`.
        if field.name == BUCKET_ID and type_name ~= 'integer' then type_name = 'unsigned' end
        if field_types[type_name] == nil then
            return nil, ('field "%s" has the type %s, which no column can hold'):format(field.name, type_name)
        end
        local is_nullable = field.is_nullable and field.name ~= BUCKET_ID
        columns[at] = ('%s %s%s'):format(quoted(field.name), field_types[type_name].sql,
            is_nullable and '' or ' NOT NULL')
        facts.types[field.name] = IS_AMBIGUOUS[type_name] and type_name or nil
        facts.shows_not_nullable = facts.shows_not_nullable or field.is_nullable == false or nil
        if field.collation ~= nil then note('field "%s" loses its collation', field.name) end
    end
    return columns
end

--- Returns the names of an index's fields; nil and a reason if no index of a table can replace it.
local function fields_of(index, format, note)
    local kind = (index.type or 'tree'):upper()
    if kind ~= 'TREE' and kind ~= 'HASH' then return nil, 'it is of type ' .. kind end
    if index.func ~= nil then return nil, 'it is functional' end
    local names = {}
    for at, part in ipairs(index.parts) do
        local field = format[part.fieldno]
        if field == nil then return nil, 'it has a field that the format lacks' end
        if part.path ~= nil then return nil, 'it has a JSON path' end
        names[at] = field.name
        if part.collation ~= nil and part.collation ~= 'binary' and part.collation ~= 'none' then
            note('index "%s" compares "%s" byte by byte, without its collation', index.name, field.name)
        elseif field_types[type_name_of(field.type)].sql == 'JSON' then
            note('index "%s" orders "%s" by its JSON text', index.name, field.name)
        end
    end
    return names
end

--- Returns the indexes that have a counterpart, each with the names of its fields; nil and a reason if the primary one
--- has none.
local function indexes_of(space, note)
    local indexes = {}
    for at, index in ipairs(space.indexes) do
        local fields, reason = fields_of(index, space.format, note)
        if fields == nil and at == 1 then
            return nil, ('its primary index "%s" has no counterpart: %s'):format(index.name, reason)
        elseif fields == nil then
            note('index "%s" is left out: %s', index.name, reason)
        else
            local is_unique = index.unique ~= false
            table.insert(indexes, {id = index.id or at - 1, name = index.name, unique = is_unique, fields = fields})
        end
    end
    if #indexes == 0 then return nil, 'it has no primary index' end
    return indexes
end

--- Returns the columns of the SQL index for one of the space, and whether it is unique; nothing if none is needed.
local function sql_index_of(index, primary, sharding_key, has_bucket_id)
    if index == primary then
        -- A table's primary index is ordered by bucket first, so a search by key alone needs another one.
        return has_bucket_id and index.fields or nil, false
    elseif #index.fields == 1 and index.fields[1] == BUCKET_ID then
        return
    elseif not index.unique then
        -- crud orders the rows that are equal in an index by their primary key.
        return union(index.fields, primary.fields), false
    elseif has_bucket_id and #union(index.fields, sharding_key) == #index.fields then
        -- Equal values get the same bucket id, so a check within the bucket is enough.
        return union(index.fields, {BUCKET_ID}), true
    end
    return index.fields, true
end

local function index_statements(space, indexes, has_bucket_id)
    local statements, made = {}, {}
    local sharding_key = space.sharding_key or indexes[1].fields
    for _, index in ipairs(indexes) do
        local columns, is_unique = sql_index_of(index, indexes[1], sharding_key, has_bucket_id)
        local list = columns and quoted_list(columns)
        if list and not made[list .. tostring(is_unique)] then
            made[list .. tostring(is_unique)] = true
            table.insert(statements, ('CREATE %sINDEX %s ON %s (%s)'):format(is_unique and 'UNIQUE ' or '',
                quoted(space.name .. '.' .. index.name), quoted(space.table or space.name), list))
        end
    end
    return statements
end

--- Returns the name under which a sharding function is looked up. Its code is not kept: the owner of a table can
--- change the comment, and must not be able to run Lua that way.
local function function_name_of(space, note)
    local name = type(space.sharding_func) == 'table' and space.name or space.sharding_func
    if name ~= nil and not BUILT_IN_FUNCTIONS[name] then
        note('its sharding function must be set on each instance as crud.sharding_functions[%q]', name)
    end
    return name
end

--- Returns the statements that create a table for a space, and notes on what the table lacks. Returns nil and a reason
--- if there can be no such table.
---
--- `space` has `name`, `format` and `indexes`, and may have `engine`, `sharding_key` (names of fields), `sharding_func`
--- (a name, or `{body = ...}`) and `table` (a temporary name for the table). The format is that of `space:format()`.
--- The indexes are an array, the primary one first, each as in `space.index`: `{id=, name=, type=, unique=, parts=}`.
function space_ddl.statements(space)
    local notes = {}
    local function note(text, ...) table.insert(notes, text:format(...)) end
    if #space.format == 0 then return nil, 'it has no format' end
    local facts = {types = setmetatable({}, {__serialize = 'map'}), sharding_key = space.sharding_key}
    local columns, reason = columns_of(space.format, facts, note)
    if columns == nil then return nil, reason end
    facts.indexes, reason = indexes_of(space, note)
    if facts.indexes == nil then return nil, reason end
    facts.sharding_func = function_name_of(space, note)
    local comment = json.encode({space = facts})
    if #comment > COMMENT_BYTES_MAX then
        return nil, ('its types and indexes need more than the %d bytes of a comment'):format(COMMENT_BYTES_MAX)
    end

    local has_bucket_id = false
    for _, field in ipairs(space.format) do has_bucket_id = has_bucket_id or field.name == BUCKET_ID end
    local key = union(facts.indexes[1].fields, {has_bucket_id and BUCKET_ID or nil})
    local statements, name = index_statements(space, facts.indexes, has_bucket_id), quoted(space.table or space.name)
    table.insert(statements, 1, ('CREATE TABLE %s (%s, PRIMARY KEY (%s)) USING %s DISTRIBUTED BY (%s)'):format(
        name, table.concat(columns, ', '), quoted_list(key),
        space.engine == 'vinyl' and 'vinyl' or 'memtx', quoted_list(has_bucket_id and {BUCKET_ID} or key)))
    table.insert(statements, ("COMMENT ON TABLE %s IS '%s'"):format(name, (comment:gsub("'", "''"))))
    return statements, notes
end

--- Returns the value to write with `picodata.crud` for a field of this type; nil and a reason if its column would
--- change it. Null is returned as `box.NULL`.
function space_ddl.to_column(type_name, value)
    local convert = field_types[type_name_of(type_name)].to_column
    if value == nil then return box.NULL end
    if convert == nil then return value end
    return convert(value)
end

return space_ddl
