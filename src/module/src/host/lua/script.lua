-- Helpers shared by all users' programs: errors, arguments and results.
local core = require('picodata.core')
local ffi = require('ffi')
local json = require('json')
local msgpack = require('msgpack')

local script = {}

-- The JIT miscompiles the steps of `fun.chain`: https://github.com/tarantool/tarantool/issues/10746
jit.off(require('fun').chain({}).gen)

local RETRY_AFTER_S_MAX = 365 * 86400

--- Encodes an error as {code, message, milliseconds until the next attempt or -1, whether to give up}. The code is a
--- number or a name.
function script.describe(failure)
    if ffi.istype('struct error', failure) then
        return msgpack.encode({failure.code or 0, failure.message, -1, false})
    elseif type(failure) ~= 'table' then
        return msgpack.encode({0, tostring(failure), -1, false})
    end
    local has_text = type(getmetatable(failure)) == 'table' and getmetatable(failure).__tostring
    local message = failure.message or has_text and failure or select(2, pcall(json.encode, failure))
    local after_s = tonumber(failure.retry_after) or -1
    local after_ms = after_s >= 0 and math.ceil(math.min(after_s, RETRY_AFTER_S_MAX) * 1000) or -1
    return msgpack.encode({tostring(failure.picodata_code), tostring(message), after_ms, failure.give_up == true})
end

--- Raises an error with one of picodata's codes, by its name.
function script.raise(code, message, ...)
    error({picodata_code = code, message = message:format(...)})
end

--- The values of a MessagePack array, with nil for null.
function script.unpack(bytes)
    local values = msgpack.decode(bytes)
    local count = #values
    for i = 1, count do
        if values[i] == nil then
            values[i] = nil
        end
    end
    return unpack(values, 1, count)
end

--- The MessagePack of a program's first result.
function script.pack(result)
    local is_packed, bytes = pcall(msgpack.encode, result)
    if not is_packed then
        error('its result cannot be encoded as MessagePack: ' .. tostring(bytes), 0)
    end
    return bytes
end

--- Wraps a function so that it raises an error inside a task's transaction.
function script.outside_of_tasks(name, func)
    return function(...)
        core.check_outside_of_task(name)
        return func(...)
    end
end

-- A handler must not end its transaction, even through a library: its writes and the state 'done' commit together.
for _, name in ipairs({'begin', 'commit', 'rollback'}) do
    rawset(box, name, script.outside_of_tasks('box.' .. name, box[name]))
end

return script
