-- Users' programs other than roles: global functions, and the bodies of procedures, each in a sandbox of its own.
local internal, script, sandbox = ...
local core = require('picodata.core')
local fiber = require('fiber')
local json = require('picodata.json')
local msgpack = require('msgpack')
local pickle = require('pickle')

local programs = {}

--- Maximum size of a procedure's result.
local RESULT_MIB_MAX = 64
--- A result is converted in slices of about this many values, or bytes of MessagePack.
local SLICE_VALUES, SLICE_BYTES = 5000, 64 * 1024

--- Compiles the body into a function whose parameters are locals. Without a sandbox key it only checks the syntax.
function programs.compile(key, name, parameters, text)
    parameters = msgpack.decode(parameters)
    for _, parameter in ipairs(parameters) do
        if not parameter:match('^[%a_][%w_]*$') or loadstring('local ' .. parameter) == nil then
            script.raise('SYNTAX', 'parameter "%s" is not a valid Lua variable name: give it another name', parameter)
        end
    end
    local locals = #parameters > 0 and ('local %s = ... '):format(table.concat(parameters, ', ')) or ''
    local instance = key and sandbox.get(key) or {env = _G}
    -- Chunks named '=picodata.*' are picodata's own, and the watchdog spares some. '@' gives the same messages.
    local chunk_name = (name:find('^picodata%.') and '@' or '=') .. name
    local body, failure = instance.env.loadstring('local picodata = picodata ' .. locals .. text, chunk_name)
    instance.program = body or script.raise('SYNTAX', '%s', failure)
end

local function bounded(value)
    if type(value) == 'string' and #value > RESULT_MIB_MAX * 2 ^ 20 then
        script.raise('LIMIT_EXCEEDED', 'it ran, and returned more than %d MiB (hint: return less)', RESULT_MIB_MAX)
    end
    return value
end

--- Whether a table has only string keys, so that all its values would be lost if it were read as an array.
local function is_map(value, width)
    for i = 1, width do
        if type(value[i]) ~= 'nil' then
            return false
        end
    end
    return type(value) == 'table' and type((next(value))) == 'string'
end

local function packed_rows(rows, width, pause)
    if type(rows) ~= 'table' or is_map(rows, 1) then
        local kind = type(rows) == 'table' and 'a map (hint: of a result of picodata, return its `rows`)' or type(rows)
        error(('a procedure that RETURNS TABLE returns an array of rows, not %s'):format(kind), 0)
    end
    local parts, rows_per_slice = {}, math.ceil(SLICE_VALUES / width)
    local values = setmetatable({}, {__serialize = 'seq'})
    for i, row in ipairs(rows) do
        if type(row) ~= 'table' and not box.tuple.is(row) or is_map(row, width) then
            error(('row %d of the result is not an array (hint: list its values in column order)'):format(i), 0)
        end
        for column = 1, width do
            local value = row[column]
            values[column] = value == nil and msgpack.NULL or value
        end
        parts[i] = msgpack.encode(values)
        if pause and i % rows_per_slice == 0 then
            pause()
        end
    end
    return '\xdd' .. pickle.pack('N', #parts) .. table.concat(parts)
end

--- Encodes one row that holds a value as JSON. Calls no user code.
local json_row = internal.uninterrupted(function(bytes, pause)
    return msgpack.encode({{json.of_msgpack(bytes, pause, SLICE_VALUES)}})
end)

local function yield()
    fiber.sleep(0)
end

local function packed(result, width, pause)
    if width > 0 then
        return packed_rows(result, width, pause)
    elseif result == nil then
        return msgpack.encode({{msgpack.NULL}})
    end
    local bytes = msgpack.encode(result)
    return #bytes > RESULT_MIB_MAX * 2 ^ 20 and bytes or json_row(bytes, #bytes > SLICE_BYTES and pause or nil)
end

local function find_global(name)
    local func = _G
    for part in name:gmatch('[^.]+') do
        func = type(func) == 'table' and func[part] or nil
    end
    return type(func) == 'function' and func or nil
end

--- Calls a function by its global name, which may have dots. Returns nothing when there is no such function.
function programs.global(name, args)
    local func = find_global(name)
    if func then
        return script.pack(func(unpack((msgpack.decode(args)))))
    end
end

local function array_of(...)
    local results = setmetatable({...}, {__serialize = 'seq'})
    for i = 1, select('#', ...) do
        if results[i] == nil then
            results[i] = msgpack.NULL
        end
    end
    return results
end

--- Like `global`, but returns an array of all results.
function programs.global_for_all_results(name, args)
    local func = find_global(name)
    if func then
        return script.pack(array_of(func(unpack((msgpack.decode(args))))))
    end
end

--- `box` without spaces for the calls within a transaction. Their writes would commit by themselves, and a procedure
--- with ON TABLE does not run where its rows are.
local GUARDED_BOX = setmetatable({}, {__newindex = box, __index = function(_, name)
    if name == 'space' and core.is_in_callers_transaction() then
        script.raise('INVALID_STATEMENT', 'box.space cannot be used by a procedure that is called within a transaction'
            .. ' (hint: use picodata.crud or picodata.sql)')
    end
    return box[name]
end})

--- Runs a procedure. Returns its result as rows of `width` columns, or as one JSON value if `width` is 0.
function programs.run(key, args, width, may_yield)
    local env = sandbox.get(key).env
    if core.is_in_callers_transaction() and rawget(env, 'box') == nil then
        rawset(env, 'box', GUARDED_BOX)
    end
    local result = bounded((sandbox.run(sandbox.get(key).program, key, script.unpack(args))))
    local is_packed, bytes = pcall(packed, result, width, may_yield and yield)
    if not is_packed then
        error('its result cannot be encoded: ' .. tostring(bytes), 0)
    end
    return bounded(bytes)
end

return programs
