-- Runs files of tarantool/crud's integration tests against a picodata cluster, whose instance at ROUTER is the router.
--
-- The test files and their `test.helper` are unchanged. This file replaces the helpers that start clusters, and the few
-- internal modules that the tests use to prepare data. The suite's storages are simulated: their code runs in this
-- process (see schema.lua), and their spaces show the rows of the table whose bucket ids they would own.

local fio = require('fio')
local net_box = require('net.box')
local schema = require('schema')

local connection = net_box.connect(os.getenv('ROUTER'), {user = 'admin', password = os.getenv('ROUTER_PASSWORD')})
--- The bucket ids of each storage after vshard's bootstrap in the suite.
local BUCKETS = {s1 = {1501, 3000}, s2 = {1, 1500}}
local is_split = false

local function at_least(major, minor, patch)
    local own = {_TARANTOOL:match('^(%d+)%.(%d+)%.(%d+)')}
    return own[1] * 1e6 + own[2] * 1e3 + own[3] >= major * 1e6 + (minor or 0) * 1e3 + (patch or 0)
end

local function since(...)
    local is_there = at_least(...)
    return function() return is_there end
end

local function flatten(object, format, bucket_id)
    local tuple = {}
    for at, field in ipairs(format) do
        tuple[at] = field.name == 'bucket_id' and bucket_id or object[field.name] or box.NULL
    end
    return tuple
end

local function no_calls()
    return {count = 0, time = 0, latency = 0, latency_average = 0}
end

for name, module in pairs({
    ['crud'] = require('picodata.compat.crud').module,
    ['crud.common.utils'] = {
        flatten = flatten,
        tarantool_version_at_least = at_least,
        tarantool_supports_fieldpaths = since(2, 3, 1),
        tarantool_supports_decimals = since(2, 2, 1),
        tarantool_supports_uuids = since(2, 4, 1),
        tarantool_supports_jsonpath_indexes = since(2, 6, 3),
        tarantool_supports_datetimes = since(2, 10),
        tarantool_supports_intervals = since(2, 10),
    },
    ['crud.common.batching_utils'] = {
        stop_on_error_msg = 'Operation with tuple was not performed',
        rollback_on_error_msg = 'Operation with tuple was rollback',
    },
    ['crud.schema'] = {system_spaces = setmetatable({}, {__index = function(_, name) return name:match('^_') end})},
    ['crud.stats'] = {get_default_driver = function() return 'metrics' end},
    ['crud.stats.registry_utils'] = {
        build_collectors = function()
            local details = {tuples_fetched = 0, tuples_lookup = 0, map_reduces = 0}
            return {ok = no_calls(), error = no_calls(), details = details}
        end,
    },
    ['crud.common.sharding.utils'] = {},
    ['test.vshard_helpers.vtest'] = {}, ['test.vshard_helpers.vclock'] = {},
    ['test.tarantool3_helpers.config'] = {}, ['test.tarantool3_helpers.cluster'] = {},
}) do
    package.loaded[name] = module
end

local VSHARD = [[
    local ids, router = require('picodata.compat.bucket_ids'), {routeall = function() return {} end}
    function router.bucket_id_strcrc32(key) return ids.strcrc32(key, 3000) end
    function router.bucket_id_mpcrc32(key) return ids.mpcrc32(key, 3000) end
    package.loaded.vshard = {router = router}
    rawset(_G, 'vshard', package.loaded.vshard)
]]
loadstring(VSHARD)()
connection:eval(VSHARD .. [[
    package.preload['crud.ratelimit'] = function() return {disable = function() end} end
    package.preload['crud.stats.metrics_registry'] = function() return {is_supported = function() return true end} end
]])

local router = {net_box = connection}
function router.call(_, ...) return connection:call(...) end
function router.eval(_, ...) return connection:eval(...) end
function router.exec(_, func, args)
    return connection:eval('return loadstring((...))(select(2, ...))', {string.dump(func), unpack(args or {})})
end

local function synced(...)
    schema.sync(connection, is_split)
    return ...
end

local function checked(result, failure)
    return result ~= nil and result or error(failure.err)
end

--- Returns a storage's view of a space.
local function space_of(name, buckets)
    local function search(key)
        local conditions = {{'==', box.space[name].index[0].name, key}, {'>=', 'bucket_id', buckets[1]},
            {'<=', 'bucket_id', buckets[2]}}
        return checked(connection:call('crud.select', {name, conditions, {force_map_call = true}})).rows
    end
    return {
        format = function() return box.space[name]:format() end,
        select = function(_, key) return search(key) end,
        len = function() return #search() end,
        get = function(_, key) return search(key)[1] end,
        insert = function(_, tuple) return checked(connection:call('crud.insert', {name, tuple})).rows[1] end,
        delete = function(_, key)
            local tuple = search(key)[1]
            return tuple and checked(connection:call('crud.delete', {name, key, {bucket_id = tuple[2]}})).rows[1]
        end,
    }
end

--- Returns a storage. Both storages share the spaces of this process, so only the first one runs code.
local function storage_of(replicaset)
    local storage = {}
    function storage.exec(_, func, args)
        if replicaset == 's1' then return synced(func(unpack(args or {}))) end
    end
    function storage.call(_, name, args) return storage:exec(rawget(_G, name), args) end
    function storage.eval(_, code, args) return storage:exec(assert(loadstring(code)), args) end
    storage.net_box = storage
    storage.space = setmetatable({}, {__index = function(_, name) return space_of(name, BUCKETS[replicaset]) end})
    return storage
end

local servers = {['router'] = router, ['s1-master'] = storage_of('s1'), ['s2-master'] = storage_of('s2')}
local cluster = {servers = {router, servers['s1-master']}}
function cluster.server(_, alias) return servers[alias] or error('the adapter has no server ' .. alias) end

local luatest = require('luatest')
local helpers = require('test.helper')

-- luatest sets up the log, which must happen before `box.cfg`.
luatest.before_suite(function()
    local options = {wal_dir = os.getenv('SCRATCH'), memtx_dir = os.getenv('SCRATCH'), vinyl_dir = os.getenv('SCRATCH')}
    if box.internal.feedback_daemon then options.feedback_enabled = false end
    box.cfg(options)
end)

-- Tarantool 2.6 raises when `==` compares null with a UUID, which luatest does while it matches unordered lists.
local comparator = require('luatest.comparator')
local equals = comparator.equals
function comparator.equals(one, other, ...)
    return (one == nil) == (other == nil) and equals(one, other, ...)
end

function helpers.backend_matrix(matrix)
    matrix = matrix or {{}}
    for _, params in ipairs(matrix) do params.backend = helpers.backend.VSHARD end
    return matrix
end

function helpers.wrap_schema_init(init) return init end
function helpers.stop_cluster() end
function helpers.reset_call_cache() end
function helpers.reset_sequence_on_cluster() end
function helpers.call_on_storages(_, func, ...) func(servers['s1-master'], 's-1', ...) end
function helpers.get_other_storage_bucket_id(_, bucket_id) return bucket_id > 1500 and 1 or 1501 end
function helpers.is_space_exist(_, name) return connection:call('crud.schema', {name}) ~= nil end

function helpers.truncate_space_on_cluster(_, name)
    connection:eval([[if (crud.len(...) or 0) > 0 then require('picodata').sql(('DELETE FROM "%s"'):format(...)) end]],
        {name})
end

function helpers.drop_space_on_cluster(_, name)
    if box.space[name] ~= nil then synced(box.space[name]:drop()) end
end

function helpers.start_default_cluster(g, entrypoint)
    luatest.skip_if(g.params.backend ~= helpers.backend.VSHARD, 'needs Cartridge or a Tarantool 3 configuration')
    local folder = 'test/entrypoint/' .. entrypoint
    g.cluster, g.router, is_split = cluster, router, entrypoint == 'srv_batch_operations'
    connection:eval([[crud.cfg{stats = false, stats_driver = 'metrics', stats_quantiles = false,
        stats_quantile_tolerated_error = 1e-3, stats_quantile_age_buckets_count = 2,
        stats_quantile_max_age_time = 60}]])
    if fio.path.exists(folder .. '/router.lua') then
        connection:eval('dofile(...).init()', {fio.abspath(folder .. '/router.lua')})
    end
    os.setenv('ENGINE', g.params.engine)
    schema.clear()
    synced(dofile(folder .. '/storage.lua').init())
    for _, name in ipairs(schema.names()) do helpers.truncate_space_on_cluster(cluster, name) end
end

--- Returns what a call adds to the router's log.
function helpers.get_command_log(_, name, args)
    connection:eval([[require('picodata.compat.crud_space').get(...).warned_at_s = nil]], {args[1]})
    local log = fio.open(os.getenv('ROUTER_LOG'))
    log:seek(0, 'SEEK_END')
    local _, failure = connection:call(name, args)
    return log:read(), failure, log:close()
end

os.exit(require('luatest.runner').run(arg))
