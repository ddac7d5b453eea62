-- Users' programs, in the protected mode of Lua. Each function returns what happened, a code or 0, and MessagePack or a
-- message. Bodies of procedures are compiled once for each version, and ended when they keep all others waiting.

local clock = require('clock')
local ffi = require('ffi')
local fiber = require('fiber')
local json = require('json')
local msgpack = require('msgpack')

local programs = {}

--- Steps of Lua between two looks at the clock: about a millisecond.
local LOOK_STEPS = 50000
--- What a procedure may return.
local ANSWER_MIB_MAX = 64

--- Bodies by the names of their procedures: {version=, run=}.
local compiled = {}
--- What runs, by fiber: {busy_max=, turn=, since=, is_over=}.
local running = {}
local running_count = 0

--- The body as a function of its parameters, which are its locals.
local function compile(spec)
    for _, name in ipairs(spec.parameters) do
        if not name:match('^[%a_][%w_]*$') or loadstring('local ' .. name) == nil then
            error(('parameter "%s" can not be a local of Lua: give it another name'):format(name), 0)
        end
    end
    local locals = #spec.parameters > 0 and ('local %s = ... '):format(table.concat(spec.parameters, ', ')) or ''
    local body, failure = loadstring("local picodata = require('picodata') " .. locals .. spec.body, '=' .. spec.name)
    if body == nil then
        error(failure, 0)
    end
    -- Nothing can end a loop that the JIT has compiled.
    jit.off(body, true)
    return body
end

--- Ends the running fiber's procedure when one turn of the event loop has lasted for too long with it.
local function watch()
    local one = running[fiber.id()]
    -- What comes behind the body is not its fault.
    if one == nil or debug.getinfo(2, 'f').func == programs.run then
        return
    end
    local now, turn = clock.monotonic(), fiber.time()
    if one.turn ~= turn then
        one.turn, one.since = turn, now
    elseif now - one.since > one.busy_max then
        one.is_over = true
    end
    if one.is_over then
        -- At each step from here on, whatever the body does about an error.
        debug.sethook(watch, '', 1)
        error('it is over', 0)
    end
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

local function is_too_large(value)
    return type(value) == 'string' and #value > ANSWER_MIB_MAX * 2 ^ 20
end

local function described(failure)
    if ffi.istype('struct error', failure) then
        return 'error', failure.code or 0, failure.message
    end
    return 'error', 0, tostring(failure)
end

--- Calls a function by its global name, which may have dots.
function programs.global(name, args)
    local func = _G
    for part in name:gmatch('[^.]+') do
        func = type(func) == 'table' and func[part] or nil
    end
    if type(func) ~= 'function' then
        return 'missing', 0, ''
    end
    local is_good, result = pcall(func, unpack((msgpack.decode(args))))
    if not is_good then
        return described(result)
    end
    local is_packed, bytes = pcall(msgpack.encode, result)
    if is_packed then
        return 'done', 0, bytes
    end
    return 'error', 0, 'what it returned can not be packed: ' .. tostring(bytes)
end

--- Whether a body compiles: 'done', or 'syntax' and why not.
function programs.check(spec)
    if spec.body == nil then
        return 'unknown', 0, ''
    end
    local is_good, failure = pcall(compile, spec)
    return is_good and 'done' or 'syntax', 0, is_good and '' or tostring(failure)
end

--- Runs a procedure with the MessagePack array `args`. Returns what happened, a code or 0, and the rows or the message.
function programs.run(spec, args)
    local known = compiled[spec.name]
    if known == nil or known.version ~= spec.version then
        if spec.body == nil then
            return 'unknown', 0, ''
        end
        local is_good, body = pcall(compile, spec)
        if not is_good then
            return 'syntax', 0, tostring(body)
        end
        known = {version = spec.version, run = body}
        compiled[spec.name] = known
    end
    local given = msgpack.decode(args)
    for i = 1, #spec.parameters do
        if given[i] == nil then
            given[i] = nil
        end
    end
    local id, one = fiber.id(), {busy_max = spec.busy_max_ms / 1000}
    local around = running[id]
    running[id], running_count = one, running_count + 1
    debug.sethook(watch, '', LOOK_STEPS)
    local is_good, result = pcall(known.run, unpack(given, 1, #spec.parameters))
    running[id], running_count = around, running_count - 1
    if running_count > 0 then
        debug.sethook(watch, '', LOOK_STEPS)
    else
        debug.sethook()
    end
    if one.is_over then
        return 'busy', 0, ('it let nobody else run for %d ms'):format(spec.busy_max_ms)
    elseif not is_good then
        return described(result)
    end
    local is_packed, bytes = true, result
    if not is_too_large(result) then
        is_packed, bytes = pcall(packed, result, spec.width)
    end
    if is_too_large(bytes) then
        return 'large', 0, ('it ran, and returned more than %d MiB'):format(ANSWER_MIB_MAX)
    elseif is_packed then
        return 'done', 0, bytes
    end
    return 'error', 0, 'what it returned can not be sent: ' .. tostring(bytes)
end

return programs
