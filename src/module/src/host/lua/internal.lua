-- The entry point to picodata's internal Lua code. The watchdog interrupts nothing while a function of this file is on
-- the stack, so such code finishes and cleans up even on the fiber of an interrupted program.
local msgpack = require('msgpack')

jit.off(true, true)

local own = {}

local function returned(...)
    return ...
end

--- Wraps a function so that the watchdog does not interrupt it. It must not call users' code.
function own.uninterrupted(func)
    return function(...)
        -- A tail call would take this frame off the stack.
        return returned(func(...))
    end
end

--- Compiles a chunk such as `setup.lua`, with the JIT off. Chunks run rarely, and the JIT miscompiles some loops, which
--- shows only after a process has run them often enough.
function own.load(part, source)
    local chunk = assert(loadstring(source, part))
    jit.off(chunk, true)
    package.loaded[part] = chunk()
end

--- Returns the MessagePack of a function's result, or nothing if its chunk is not loaded yet.
function own.call(part, name, args)
    local functions = package.loaded[part]
    if functions == nil then
        return nil
    end
    local has_returned, result = pcall(functions[name], unpack(msgpack.decode(args), 1, 8))
    if not has_returned then
        error(tostring(result), 0)
    end
    return returned(msgpack.encode(result))
end

return own
