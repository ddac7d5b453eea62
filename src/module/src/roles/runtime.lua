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

--- What `compute` and handlers end an attempt with.
local Task = {
    retry = function(seconds, reason)
        error({retry_after = seconds, message = reason or 'the handler asked to be run again'})
    end,
    give_up = function(reason)
        error({give_up = true, message = reason or 'the handler gave up'})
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
    return script.pack(roles[key].functions[name](script.unpack(args)))
end

function runtime.compute(key, name, order)
    local compute, task = roles[key].tasks[name].compute, msgpack.decode(order)
    if type(compute) == 'function' then
        return script.pack(compute(setmetatable(task, Task)))
    end
    local result = box.func[compute]:call({task})
    return script.pack(box.tuple.is(result) and result:totable() or result)
end

--- The transaction of a task: its `run`, or with what was computed its `apply`. Returns the task's result.
function runtime.handle(key, name, id, attempt, task_key, idempotency_key, args, computed)
    local handler = roles[key].tasks[name]
    task_key = task_key and msgpack.decode(task_key)
    local tx = setmetatable({id = id, attempt = attempt, key = task_key, idempotency_key = idempotency_key}, Tx)
    if computed == nil then
        return script.pack((type(handler) == 'table' and handler.run or handler)(tx, script.unpack(args)))
    end
    tx.args = msgpack.decode(args)
    local result = handler.apply(tx, script.unpack('\x91' .. computed))
    return result == nil and computed or script.pack(result)
end

--- Collects garbage for a moment; returns something at the end of a cycle.
function runtime.collect()
    return collectgarbage('step', 1024) and 'done' or nil
end

return runtime
