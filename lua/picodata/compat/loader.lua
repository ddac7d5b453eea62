-- Implements the option `compat`: provides the modules of other products under their own names.
--
-- The file `NAME.lua` of this folder returns `{module=, functions=}`. The module becomes `require(NAME)` and the global
-- NAME. For each of the `functions`, such as 'crud.get', masters create a stored function that every user may call.
-- Without the option none of these files is loaded, and the names stay free.

local codes = require('picodata.codes')
local grants = require('picodata.grants')

local loader = {}

--- The functions that clients can call, by their full names.
loader.functions = {}

local function member_of(module, path)
    for name in path:gmatch('%.([^.]+)') do module = module[name] end
    return module
end

--- Provides the named modules. Raises if the process already has another module or global with one of the names.
function loader.load(names)
    for _, name in ipairs(names) do
        local provided = require('picodata.compat.' .. name)
        for _, present in pairs({package.loaded[name], rawget(_G, name)}) do
            if present ~= provided.module then
                error(('"%s" is already loaded: require it only after picodata.start'):format(name), 0)
            end
        end
        package.loaded[name] = provided.module
        -- Applications that reload their code empty `package.loaded`.
        package.preload[name] = function() return provided.module end
        rawset(_G, name, provided.module)
        for _, path in ipairs(provided.functions) do loader.functions[path] = member_of(provided.module, path) end
    end
end

--- The body of each stored function. The session's user is still the client, whose privileges the core checks.
function loader.call(name, ...)
    grants.check_caller(name)
    local func = loader.functions[name]
    if func == nil then
        local reason = '%s needs the option compat on this instance (hint: give all instances the same list)'
        box.error({code = codes.UNSUPPORTED, reason = reason:format(name)})
    end
    return func(...)
end

return loader
