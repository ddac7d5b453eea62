-- Users' programs. Bodies of procedures are compiled once for each version. A function returns MessagePack, or nothing
-- when it does not know the program.
local script = ...
local json = require('picodata.json')
local msgpack = require('msgpack')

local programs = {}

--- What a procedure may return.
local ANSWER_MIB_MAX = 64

--- Bodies by the names of their procedures: {version=, run=}.
local compiled = {}
local returned

--- Makes the body a function of its parameters, which are its locals.
function programs.compile(name, version, parameters, text)
    parameters = msgpack.decode(parameters)
    for _, parameter in ipairs(parameters) do
        if not parameter:match('^[%a_][%w_]*$') or loadstring('local ' .. parameter) == nil then
            script.raise('SYNTAX', 'parameter "%s" can not be a local of Lua: give it another name', parameter)
        end
    end
    local locals = #parameters > 0 and ('local %s = ... '):format(table.concat(parameters, ', ')) or ''
    local body, failure = loadstring("local picodata = require('picodata') " .. locals .. text, '=' .. name)
    if body == nil then
        script.raise('SYNTAX', '%s', failure)
    end
    -- Nothing can end a loop that the JIT has compiled.
    jit.off(body, true)
    -- One that is only checked has no version yet.
    compiled[name] = version > 0 and {version = version, run = body} or compiled[name]
end

local function packed_rows(rows, width)
    if type(rows) ~= 'table' then
        error(('a procedure that RETURNS TABLE returns an array of rows, not %s'):format(type(rows)), 0)
    end
    local answer = {}
    for i, row in ipairs(rows) do
        if type(row) ~= 'table' and not box.tuple.is(row) then
            error(('row %d of the answer is no array'):format(i), 0)
        end
        local values = {}
        for column = 1, width do
            local value = row[column]
            values[column] = value == nil and msgpack.NULL or value
        end
        answer[i] = setmetatable(values, {__serialize = 'seq'})
    end
    return msgpack.encode(setmetatable(answer, {__serialize = 'seq'}))
end

local function packed(result, width)
    if width > 0 then
        return packed_rows(result, width)
    end
    local text = result == nil and msgpack.NULL or json.encode(result)
    return msgpack.encode({{text}})
end

local function bounded(value)
    if type(value) == 'string' and #value > ANSWER_MIB_MAX * 2 ^ 20 then
        script.raise('LIMIT_EXCEEDED', 'it ran, and returned more than %d MiB (hint: return less)', ANSWER_MIB_MAX)
    end
    return value
end

--- Calls a function by its global name, which may have dots.
function programs.global(name, args)
    local func = _G
    for part in name:gmatch('[^.]+') do
        func = type(func) == 'table' and func[part] or nil
    end
    if type(func) == 'function' then
        return script.pack(func(unpack((msgpack.decode(args)))))
    end
end

--- Runs a procedure. `answer` has to follow without a yield.
function programs.run(name, version, args)
    local known = compiled[name]
    if known == nil or known.version ~= version then
        return nil
    end
    returned = bounded(known.run(script.unpack(args)))
    return 'done'
end

--- What it returned, as rows of this width, or with 0 as one value in JSON.
function programs.answer(width)
    local result = returned
    returned = nil
    local is_packed, bytes = pcall(packed, result, width)
    if not is_packed then
        error('what it returned can not be sent: ' .. tostring(bytes), 0)
    end
    return bounded(bytes)
end

return programs
