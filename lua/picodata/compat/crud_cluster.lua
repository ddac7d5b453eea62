-- The functions of `crud` that describe the cluster: `schema` and `storage_info`. They read this instance's catalog.

local errors = require('picodata.compat.crud_errors')
local picodata = require('picodata.facade')
local spaces = require('picodata.compat.crud_space')

jit.off(true, true)

local cluster = {}

local MAP = {__serialize = 'map'}
--- The parts of indexes have `exclude_null` from Tarantool 2.8 on.
local HAS_EXCLUDE_NULL = not _TARANTOOL:match('^2%.[0-7]%.')

local function schema_of(space)
    local schema = {format = table.deepcopy(space.format), indexes = setmetatable({}, MAP)}
    -- A caller need not give a bucket id.
    if space.bucket ~= nil then schema.format[space.bucket].is_nullable = true end
    for _, index in ipairs(space.indexes) do
        local parts = {}
        for at, fieldno in ipairs(index.fields) do
            local field = space.fields[fieldno]
            parts[at] = {fieldno = fieldno, type = field.type, is_nullable = field.is_nullable}
            if HAS_EXCLUDE_NULL then parts[at].exclude_null = false end
        end
        local id = index.id
        schema.indexes[id] = {id = id, name = index.name, type = 'TREE', unique = index.unique, parts = parts}
    end
    return schema
end

--- Returns the format and the indexes of a space, or those of all spaces by name.
function cluster.schema(name, opts)
    if name ~= nil then return schema_of(spaces.get(name)) end
    local all = setmetatable({}, MAP)
    for _, row in ipairs(picodata.sql('SELECT name FROM _pico_table', {}, {timeout = opts.timeout}).rows) do
        local is_space, space = pcall(spaces.get, row[1])
        local code = not is_space and errors.code_of(space)
        -- A table without a primary key is no space, and neither is one that is being created or dropped.
        if not is_space and code ~= errors.UNSUPPORTED and code ~= errors.NO_SUCH_TABLE then error(space, 0) end
        all[row[1]] = is_space and schema_of(space) or nil
    end
    return all
end

--- Returns the state of each instance that stores sharded rows, by name.
function cluster.storage_info()
    local storages = setmetatable({}, MAP)
    for _, instance in ipairs(picodata.status().instances) do
        if instance.role == 'master' or instance.role == 'replica' then
            local info = {is_master = instance.master, status = 'running'}
            if instance.state == 'Joining' then
                info.status = 'uninitialized'
            elseif instance.connection_error ~= nil then
                info.status, info.message = 'error', instance.connection_error
            elseif instance.state ~= 'Online' then
                info.status, info.message = 'error', 'the instance is offline'
            end
            storages[instance.name] = info
        end
    end
    return storages
end

return cluster
