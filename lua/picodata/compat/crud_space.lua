-- Describes a table as crud sees a space. The description is rebuilt when the catalog changes.
--
-- Columns, keys and indexes come from the catalog. A comment that `space_ddl` has written adds Tarantool's types, the
-- names of indexes and the sharding key. Parts of it that no longer fit the table, after an ALTER TABLE, are ignored.
--
-- A space has these members:
--
--   name, bucket_count, is_global
--   fields         {{name=, type=, is_nullable=, has_default=, is_json=, codec=}, ...}; `codec` is from `field_types`
--   format         the same as results have it
--   fieldno_of     the position of each field, by name. The members below hold such positions
--   bucket         the field `bucket_id`, if there is one
--   is_bucket_in_key
--   stored_key     the table's primary key, which may end with `bucket`
--   sharding_key   the fields from which a bucket id is computed; `sharding_func` is the function's name, or nil
--   indexes        {{id=, name=, unique=, fields=, stored_name=}, ...}, the primary one first. `stored_name` is that
--                  of the secondary index of the table that serves it, if any

local core = require('picodata.core')
local errors = require('picodata.compat.crud_errors')
local field_types = require('picodata.compat.field_types')
local json = require('json')
local msgpack = require('msgpack')

jit.off(true, true)

local spaces = {}

--- The field type of each SQL type. Those of text, dates and times are missing: their values are strings.
local TYPE_OF_SQL = {
    boolean = 'boolean', smallint = 'integer', integer = 'integer', bigint = 'integer', unsigned = 'unsigned',
    real = 'double', double = 'double', decimal = 'decimal', varbinary = 'varbinary', uuid = 'uuid', json = 'any',
    array = 'array', numeric = 'decimal',
}

local Space = {}
Space.__index = Space

local cache, cache_version = {}, nil

local function table_or_empty(value)
    return type(value) == 'table' and value or {}
end

local function facts_of(comment)
    local is_json, decoded = pcall(json.decode, comment)
    return table_or_empty(is_json and table_or_empty(decoded).space)
end

local function field_of(column, facts)
    local sql_type = column.sql_type:endswith('[]') and 'array' or column.sql_type:match('^%a+')
    local type_name = table_or_empty(facts.types)[column.name]
    if field_types[type_name] == nil or field_types[type_name].sql:lower() ~= sql_type then
        type_name = TYPE_OF_SQL[sql_type] or 'string'
    end
    return {
        name = column.name,
        type = type_name,
        is_nullable = column.is_nullable,
        has_default = column.has_default,
        is_json = sql_type == 'json',
        -- A column of SQL arrays holds them as they are, not as JSON.
        codec = sql_type == 'array' and {accepts = field_types.array.accepts} or field_types[type_name],
    }
end

--- Returns the positions of named fields; nil if there are none, or one does not exist.
local function positions(space, names)
    local found = {}
    for at, name in ipairs(table_or_empty(names)) do
        if space.fieldno_of[name] == nil then return nil end
        found[at] = space.fieldno_of[name]
    end
    return found[1] and found
end

local function begins_with(fields, prefix)
    for at, fieldno in ipairs(prefix) do
        if fields[at] ~= fieldno then return false end
    end
    return true
end

local function without_last_bucket(space, fields)
    local ends_with_bucket = #fields > 1 and fields[#fields] == space.bucket
    return ends_with_bucket and {unpack(fields, 1, #fields - 1)} or fields
end

--- Returns the table's index that serves an index of the space: the one that was made for it, or else any that begins
--- with its fields.
local function stored_index_of(space, stored_indexes, name, fields)
    local found
    for _, stored in ipairs(stored_indexes) do
        local is_better = found == nil or stored.name == space.name .. '.' .. name
        if is_better and begins_with(positions(space, stored.columns), fields) then found = stored end
    end
    return found
end

local function indexes_of(space, stored_indexes, declared)
    local first = table_or_empty(declared[1])
    local key = positions(space, first.fields)
    local primary = {id = 0, name = type(first.name) == 'string' and first.name or 'primary', unique = true}
    primary.fields = key and #key == #space.stored_key and begins_with(space.stored_key, key) and key
        or without_last_bucket(space, space.stored_key)
    local indexes, is_used, id_last = {}, {}, 0
    local function add(index, stored)
        if stored ~= nil then index.stored_name, is_used[stored] = stored.name, true end
        id_last = math.max(id_last, index.id)
        table.insert(indexes, index)
    end
    add(primary, space.is_bucket_in_key and stored_index_of(space, stored_indexes, primary.name, primary.fields) or nil)
    for at = 2, #declared do
        local index = table_or_empty(declared[at])
        local fields = type(index.id) == 'number' and type(index.name) == 'string' and positions(space, index.fields)
        local stored = fields and stored_index_of(space, stored_indexes, index.name, fields)
        if stored then
            add({id = index.id, name = index.name, unique = index.unique == true, fields = fields}, stored)
        elseif fields then
            id_last = math.max(id_last, index.id)
        end
    end
    for _, stored in ipairs(stored_indexes) do
        if not is_used[stored] then
            local fields = positions(space, stored.columns)
            add({id = id_last + 1, name = stored.name, unique = stored.is_unique, fields = fields}, stored)
        end
    end
    return indexes
end

--- Returns the fields from which the bucket id is computed when the comment names none.
local function default_sharding_key(space, described)
    local candidates = space.is_bucket_in_key and space.stored_key or positions(space, described.sharding_key)
    local key = {}
    for _, fieldno in ipairs(candidates or space.stored_key) do
        if fieldno ~= space.bucket then table.insert(key, fieldno) end
    end
    return key
end

local function build(name, described)
    if #described.primary_key == 0 then
        errors.raise(errors.UNSUPPORTED, 'Space "%s" has no indexes, space should have primary index', name)
    end
    local facts = facts_of(described.comment)
    local space = setmetatable({name = name, fields = {}, format = {}, fieldno_of = {}}, Space)
    local signature = {}
    for fieldno, column in ipairs(described.columns) do
        local field = field_of(column, facts)
        space.fields[fieldno], space.fieldno_of[field.name] = field, fieldno
        space.format[fieldno] = {name = field.name, type = field.type}
        if field.is_nullable or facts.shows_not_nullable then space.format[fieldno].is_nullable = field.is_nullable end
        if field.name == 'bucket_id' and (field.type == 'unsigned' or field.type == 'integer') then
            space.bucket = fieldno
        end
        signature[fieldno] = msgpack.encode({column.name, column.sql_type})
    end
    space.signature, space.bucket_count = table.concat(signature), described.bucket_count
    space.stored_key, space.is_global = positions(space, described.primary_key), #described.sharding_key == 0
    for _, fieldno in ipairs(space.stored_key) do
        space.is_bucket_in_key = space.is_bucket_in_key or fieldno == space.bucket
    end
    space.indexes = indexes_of(space, described.indexes, table_or_empty(facts.indexes))
    space.sharding_key = positions(space, facts.sharding_key) or default_sharding_key(space, described)
    -- Any other key would give wrong bucket ids, so this part of the comment cannot be ignored.
    space.has_lost_sharding_key = facts.sharding_key ~= nil and positions(space, facts.sharding_key) == nil
    space.sharding_func = type(facts.sharding_func) == 'string' and facts.sharding_func or nil
    return space
end

--- Returns the space of a table. Raises `NO_SUCH_TABLE`.
function spaces.get(name)
    local version = core.catalog_version()
    if version ~= cache_version then cache, cache_version = {}, version end
    if cache[name] == nil then
        local is_found, described = pcall(core.describe_table, name)
        if not is_found and errors.code_of(described) == errors.NO_SUCH_TABLE then
            errors.raise(errors.NO_SUCH_TABLE, 'Space "%s" doesn\'t exist', name)
        elseif not is_found then
            error(described, 0)
        end
        cache[name] = build(name, (msgpack.decode(described)))
    end
    return cache[name]
end

--- Raises `SCHEMA_CHANGED` if fields have changed their position or type since this description was made. Rows are
--- arrays, so a request that has yielded must check this.
function Space:check_unchanged()
    local present = spaces.get(self.name)
    if present ~= self and present.signature:sub(1, #self.signature) ~= self.signature then
        errors.raise(errors.SCHEMA_CHANGED, 'the fields of space "%s" changed while a request used it', self.name)
    end
end

--- Returns the index with this name or id, or nil.
function Space:index(name_or_id)
    for _, index in ipairs(self.indexes) do
        if index.name == name_or_id or index.id == name_or_id then return index end
    end
end

--- Returns the position of a field. Raises `NO_SUCH_COLUMN`.
function Space:require_field(name)
    return self.fieldno_of[name]
        or errors.raise(errors.NO_SUCH_COLUMN, 'Space format doesn\'t contain field named "%s"', tostring(name))
end

return spaces
