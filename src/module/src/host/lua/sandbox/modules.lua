-- `require`, `package`, `module` and the `load` functions of a sandbox. The files of a role take the place of the
-- working directory of a plain Tarantool. A module is looked for in this order:
--
--   1. `package.loaded` and `package.preload`
--   2. `?.lua` and `?/init.lua` of the role
--   3. the role's `.rocks`, and `package.path`, unless Tarantool has a built-in module of this name
--   4. the same for libraries in C, with `package.cpath`
--   5. the process's own `require`. All sandboxes share these modules
local script = ...
local digest = require('digest')
local fiber = require('fiber')
local fio = require('fio')
local log = require('log')
local decode = require('picodata.script').decode

jit.off(true, true)

local modules = {}

local OWN_PATH = '?.lua;?/init.lua'
local ROCKS_PATH = '.rocks/share/tarantool/?.lua;.rocks/share/tarantool/?/init.lua'
local ROCKS_CPATH = '?.so;.rocks/lib/tarantool/?.so'
--- The number of bytes of a file that are compiled between two yields.
local SLICE_BYTES = 32 * 1024

--- Turns the JIT off for a chunk: the watchdog cannot interrupt a compiled loop.
local function interpreted(chunk, ...)
    if chunk ~= nil then
        jit.off(chunk, true)
    end
    return chunk, ...
end

--- Compiles a file of the role. With `may_yield`, other fibers run meanwhile.
local function compile(instance, path, env, may_yield)
    local content = instance.files[path]
    -- The content may not be encoded text: Lua strings can hold any bytes.
    local is_text, text = pcall(decode, content)
    text = is_text and text or content
    local position = 1
    local function read_slice()
        if position > 1 and position <= #text then
            fiber.sleep(0)
        end
        position = position + SLICE_BYTES
        return text:sub(position - SLICE_BYTES, position - 1)
    end
    return interpreted(load(may_yield and read_slice or text, ('@%s/%s'):format(instance.name, path), 't', env))
end

--- Whether a file that does not compile may be valid Lua that is never loaded here: libraries ship files for Lua 5.3,
--- and data files can exceed a limit of LuaJIT.
local function may_be_unused(path, failure)
    local is_for_other_lua = failure:find("near '[&|~/<>]'$") or failure:find('has more than %d+ constants')
    return path ~= 'init.lua' and (is_for_other_lua or ('/' .. path):find('/%.rocks/')) ~= nil
end

--- Adds a file to a role. Lua files are compiled now, so that `require` does not yield and a syntax error stops the
--- deploy.
function modules.add_file(instance, path, content)
    instance.files[path] = content
    if path:find('%.lua$') then
        local chunk, failure = compile(instance, path, instance.env, true)
        if chunk == nil and not may_be_unused(path, failure) then
            script.raise('SYNTAX', '%s', failure)
        elseif chunk == nil then
            log.warn('%s: a file cannot be required: %s', instance.owner, failure)
        end
        instance.chunks[path] = chunk or failure
    end
end

--- Resolves a path to a file of the role. The path is relative to the role's folder or to the working directory, or
--- begins with the role's name, as those from `debug.sourcedir()` do.
local function find_file(instance, path)
    local cwd = path:sub(1, 1) == '/' and (fio.cwd() or ''):gsub('/?$', '/', 1)
    if cwd and path:sub(1, #cwd) ~= cwd then
        return nil
    end
    local parts = {}
    for part in path:sub(cwd and #cwd + 1 or 1):gmatch('[^/]+') do
        if part == '..' and #parts > 0 then
            table.remove(parts)
        elseif part ~= '.' then
            table.insert(parts, part)
        end
    end
    local whole, within = table.concat(parts, '/'), parts[1] == instance.name and table.concat(parts, '/', 2)
    return instance.files[whole] and whole or instance.files[within] and within or nil
end

--- Returns the first file of the role that matches a module name under the search templates.
local function search_role(instance, name, templates)
    local stem = name:gsub('%.', '/'):gsub('%%', '%%%%')
    for template in templates:gmatch('[^;]+') do
        local path = find_file(instance, (template:gsub('%?', stem)))
        -- `require('queue')` in the role `queue` means a library, not the role itself.
        if path ~= nil and not (path == 'init.lua' and name == instance.name) then
            return path
        end
    end
end

--- Like `search_role`, on the machine's disk, using only the templates that the role has added.
local function search_disk(name, templates, process_templates)
    local added = {}
    for template in templates:gmatch('[^;]+') do
        if not (';' .. process_templates .. ';'):find(';' .. template .. ';', 1, true) then
            table.insert(added, template)
        end
    end
    return #added > 0 and package.searchpath(name, table.concat(added, ';')) or nil
end

local function is_built_in(name)
    return package.search(name) == nil and pcall(require, name)
end

local function run_file(path, instance, chunk, name)
    instance.first_names[path] = name
    -- `module()` has changed the environment if the file ran before.
    setfenv(chunk, instance.env)
    local result = chunk(name)
    return result
end

--- Whether this thread is running the top level of a file. It checks the stack, because a flag would stay set after an
--- error.
local function is_loading(instance, path)
    for level = 2, instance.first_names[path] and math.huge or 0 do
        local frame = debug.getinfo(level, 'f')
        if frame == nil then
            return false
        elseif frame.func == run_file and select(2, debug.getlocal(level, 1)) == path then
            return true
        end
    end
    return false
end

--- The loader of a Lua file of the role. A file that is required by two names runs once.
local function file_loader(instance, name, path)
    local first_result = rawget(instance.loaded, instance.first_names[path] or name)
    if first_result then
        return function() return first_result end
    elseif is_loading(instance, path) then
        -- A role's `log.lua` may wrap the module of the same name.
        if pcall(require, name) then
            return nil
        end
        error(("loop in require: module '%s' is required while it is being loaded"):format(name), 0)
    end
    local chunk, failure = instance.chunks[path], nil
    if chunk == nil then
        chunk, failure = compile(instance, path, instance.env)
    end
    if type(chunk) ~= 'function' then
        error(("error loading module '%s': %s"):format(name, chunk or failure), 0)
    end
    return function() return run_file(path, instance, chunk, name) end
end

local function open_library(file, name)
    local symbol = 'luaopen_' .. name:gsub('^[^-]*%-', ''):gsub('%.', '_')
    return package.loadlib(file, symbol)
end

--- The `luaopen_` functions of libraries that roles brought, by name and digest. A library is never unloaded.
local c_libraries = {}

--- Loads a C library of a role. The dynamic linker reads only files, so it is written to a temporary one.
local function open_role_library(content, name)
    local id = name .. ' ' .. digest.sha256_hex(content)
    if c_libraries[id] == nil then
        local path, failure = os.tmpname(), nil
        local file = assert(io.open(path, 'wb'))
        local is_written = file:write(content)
        if file:close() and is_written then
            c_libraries[id], failure = open_library(path, name)
        end
        os.remove(path)
        return c_libraries[id], failure or 'cannot write to the temporary folder'
    end
    return c_libraries[id]
end

local function or_raise(name, loader, failure)
    return loader or error(("error loading module '%s': %s"):format(name, failure), 0)
end

--- The sandbox's `package.loaders`. `replaced` has its versions of built-in modules that a role's file may hide.
local function loaders(instance, own_package, replaced)
    local function below_root(templates)
        return instance.root and templates:gsub('[^;]+', function(one) return instance.root .. '/' .. one end) or ''
    end
    local function preloaded(name)
        return own_package.preload[name]
    end
    local function lua_file(name)
        local path = search_role(instance, name, OWN_PATH) or instance.files[name .. '.lua'] and name .. '.lua'
        if path then
            return file_loader(instance, name, path)
        end
        local templates = table.concat({below_root(OWN_PATH .. ';' .. ROCKS_PATH), ROCKS_PATH, own_package.path}, ';')
        path = search_role(instance, name, templates)
        if path ~= nil then
            return not is_built_in(name) and file_loader(instance, name, path) or nil
        end
        path = search_disk(name, below_root(OWN_PATH .. ';' .. ROCKS_PATH) .. ';' .. own_package.path, package.path)
        return path and not is_built_in(name) and or_raise(name, interpreted(loadfile(path, 'bt', instance.env))) or nil
    end
    local function c_library(name)
        local templates = below_root(ROCKS_CPATH) .. ';' .. own_package.cpath
        local path = search_role(instance, name, ROCKS_CPATH .. ';' .. templates)
        if path ~= nil then
            return not is_built_in(name) and or_raise(name, open_role_library(instance.files[path], name)) or nil
        end
        path = search_disk(name, templates, package.cpath)
        return path and not is_built_in(name) and or_raise(name, open_library(path, name)) or nil
    end
    local function of_process(name)
        local is_found, library = pcall(require, name)
        if is_found then
            return function() return replaced[name] or library end
        end
        return 'on this machine: ' .. tostring(library):gsub(':?\n.*', '')
    end
    return {preloaded, lua_file, c_library, of_process}
end

local function new_require(instance, own_package)
    local loaded = instance.loaded
    return function(name)
        if type(name) ~= 'string' then
            error(("bad argument #1 to 'require' (string expected, got %s)"):format(type(name)), 2)
        elseif rawget(loaded, name) then
            return loaded[name]
        end
        local reasons = {}
        for _, search in ipairs(own_package.loaders) do
            local chunk = search(name)
            if type(chunk) == 'function' then
                local result = chunk(name)
                if type(result) ~= 'nil' then
                    loaded[name] = result
                elseif type(rawget(loaded, name)) == 'nil' then
                    loaded[name] = true
                end
                return loaded[name]
            elseif type(chunk) == 'string' then
                table.insert(reasons, chunk)
            end
        end
        local lacking = instance.kind == 'role' and ('the role has no %s.lua; '):format((name:gsub('%.', '/'))) or ''
        error(lacking .. table.concat(reasons, '; '), 2)
    end
end

--- Lua 5.1's `module`, which makes a global of the sandbox.
local function new_module(instance)
    return function(name, ...)
        local members = rawget(instance.loaded, name)
        if type(members) ~= 'table' then
            members = instance.env
            for part in name:gmatch('[^.]+') do
                rawset(members, part, rawget(members, part) or {})
                members = rawget(members, part)
                if type(members) ~= 'table' then
                    error(("name conflict for module '%s'"):format(name), 2)
                end
            end
            instance.loaded[name] = members
        end
        if rawget(members, '_NAME') == nil then
            members._M, members._NAME, members._PACKAGE = members, name, name:match('^.*%.') or ''
        end
        setfenv(2, members)
        for _, option in ipairs({...}) do
            option(members)
        end
    end
end

local function new_package(instance, replaced)
    local own_package = table.copy(package)
    own_package.loaded, own_package.preload = instance.loaded, {}
    own_package.loaders = loaders(instance, own_package, replaced)

    function own_package.seeall(members)
        local metatable = getmetatable(members) or {}
        metatable.__index = instance.env
        setmetatable(members, metatable)
    end

    function own_package.searchpath(name, templates, ...)
        local path = search_role(instance, name, templates)
        if path ~= nil then
            return instance.name .. '/' .. path
        end
        return package.searchpath(name, templates, ...)
    end

    function own_package.searchroot()
        return instance.root or fio.cwd()
    end

    function own_package.setsearchroot(path)
        path = path or debug.getinfo(2, 'S').source:match('^@(.*)/')
        instance.root = path ~= nil and fio.abspath(path) or nil
    end

    return own_package
end

--- Installs the code-loading functions in a new sandbox. `loaded` has its initial modules.
function modules.install(instance, loaded, replaced)
    local env = instance.env
    instance.chunks, instance.first_names = {}, {}
    instance.loaded = setmetatable(loaded, {__index = function(_, name)
        return replaced[name] or package.loaded[name]
    end})
    env.package = new_package(instance, replaced)
    env.require, env.module, loaded.package = new_require(instance, env.package), new_module(instance), env.package

    function env.load(source, chunk_name, mode, own_env)
        return interpreted(load(source, chunk_name, mode, own_env or env))
    end
    env.loadstring = env.load

    function env.loadfile(file, mode, own_env)
        local path = type(file) == 'string' and find_file(instance, file)
        if path then
            return compile(instance, path, own_env or env)
        end
        return interpreted(loadfile(file, mode, own_env or env))
    end

    function env.dofile(file)
        return assert(env.loadfile(file))()
    end

    function env.dostring(source, ...)
        return assert(env.load(source))(...)
    end
end

return modules
