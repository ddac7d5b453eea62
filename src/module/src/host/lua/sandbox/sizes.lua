-- An estimate of the memory that a sandbox holds. Lua counts only the total, so this follows the references from the
-- sandbox's globals and from the locals of its running calls. It does not enter the modules of the process.
local ffi = require('ffi')
local fiber = require('fiber')

jit.off(true, true)

local sizes = {}

local OBJECT_BYTES, ENTRY_BYTES = 64, 16
--- Shorter strings are counted at each reference, which saves remembering them.
local LONG_STRING_BYTES = 128
--- The walk needs memory too. Further objects are counted without being entered.
local OBJECTS_MAX = 500000
local STEPS_PER_YIELD = 20000
local LEVELS_MAX = 200

--- Steps since the last yield, over all sandboxes.
local steps = 0

local function is_users(source)
    return not (source:find('^=?picodata%.') or source:find('^@builtin/') or source == '=[C]')
end

--- For each type, a function that calls `visit` on the values that an object refers to, until it returns true.
local REFERENCES = {
    table = function(object, visit)
        visit(debug.getmetatable(object))
        for key, value in next, object do
            if visit(key) or visit(value, ENTRY_BYTES) then
                return
            end
        end
    end,
    ['function'] = function(func, visit)
        local about = debug.getinfo(func, 'Su')
        if is_users(about.source) then
            visit(getfenv(func))
            for at = 1, about.nups do
                visit((select(2, debug.getupvalue(func, at))))
            end
        end
    end,
    thread = function(thread, visit)
        -- The thread may run again whenever `visit` yields, so its stack is read first.
        local values = {}
        for level = 0, LEVELS_MAX do
            local frame = debug.getinfo(thread, level, 'Sf')
            if frame == nil then
                break
            end
            for at = 1, is_users(frame.source) and 255 or 0 do
                local name, value = debug.getlocal(thread, level, at)
                values[#values + 1] = name and value or nil
            end
            values[#values + 1] = frame.func
        end
        visit(values)
    end,
}

--- The bytes that these values hold. Counting stops above `bytes_max`. Yields.
function sizes.estimate(roots, bytes_max)
    local seen, pending, count, bytes = {[_G] = true}, {roots}, 0, 0
    for _, library in pairs(package.loaded) do
        seen[library] = true
    end

    local function visit(value, reference_bytes)
        local kind = type(value)
        steps, bytes = steps + 1, bytes + (reference_bytes or 0)
        if kind == 'cdata' then
            bytes = bytes + ENTRY_BYTES + (ffi.sizeof(value) or 0)
        elseif kind == 'string' and #value < LONG_STRING_BYTES then
            bytes = bytes + #value
        elseif (kind == 'string' or REFERENCES[kind]) and not seen[value] then
            bytes, count = bytes + (kind == 'string' and #value or OBJECT_BYTES), count + 1
            if count <= OBJECTS_MAX then
                seen[value], pending[#pending + 1] = true, REFERENCES[kind] and value
            end
        end
        if steps >= STEPS_PER_YIELD then
            steps = 0
            fiber.sleep(0)
        end
        return bytes > bytes_max
    end

    while #pending > 0 and bytes <= bytes_max do
        local object = table.remove(pending)
        -- A table that changes during a yield may end its traversal with an error.
        pcall(REFERENCES[type(object)], object, visit)
    end
    return bytes
end

return sizes
