-- The versions of roles that are loaded here, by their keys, and the calls into them. Values are MessagePack.
local script, sandbox = ...
local core = require('picodata.core')
local facade = require('picodata.facade')
local msgpack = require('msgpack')

local runtime = {}

local HOOKS = {'start', 'stop', 'configure', 'check', 'validate'}
local CRUD = {'get', 'select', 'update', 'delete', 'insert', 'insert_object', 'replace', 'replace_object', 'upsert',
    'upsert_object'}

--- What `init.lua` returned, and what it was given: {files = {path = content}, config}.
local roles, given = {}, {}

--- How the attempts that run have ended themselves, by their Lua threads: a `pcall` does not take that back.
local endings = setmetatable({}, {__mode = 'k'})

local function end_attempt(ending)
    endings[coroutine.running()] = ending
    error(ending)
end

--- The result of a program, which fails by returning nil and a reason.
local function outcome(result, reason)
    if result == nil and reason ~= nil then
        error(reason, 0)
    end
    return result
end

--- The same for an attempt at a task.
local function attempt(handler, ...)
    local thread = coroutine.running()
    endings[thread] = nil
    local result, reason = handler(...)
    if endings[thread] then
        error(endings[thread])
    end
    return outcome(result, reason)
end

--- What `compute` and handlers end an attempt with.
local Task = {
    retry = function(seconds, reason)
        end_attempt({retry_after = seconds, message = reason or 'the handler asked to be run again'})
    end,
    give_up = function(reason)
        end_attempt({give_up = true, message = reason or 'the handler gave up'})
    end,
}
local Tx = table.copy(Task)
Task.__index, Tx.__index = Task, Tx
Tx.sql, Tx.submit = facade._bind('sql', core.call_in_task), facade._bind('task.submit', core.call_in_task)
for _, name in ipairs(CRUD) do
    Tx[name] = facade._bind('crud.' .. name, core.call_in_task)
end

local function expect(value, kind, what)
    if type(value) ~= kind then
        script.raise('CONFIG', 'init.lua: %s is a %s, not %s', what, kind, type(value))
    end
    return value
end

--- A role may have parts of its own, but one that looks like a missing part of ours is a mistake.
local function check_spelling(role)
    for given_name in pairs(role) do
        local word = tostring(given_name):lower()
        for _, name in ipairs({'functions', 'tasks', unpack(HOOKS)}) do
            if role[name] == nil and (word == name or word .. 's' == name) then
                script.raise('CONFIG', 'init.lua: "%s" has no effect (hint: did you mean "%s"?)', given_name, name)
            end
        end
    end
end

--- What a role offers, as `Manifest::offering` reads it.
local function offers(role)
    local found = {functions = {}, tasks = {}, hooks = {}}
    for name, func in pairs(expect(role.functions or {}, 'table', 'functions')) do
        found.functions[name] = expect(func, 'function', 'functions.' .. name) and true
    end
    for name, task in pairs(expect(role.tasks or {}, 'table', 'tasks')) do
        found.tasks[name] = {}
        for part, value in pairs(type(task) == 'table' and task or {run = task}) do
            found.tasks[name][part] = type(value) == 'function' or value
        end
    end
    for _, name in ipairs(HOOKS) do
        if role[name] ~= nil and expect(role[name], 'function', name) then
            table.insert(found.hooks, name)
        end
    end
    return found
end

function runtime.add_file(key, path, content)
    given[key] = given[key] or {files = {}}
    given[key].files[path] = content
end

function runtime.set_config(key, config)
    given[key].config = msgpack.decode(config)
end

--- Runs `init.lua`; returns what it offers.
function runtime.load(key, name)
    local role = sandbox.new(name, given[key], key)('init')
    if type(role) ~= 'table' then
        script.raise('CONFIG', 'init.lua returns no table (hint: end it with `return %s`)', name)
    end
    check_spelling(role)
    roles[key] = role
    return script.pack(offers(role))
end

function runtime.unload(key)
    roles[key], given[key] = nil, nil
end

--- One step of the life cycle. It fails by raising, or by returning false or nil and a reason.
function runtime.hook(key, name, config)
    if roles[key][name] == nil then
        return
    end
    local is_good, reason = roles[key][name]((msgpack.decode(config)))
    if is_good == false or is_good == nil and reason ~= nil then
        error(reason or 'it returned false', 0)
    end
end

function runtime.call(key, name, args)
    return script.pack(outcome(roles[key].functions[name](script.unpack(args))))
end

function runtime.compute(key, name, order)
    local compute, task = roles[key].tasks[name].compute, msgpack.decode(order)
    if type(compute) == 'function' then
        return script.pack(attempt(compute, setmetatable(task, Task)))
    end
    local result = box.func[compute]:call({task})
    return script.pack(box.tuple.is(result) and result:totable() or result)
end

--- The transaction of a task: its `run`, or with what was computed its `apply`. Returns the task's result.
function runtime.handle(key, name, id, number, task_key, idempotency_key, args, computed)
    local handler = roles[key].tasks[name]
    task_key = task_key and msgpack.decode(task_key)
    local tx = setmetatable({id = id, attempt = number, key = task_key, idempotency_key = idempotency_key}, Tx)
    if computed == nil then
        return script.pack(attempt(type(handler) == 'table' and handler.run or handler, tx, script.unpack(args)))
    end
    tx.args = msgpack.decode(args)
    local result = attempt(handler.apply, tx, script.unpack('\x91' .. computed))
    return result == nil and computed or script.pack(result)
end

--- Collects garbage for a moment; returns something at the end of a cycle.
function runtime.collect()
    return collectgarbage('step', 1024) and 'done' or nil
end

return runtime
