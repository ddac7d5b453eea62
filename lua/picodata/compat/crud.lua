-- `require('crud')`: the API of tarantool/crud's Community Edition, on top of `picodata.crud`. See docs/moving-in.md.
--
-- This file lists the functions and gives them crud's conventions: it checks their arguments, returns their errors as
-- `nil, err`, and counts their calls. The files `crud_*.lua` do the work.

local clock = require('clock')
local cluster = require('picodata.compat.crud_cluster')
local errors = require('picodata.compat.crud_errors')
local fun = require('fun')
local many = require('picodata.compat.crud_many')
local one = require('picodata.compat.crud_one')
local options = require('picodata.compat.crud_options')
local picodata = require('picodata.facade')
local rows = require('picodata.compat.crud_rows')
local search = require('picodata.compat.crud_search')
local spaces = require('picodata.compat.crud_space')
local stats = require('picodata.compat.crud_stats')

jit.off(true, true)

local crud = {
    -- The release of tarantool/crud whose behaviour this module has.
    _VERSION = '1.7.5',
    cfg = stats.cfg,
    stats = stats.get,
    reset_stats = stats.reset,
    sharding_functions = rows.sharding_functions,
}

--- The functions that every user may call over IPROTO. `cfg` and `reset_stats` are left to `admin`.
local public = {'crud.stats', 'crud.cut_rows'}

local ROW = 'fields fetch_latest_metadata '
local WRITE = ROW .. 'noreturn bucket_id '
local BATCH = ROW .. 'noreturn stop_on_error rollback_on_error '
local OBJECT = 'skip_nullability_check_on_flatten '
local READ = 'mode prefer_replica balance request_timeout '
local SEARCH = READ .. 'bucket_id force_map_call yield_every '
local PAGES = ROW .. SEARCH .. 'first after batch_size '

--- Defines a function. `spec` has `arguments`, the types of those before the options; `options`, their names; `class`,
--- that of its errors; `counted_as`, the operation in `crud.stats`, if any; and `is_batch` if errors come as an array.
local function define(name, spec, body)
    local known, count = options.known(spec.options), #spec.arguments
    crud[name] = function(...)
        local args, began_s = {...}, clock.monotonic()
        for position, wanted in ipairs(spec.arguments) do
            options.check_argument(name, position, args[position], wanted)
        end
        args[count + 1] = options.read(name, count + 1, args[count + 1], known)
        local has_returned, result, failure = pcall(body, unpack(args, 1, count + 1))
        if not has_returned then
            result, failure = nil, errors.convert(spec.class, result)
            if spec.is_batch then failure = {failure} end
        end
        if spec.counted_as then
            stats.add_call(args[1], spec.counted_as, failure and 'error' or 'ok', clock.monotonic() - began_s)
        end
        return result, failure
    end
    table.insert(public, 'crud.' .. name)
end

--- Defines a function whose first argument is the name of a space. `body` gets the space instead.
local function define_on_space(name, class, counted_as, arguments, option_names, body)
    local spec = {arguments = {'string', unpack(arguments)}, options = option_names, class = class}
    spec.counted_as = counted_as
    define(name, spec, function(space_name, ...) return body(spaces.get(space_name), ...) end)
end

for verb, class in pairs({insert = 'Insert', replace = 'Replace', upsert = 'Upsert'}) do
    local arguments = verb == 'upsert' and {'table', 'table'} or {'table'}
    define_on_space(verb, class .. 'Error', verb, arguments, WRITE, one[verb])
    define_on_space(verb .. '_object', class .. 'Error', verb, arguments, WRITE .. OBJECT, function(space, object, ...)
        local opts = select(-1, ...)
        return one[verb](space, rows.flatten(space, object, opts.skip_nullability_check_on_flatten), ...)
    end)
    for suffix, is_object in pairs({_many = false, _object_many = true}) do
        local spec = {
            arguments = {'string', 'table'},
            options = is_object and BATCH .. OBJECT or BATCH,
            class = class .. 'ManyError',
            counted_as = verb .. '_many',
            is_batch = true,
        }
        define(verb .. suffix, spec, function(name, list, opts)
            return many.write(name, verb, list, is_object, opts, spec.class)
        end)
    end
end

local INDEX = 'string or number or nil'
define_on_space('get', 'GetError', 'get', {'any'}, ROW .. READ .. 'bucket_id', one.get)
define_on_space('update', 'UpdateError', 'update', {'any', 'table'}, WRITE, one.update)
define_on_space('delete', 'DeleteError', 'delete', {'any'}, WRITE, one.delete)
define_on_space('select', 'SelectError', 'select', {'table or nil'}, PAGES .. 'fullscan', search.select)
define_on_space('count', 'CountError', 'count', {'table or nil'}, SEARCH .. 'fullscan', search.count)
define_on_space('min', 'BorderError', 'borders', {INDEX}, ROW .. READ, search.min)
define_on_space('max', 'BorderError', 'borders', {INDEX}, ROW .. READ, search.max)
define_on_space('len', 'LenError', 'len', {}, READ, search.len)
define_on_space('truncate', 'TruncateError', 'truncate', {}, '', function(space, opts)
    return picodata.crud.truncate(space.name, {timeout = opts.timeout})
end)
define('schema', {arguments = {'string or nil'}, options = 'cached', class = 'SchemaError'}, cluster.schema)
define('storage_info', {arguments = {}, options = '', class = 'StorageInfoError'}, cluster.storage_info)

-- These two need Tarantool Enterprise, and fail in the same way in crud without it.
define_on_space('locate', 'LocateError', 'locate', {'any'}, READ .. 'bucket_id', function()
    errors.raise(errors.UNSUPPORTED, "Module 'cooler' with function 'locate' is not available")
end)
function crud.readview()
    local message = 'Tarantool does not support readview: use picodata.transaction with REPEATABLE READ'
    return nil, errors.new('ReadviewError', errors.UNSUPPORTED, message)
end

local PAIRS_OPTIONS = options.known(PAGES .. 'use_tomap')

--- Returns an iterator of the module `fun`, which raises its errors. The call is counted when the iteration ends, or
--- when the iterator is collected after a `break`.
function crud.pairs(name, conditions, given)
    options.check_argument('pairs', 1, name, 'string')
    options.check_argument('pairs', 2, conditions, 'table or nil')
    local opts, seconds, is_counted = options.read('pairs', 3, given, PAIRS_OPTIONS), 0, false
    local function count(status)
        if not is_counted then stats.add_call(name, 'select', status, seconds) end
        is_counted = true
    end
    local function timed(step)
        local began_s = clock.monotonic()
        local has_returned, result = pcall(step)
        seconds = seconds + clock.monotonic() - began_s
        if has_returned then return result end
        count('error')
        error(errors.convert('SelectError', result))
    end
    local next_item = timed(function() return search.pairs(spaces.get(name), conditions, opts) end)
    local on_collect = newproxy(true)
    getmetatable(on_collect).__gc = function() count('ok') end
    return fun.wrap(function(_, position)
        local item = timed(next_item)
        if item == nil then return count('ok') end
        return position + 1, item
    end, on_collect, 0)
end

--- Returns the objects for the rows of a result.
function crud.unflatten_rows(tuples, metadata)
    if tuples == nil then return nil end
    if metadata == nil then return nil, errors.new('UnflattenError', errors.ARGUMENT, 'Metadata is not provided') end
    local objects = {}
    for at, tuple in ipairs(tuples) do objects[at] = rows.unflatten(tuple, metadata) end
    return objects
end

--- Drops the fields that `select` has added after `fields`.
function crud.cut_rows(tuples, metadata, fields)
    local result = {rows = {}, metadata = metadata ~= nil and {} or nil}
    for at, name in ipairs(result.metadata and fields or {}) do
        if metadata[at] == nil or metadata[at].name ~= name then
            return nil, errors.new('FilterFieldsError', errors.ARGUMENT, "Field names don't match to tuple metadata")
        end
        result.metadata[at] = metadata[at]
    end
    for at, tuple in ipairs(tuples) do
        result.rows[at] = {unpack(box.tuple.is(tuple) and tuple:totable() or tuple, 1, math.min(#fields, #tuple))}
    end
    return result
end

--- Returns the objects with only the members `fields`.
function crud.cut_objects(objects, fields)
    local cut = {}
    for at, object in ipairs(objects) do
        cut[at] = {}
        for _, name in ipairs(fields) do cut[at][name] = object[name] end
    end
    return cut
end

-- The startup code of applications calls these. Every instance is a router and a storage for as long as it runs, and
-- routes follow the catalog, so what they ask for already holds.
function crud.init_router() end
function crud.init_storage() end
crud.rebalance = {router_cache_clear = function() end}

return {module = crud, functions = public}
