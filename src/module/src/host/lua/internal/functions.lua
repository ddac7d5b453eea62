-- Operations on the set of picodata's public functions: loading their libraries, and listing their help.

jit.off(true, true)

local functions = {}

--- Makes Tarantool load the library of each package now. It copies a library to the temporary folder on the first call,
--- which would fail once that disk is full. The called functions only read, or reject a call without arguments.
function functions.load_libraries()
    for _, name in ipairs({'options', 'crud.len', 'peer.batch', 'role.call', 'schedule.drop', 'task.get'}) do
        local func = box.func['picodata.' .. name]
        local _, failure = pcall(func and func.call, func, {})
        local is_from_tarantool = type(failure) == 'cdata' and not require('picodata.codes').is_own(failure.code)
        if is_from_tarantool then
            error(failure)
        end
    end
end

--- Provides the modules that the option `compat` names.
function functions.load_compat(names)
    require('picodata.compat.loader').load(names)
end

--- Returns the help for all functions of `picodata`, or for those whose names contain `name`.
function functions.help(name)
    return require('picodata.facade').help(name)
end

return functions
