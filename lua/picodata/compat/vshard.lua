-- `require('vshard')` with the option `compat = {'vshard'}`: the functions of `vshard.router`, on this cluster.
--
-- As in vshard, wrong arguments raise an error, and a call that fails returns nil and an error. The core (`vshard` in
-- the module) checks privileges, finds the masters and keeps the buckets in place.

local bucket_ids = require('picodata.compat.bucket_ids')
local codes = require('picodata.codes')
local core = require('picodata.core')
local ffi = require('ffi')
local msgpack = require('msgpack')
local picodata = require('picodata.facade')
local topology = require('picodata.compat.vshard_topology')

jit.off(true, true)

local router = {}

local TIMEOUT_DEFAULT_S, TIMEOUT_MAX_S = 10, 86400
--- Lua passes no more values in one call.
local ARGUMENTS_MAX = 8000
local ARRAY, MAP = {__serialize = 'seq'}, {__serialize = 'map'}
local ERROR = {__tostring = function(failure) return failure.message end}

local CALL_OPTIONS = {timeout = true, request_timeout = true}
local MAP_OPTIONS = {timeout = true, bucket_ids = true}
local MODE_OPTIONS = {mode = true, prefer_replica = true, balance = true}
local SHORTCUTS = {
    callrw = {mode = 'write'},
    callro = {mode = 'read'},
    callre = {mode = 'read', prefer_replica = true},
    callbro = {mode = 'read', balance = true},
    callbre = {mode = 'read', prefer_replica = true, balance = true},
}

local function refuse(text, ...)
    box.error({code = codes.ARGUMENT, reason = 'vshard.router: ' .. text:format(...)})
end

local function new_error(code, message)
    return setmetatable({type = 'ClientError', code = code, message = message}, ERROR)
end

-- Arguments -----------------------------------------------------------------------------------------------------------

function router.bucket_count()
    return msgpack.decode(core.vshard_route())[3]
end

local function checked_bucket_id(id)
    local is_number = type(id) == 'number' or ffi.istype('int64_t', id) or ffi.istype('uint64_t', id)
    local number, count = is_number and tonumber(id), router.bucket_count()
    if not (number and number >= 1 and number <= count and number % 1 == 0) then
        refuse('a bucket id is a whole number from 1 to %d, not %s', count, is_number and number or type(id))
    end
    return number
end

--- Returns a copy of the options without nulls, which connectors send for the ones that are not set.
local function checked_options(options, known)
    if options ~= nil and type(options) ~= 'table' then refuse('the options are a table, not %s', type(options)) end
    local given = {}
    for name, value in pairs(options ~= nil and options or {}) do
        if value ~= nil and value ~= false and not known[name] then refuse('the option %s is not supported', name) end
        if value ~= nil then given[name] = value end
    end
    return given
end

--- Returns the mode of `call` in the form of the `SHORTCUTS`.
local function checked_mode(mode)
    mode = checked_options(type(mode) == 'table' and mode or {mode = mode}, MODE_OPTIONS)
    if mode.mode ~= nil and mode.mode ~= 'read' and mode.mode ~= 'write' then
        refuse("the mode is 'read' or 'write', not %s", mode.mode)
    end
    return mode
end

local function milliseconds(seconds)
    if type(seconds) ~= 'number' or seconds ~= seconds then refuse('a timeout is a number of seconds') end
    return math.ceil(math.max(0, math.min(seconds, TIMEOUT_MAX_S)) * 1000)
end

--- Returns a function's arguments as an array without holes.
local function argument_list(args)
    if args == nil then return setmetatable({}, ARRAY) end
    if box.tuple.is(args) then return args end
    if type(args) ~= 'table' then refuse('the arguments are an array, not %s', type(args)) end
    local list = setmetatable({}, ARRAY)
    for at in pairs(args) do
        if type(at) ~= 'number' or at < 1 or at % 1 ~= 0 then refuse('the arguments are an array, not a map') end
        if at > ARGUMENTS_MAX then refuse('a function takes at most %d arguments', ARGUMENTS_MAX) end
    end
    for at = 1, table.maxn(args) do
        if args[at] == nil then list[at] = msgpack.NULL else list[at] = args[at] end
    end
    return list
end

-- Calls ---------------------------------------------------------------------------------------------------------------

--- Calls an entry point of the core. Returns its decoded reply, or nil and an error.
local function request(entry, target, is_write, name, args, timeout_s)
    if type(name) ~= 'string' then refuse('the name of a function is a string, not %s', type(name)) end
    local timeout_ms = milliseconds(timeout_s or TIMEOUT_DEFAULT_S)
    local bytes = msgpack.encode({setmetatable(target, MAP), is_write, timeout_ms, name, argument_list(args)})
    local is_done, reply = pcall(entry, bytes)
    if is_done then return (msgpack.decode(reply)) end
    if not ffi.istype('struct error', reply) then error(reply, 0) end
    return nil, new_error(reply.code, reply.message)
end

--- Calls a function on a bucket or a replicaset. Returns the array of its results, or nil and an error.
local function call_on(target, mode, name, args, options)
    options = checked_options(options, CALL_OPTIONS)
    target.prefer_replica, target.balance = mode.prefer_replica and true, mode.balance and true
    target.request_timeout_ms = options.request_timeout and milliseconds(options.request_timeout)
    return request(core.vshard_call, target, mode.mode ~= 'read', name, args, options.timeout)
end

local function call_on_bucket(id, mode, ...)
    local results, failure = call_on({bucket = checked_bucket_id(id)}, mode, ...)
    if not results then return nil, failure end
    if results[1] ~= nil then return results[1] end
    if results[2] ~= nil then return nil, results[2] end
    return nil
end

function router.call(id, mode, name, args, options)
    return call_on_bucket(id, checked_mode(mode), name, args, options)
end

-- Replicasets ---------------------------------------------------------------------------------------------------------

local Replicaset = {}
local REPLICASET = {__index = Replicaset}

local function call_on_replicaset(replicaset, mode, ...)
    if getmetatable(replicaset) ~= REPLICASET then refuse('call the methods of a replicaset with a colon') end
    local results, failure = call_on({replicaset = replicaset.name}, mode, ...)
    if not results then return nil, failure end
    local count = #results
    for at = 1, count do
        if results[at] == nil then results[at] = nil end
    end
    return unpack(results, 1, count)
end

for shortcut, mode in pairs(SHORTCUTS) do
    router[shortcut] = function(id, ...) return call_on_bucket(id, mode, ...) end
    Replicaset[shortcut] = function(replicaset, ...) return call_on_replicaset(replicaset, mode, ...) end
end
Replicaset.call = Replicaset.callrw

--- The replicaset objects by name, and the catalog version that they show.
local cached = {}

--- Returns the replicaset objects by name, and the name of the one that owns a bucket id.
local function replicasets_by_name(id)
    local version, tier, _, owner = unpack((msgpack.decode(core.vshard_route(id))))
    if cached.version ~= version then
        local by_name = topology.replicasets(picodata.status(), tier)
        for _, replicaset in pairs(by_name) do setmetatable(replicaset, REPLICASET) end
        cached = {version = version, by_name = by_name}
    end
    return cached.by_name, owner
end

function router.route(id)
    local by_name, owner = replicasets_by_name(checked_bucket_id(id))
    return by_name[owner]
end

function router.routeall()
    local by_uuid = setmetatable({}, MAP)
    for _, replicaset in pairs((replicasets_by_name())) do
        if replicaset.bucket_count > 0 then by_uuid[replicaset.uuid] = replicaset end
    end
    return by_uuid
end

function router.info()
    return topology.info(picodata.status(), msgpack.decode(core.vshard_route())[2])
end

-- Map-reduce ----------------------------------------------------------------------------------------------------------

--- Converts the option `bucket_ids`: an array of ids, or a map from ids to their own arguments.
local function map_target(selection)
    if selection == nil then return {} end
    if type(selection) ~= 'table' then refuse('bucket_ids is an array or a map, not %s', type(selection)) end
    local is_array = true
    for key, value in pairs(selection) do
        local is_id = type(value) == 'number' or type(value) == 'cdata' and value ~= nil and tonumber(value) ~= nil
        is_array = is_array and is_id and type(key) == 'number' and key >= 1 and key <= #selection
    end
    local ids, arguments = setmetatable({}, ARRAY), setmetatable({}, ARRAY)
    for key, value in pairs(selection) do
        table.insert(ids, checked_bucket_id(is_array and value or key))
        if not is_array then table.insert(arguments, value) end
    end
    return {ids = ids, arguments = arguments}
end

function router.map_callrw(name, args, options)
    options = checked_options(options, MAP_OPTIONS)
    local target = map_target(options.bucket_ids)
    local outcomes, failure = request(core.vshard_map, target, true, name, args, options.timeout)
    if not outcomes then return nil, failure end
    local by_name, by_uuid = replicasets_by_name(), setmetatable({}, MAP)
    for _, outcome in ipairs(outcomes) do
        local replicaset, results, code, message = unpack(outcome)
        -- A replicaset may have left the cluster since the function ran.
        local uuid = by_name[replicaset] and by_name[replicaset].uuid or replicaset
        if results == nil then return nil, new_error(code, message), uuid end
        if results[1] ~= nil then by_uuid[uuid] = {results[1]} end
    end
    return by_uuid
end

-- Bucket ids ----------------------------------------------------------------------------------------------------------

for name, hash in pairs({bucket_id = 'strcrc32', bucket_id_strcrc32 = 'strcrc32', bucket_id_mpcrc32 = 'mpcrc32'}) do
    router[name] = function(key)
        if key == nil then refuse('%s needs a key', name) end
        return bucket_ids[hash](key, router.bucket_count())
    end
end

local functions = {}
for name in pairs(router) do table.insert(functions, 'vshard.router.' .. name) end
table.sort(functions)

return {module = {router = router}, functions = functions}
