-- The environment of one version of a role or procedure: globals, libraries and fibers of its own. It guards against
-- mistakes, not against malice: only admin deploys roles and creates Lua procedures.
--
-- A sandbox is a table {key, kind, name, owner, env, ...}. `owner`, such as 'role shop', is the same for all versions.
local internal, script, modules, c_types, listeners, sizes = ...
local core = require('picodata.core')
local fiber = require('fiber')
local log = require('log')
local msgpack = require('msgpack')
local socket = require('socket')

-- A compiled trace would keep the closures of a sandbox alive after it is closed.
jit.off(true, true)

local sandbox = {}

local LOG_LEVELS = {'error', 'warn', 'info', 'verbose', 'debug'}
local SORT_LEVELS_MAX = 50

--- The open sandboxes by their keys.
local all = {}
--- For each Lua thread, the key of the sandbox that it last ran.
local threads = setmetatable({}, {__mode = 'k'})

--- The sandbox of the program on this fiber, if there is one.
local function current()
    local _, key = core.group()
    return all[key]
end

--- A copy of a library with some members replaced.
local function overlay(library, members)
    local copy = table.copy(library)
    for name, member in pairs(members or {}) do
        copy[name] = member
    end
    return setmetatable(copy, getmetatable(library) or {__index = library})
end

local function returned(...)
    return ...
end

--- Calls a function of the sandbox with this key. `traceback.rs` looks for the first parameter by its name.
function sandbox.run(program, key, ...)
    threads[coroutine.running()] = key
    return returned(program(...))
end

local function packed(...)
    return {count = select('#', ...), ...}
end

--- Calls a function under the watchdog, as the body of the running fiber. It is interrupted when `group` is closed.
local function supervise(key, group, is_connection, body, args)
    local results
    local function run()
        results = packed(sandbox.run(body, key, unpack(args, 1, args.count)))
    end
    core.supervise(run, key, group, is_connection)
    if results == nil then
        -- The group was closed before the fiber began.
        fiber.self():cancel()
        fiber.testcancel()
    end
    return unpack(results, 1, results.count)
end

local function fiber_library(key)
    local function supervised(start)
        return function(body, ...)
            if type(body) ~= 'function' then
                return start(body)
            end
            return start(supervise, key, core.group() or key, false, body, packed(...))
        end
    end
    local function throttled(wait)
        return function(...)
            wait(...)
            core.throttle_after_wake()
        end
    end
    return overlay(fiber, {
        new = supervised(fiber.new),
        create = script.outside_of_tasks('fiber.create', supervised(fiber.create)),
        sleep = script.outside_of_tasks('fiber.sleep', throttled(fiber.sleep)),
        yield = script.outside_of_tasks('fiber.yield', throttled(fiber.yield)),
    })
end

--- `socket.tcp_server`, whose handlers are supervised and whose port belongs to the sandbox's owner.
local function tcp_server(instance, ...)
    local key = instance.key
    local function serve(handler, ...)
        supervise(key, key, true, handler, packed(...))
    end
    return listeners.listen({owner = instance.owner, key = key, group = core.group() or key, serve = serve}, ...)
end

-- Libraries that are installed on the machine, such as an HTTP server, use the process's `socket`.
local plain_tcp_server = socket.tcp_server
socket.tcp_server = function(...)
    local instance = current()
    if instance == nil then
        return plain_tcp_server(...)
    end
    return tcp_server(instance, ...)
end

--- A logger whose lines name the role or procedure, and the task. The tail calls keep the caller's file and line.
local function labelled(logger, instance)
    local members = {}
    for _, level in ipairs(LOG_LEVELS) do
        local say = logger[level]
        members[level] = function(message, ...)
            local task, has_arguments = core.task(), select('#', ...) > 0
            if type(message) == 'table' and not has_arguments then
                local fields = setmetatable(table.copy(message), getmetatable(message))
                rawset(fields, instance.kind, rawget(fields, instance.kind) or instance.name)
                rawset(fields, 'task', rawget(fields, 'task') or task ~= '' and task or nil)
                return say(fields)
            end
            local label = task == '' and instance.owner or ('%s, task %s'):format(instance.owner, task)
            return say((has_arguments and label:gsub('%%', '%%%%') or label) .. ': ' .. tostring(message), ...)
        end
    end
    members.new = logger.new and function(name) return labelled(logger.new(name), instance) end
    return overlay(logger, members)
end

--- The names that any sandbox has added to its `string`.
local string_methods = {}

--- Looks up a string method in the current sandbox. All strings share one metatable, so only added methods can differ.
local function find_string_method(_, name)
    if string_methods[name] then
        local instance = current()
        local library = (instance and instance.env or getfenv(2)).string
        return type(library) == 'table' and rawget(library, name) or nil
    end
end

local STRING_METATABLE = {
    __index = string,
    __newindex = function(library, name, method)
        if getmetatable(string) == nil then
            setmetatable(string, {__index = find_string_method})
        end
        string_methods[name] = true
        rawset(library, name, method)
    end,
}

--- Wraps a function that calls Lua from C, so that it raises when the fiber's stack is nearly full.
local function checking_stack(func)
    return function(...)
        core.check_stack()
        return func(...)
    end
end

-- Each level of `gsub` takes 8 KiB. It is replaced in the process's library, where methods are looked up.
local gsub = string.gsub
rawset(string, 'gsub', function(text, pattern, replacement, count)
    if type(replacement) ~= 'string' then
        core.check_stack()
    end
    return gsub(text, pattern, replacement, count)
end)

local sort = table.sort
--- The number of `sort` calls in progress. It stays too large after an error.
local open_sorts = 0

local function count_sorts_on_stack()
    local count, level, frame = 0, 1, debug.getinfo(1, 'f')
    while frame ~= nil do
        count, level = count + (frame.func == sort and 1 or 0), level + 1
        frame = debug.getinfo(level, 'f')
    end
    return count
end

--- `table.sort` with a nesting limit. The stack could hold thousands of levels, but with the system's libunwind the
--- time to raise an error grows with the square of the C frames that it unwinds, and nothing can interrupt it.
local function sort_with_depth_limit(...)
    core.check_stack()
    local outer = open_sorts < SORT_LEVELS_MAX and open_sorts or count_sorts_on_stack()
    if outer >= SORT_LEVELS_MAX then
        error(('stack overflow: table.sort is nested more than %d levels deep'):format(SORT_LEVELS_MAX), 2)
    end
    open_sorts = outer + 1
    sort(...)
    open_sorts = outer
end

local GLOBAL_LIBRARIES = {'coroutine', 'jit', 'math', 'os', 'string', 'table'}

local function libraries(instance)
    return {
        coroutine = overlay(coroutine, {
            create = checking_stack(coroutine.create),
            wrap = checking_stack(coroutine.wrap),
        }),
        ffi = overlay(require('ffi'), c_types.functions(instance)),
        fiber = fiber_library(instance.key),
        jit = overlay(jit, {on = function() end}),
        math = overlay(math),
        os = overlay(os, {exit = function() error(('a %s cannot stop its instance'):format(instance.kind), 2) end}),
        socket = overlay(socket, {tcp_server = function(...) return tcp_server(instance, ...) end}),
        string = setmetatable(table.copy(string), STRING_METATABLE),
        table = overlay(table, {sort = sort_with_depth_limit}),
    }
end

--- Returns the `_G` of a procedure, through which it shares values with other procedures and the process. A name that
--- the procedure has among its own globals stays its own. The table is a proxy, so the functions that ignore
--- metamethods are replaced in `env`.
local function shared_globals(env)
    local function holder_of(name)
        return rawequal(rawget(env, name), nil) and _G or env
    end
    local proxy = setmetatable({}, {
        __index = env,
        __newindex = function(_, name, value) rawset(holder_of(name), name, value) end,
    })
    local function redirected(func, target_of)
        return function(object, ...)
            return func(rawequal(object, proxy) and target_of(...) or object, ...)
        end
    end
    local function own() return env end
    env.rawget, env.rawset = redirected(rawget, holder_of), redirected(rawset, holder_of)
    env.getmetatable, env.setmetatable = redirected(getmetatable, own), redirected(setmetatable, own)
    env.pairs = redirected(pairs, function() return overlay(_G, env) end)
    return proxy
end

function sandbox.open(key, kind, name)
    local env = setmetatable({picodata = require('picodata')}, {__index = _G})
    local instance = {key = key, kind = kind, name = name, owner = kind .. ' ' .. name, env = env, files = {}}
    local loaded = libraries(instance)
    for _, library in ipairs(GLOBAL_LIBRARIES) do
        env[library] = loaded[library]
    end
    env._G = kind == 'procedure' and shared_globals(env) or env
    loaded._G = env._G
    modules.install(instance, loaded, {log = labelled(log, instance)})
    all[key] = instance
end

--- Returns the sandbox with this key. Callers keep their own state in it.
function sandbox.get(key)
    return all[key]
end

function sandbox.add_file(key, path, content)
    modules.add_file(all[key], path, content)
end

--- Keeps ports open until `release_ports`, even when their server is closed: the next start may need them.
function sandbox.hold_ports(instance)
    listeners.hold(instance.owner)
end

sandbox.release_ports = internal.uninterrupted(function(kind, name)
    listeners.release(kind .. ' ' .. name)
end)

sandbox.close = internal.uninterrupted(function(key)
    all[key] = nil
    c_types.forget(key)
end)

--- The MessagePack of {key, bytes, key, bytes, ...}. Counting stops at `bytes_max` for each sandbox.
function sandbox.sizes(bytes_max)
    local roots, answer = {}, setmetatable({}, {__serialize = 'seq'})
    for key, instance in pairs(all) do
        roots[key] = {instance.env, instance.program}
    end
    for thread, key in pairs(threads) do
        if roots[key] ~= nil then
            table.insert(roots[key], thread)
        end
    end
    for key, values in pairs(roots) do
        table.insert(answer, key)
        table.insert(answer, sizes.estimate(values, bytes_max))
    end
    return msgpack.encode(answer)
end

--- Flushes JIT traces, which keep alive the objects that they were specialized for, even in a closed sandbox.
function sandbox.flush_traces()
    jit.flush()
end

--- Runs one step of garbage collection; returns 'done' at the end of a cycle.
function sandbox.collect()
    return collectgarbage('step', 1024) and 'done' or nil
end

return sandbox
