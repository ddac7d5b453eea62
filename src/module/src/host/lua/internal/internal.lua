-- The entry point to picodata's internal Lua code. The watchdog interrupts nothing while a function of this file is on
-- the stack, so such code finishes and cleans up even on the fiber of an interrupted program.
local msgpack = require('msgpack')

jit.off(true, true)

local internal = {}

local function returned(...)
    return ...
end

--- Wraps a function so that the watchdog does not interrupt it. It must not call users' code.
function internal.uninterrupted(func)
    return function(...)
        -- A tail call would take this frame off the stack.
        return returned(func(...))
    end
end

--- Calls a function of an internal script with the elements of a MessagePack array, and returns its result as
--- MessagePack.
function internal.call(functions, name, args)
    local has_returned, result = pcall(functions[name], unpack(msgpack.decode(args), 1, 8))
    if not has_returned then
        error(tostring(result), 0)
    end
    return returned(msgpack.encode(result))
end

return internal
