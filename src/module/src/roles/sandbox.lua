-- The surroundings of one version of a role: globals, modules and fibers of its own. They guard against mistakes, not
-- against malice: only admin deploys.
local script = ...
local core = require('picodata.core')
local decode = require('picodata.script').decode
local ffi = require('ffi')
local fiber = require('fiber')
local socket = require('socket')

local sandbox = {}

--- C declarations that were made: Lua refuses them a second time, and every load of a role brings them again.
local declared = {}

local function overlay(library, own)
    local copy = table.copy(library)
    for name, member in pairs(own or {}) do
        copy[name] = member
    end
    return copy
end

--- `fiber.create` or `fiber.new` whose fibers end with what started them.
local function supervised(start, key)
    return function(body, ...)
        local group, args, count = core.group() or key, {...}, select('#', ...)
        return start(function()
            local function run()
                return {body(unpack(args, 1, count))}
            end
            local has_returned, results = pcall(core.supervise, run, group)
            if has_returned then
                return unpack(results or {})
            elseif pcall(fiber.testcancel) then
                error(core.fiber_failed(key, group, tostring(results)), 0)
            end
        end)
    end
end

--- `socket.tcp_server`, which makes the fibers of its handler by itself.
local function tcp_server(key)
    local run = supervised(function(body) return body() end, key)
    return function(host, port, given, ...)
        local options = type(given) == 'table' and given or {handler = given}
        local handler = options.handler and function(...) return run(options.handler, ...) end
        return socket.tcp_server(host, port, overlay(options, {handler = handler}), ...)
    end
end

local function libraries(key)
    local fibers = overlay(fiber, {create = supervised(fiber.create, key), new = supervised(fiber.new, key)})
    for _, name in ipairs({'create', 'sleep', 'yield'}) do
        fibers[name] = script.outside_of_tasks('fiber.' .. name, fibers[name])
    end
    return {
        fiber = fibers, string = overlay(string), table = overlay(table), math = overlay(math),
        os = overlay(os, {exit = function() error('a role does not end its instance', 2) end}),
        socket = setmetatable(overlay(socket, {tcp_server = tcp_server(key)}), getmetatable(socket)),
        jit = overlay(jit, {on = function() end}),
        ffi = overlay(ffi, {cdef = function(text)
            declared[text] = declared[text] or ffi.cdef(text) or true
        end}),
    }
end

--- Compiles the files that a role is given, and returns its `require`. `key` is the number of its group.
function sandbox.new(name, given, key)
    local loaded, chunks = libraries(key), {}
    local env = setmetatable({package = overlay(package, {loaded = loaded, preload = chunks})}, {__index = _G})
    for _, library in ipairs({'string', 'table', 'math', 'os', 'jit'}) do
        env[library] = loaded[library]
    end
    env._G, loaded._G, env.picodata = env, env, require('picodata')

    function env.load(source, chunk_name, mode, own)
        local chunk, failure = load(source, chunk_name, mode, own or env)
        if chunk ~= nil then
            -- Nothing can end a loop that the JIT has compiled.
            jit.off(chunk, true)
        end
        return chunk, failure
    end
    env.loadstring = env.load

    function env.require(module)
        local own = module:gsub('/', '.'):gsub('^' .. name .. '%.', '')
        own = chunks[own] and own or chunks[own .. '.init'] and own .. '.init'
        if not own then
            local is_found, library = pcall(function() return loaded[module] or require(module) end)
            if not is_found then
                local reason = tostring(library):gsub('^picodata%.sandbox:%d+: ', ''):gsub(':?\n.*', '')
                error(('the role has no %s.lua; on this machine: %s'):format(module:gsub('%.', '/'), reason), 2)
            end
            return library
        elseif loaded[own] == nil then
            local result = chunks[own](own)
            loaded[own] = result or loaded[own] or true
        end
        return loaded[own]
    end

    --- The content of a file of the role; nil when it has none of this path.
    function env.role_file(path)
        return given.files[path]
    end

    function env.role_config()
        return given.config
    end

    for path, content in pairs(given.files) do
        local module = path:match('^(.*)%.lua$')
        if module ~= nil then
            -- Lua may have any bytes in its strings.
            local is_text, text = pcall(decode, content)
            local chunk, failure = env.load(is_text and text or content, ('@%s/%s'):format(name, path), 't')
            chunks[module:gsub('/', '.')] = chunk or script.raise('SYNTAX', '%s', failure)
            fiber.sleep(0)
        end
    end
    return env.require
end

return sandbox
