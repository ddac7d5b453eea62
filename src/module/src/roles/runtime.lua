-- Calls into the loaded versions of roles, each identified by the key of its sandbox. Values are MessagePack.
local script, sandbox, metrics = ...
local core = require('picodata.core')
local facade = require('picodata.facade')
local msgpack = require('msgpack')

local runtime = {}

local HOOKS = {'start', 'stop', 'configure', 'check', 'validate'}
--- The life cycle hooks of roles in Cartridge and Tarantool 3.
local FOREIGN_HOOKS = {'init', 'apply_config', 'validate_config', 'apply'}
local CRUD = {'get', 'select', 'update', 'delete', 'insert', 'insert_object', 'replace', 'replace_object', 'upsert',
    'upsert_object'}

local run = sandbox.run

--- The value that `init.lua` returned.
local function role_of(key)
    return sandbox.get(key).program
end

--- The `retry` or `give_up` request of each running attempt, by Lua thread, so that a `pcall` cannot cancel it.
local endings = setmetatable({}, {__mode = 'k'})

local function end_attempt(ending)
    endings[coroutine.running()] = ending
    error(ending)
end

--- Returns a function's result, or raises if it returned nil and a reason.
local function outcome(result, reason)
    if result == nil and reason ~= nil then
        error(reason, 0)
    end
    return result
end

--- Runs an attempt at a task. Like `outcome`, but returning false and a reason is also a failure.
local function attempt(handler, key, ...)
    local thread = coroutine.running()
    endings[thread] = nil
    local result, reason = run(handler, key, ...)
    if endings[thread] then
        error(endings[thread])
    elseif result == false and reason ~= nil then
        error(reason, 0)
    end
    return outcome(result, reason)
end

--- The methods with which `compute` and handlers end an attempt.
local Task = {
    retry = function(seconds, reason)
        end_attempt({retry_after = seconds, message = reason or 'the handler asked to be run again'})
    end,
    give_up = function(reason)
        end_attempt({give_up = true, message = reason or 'the handler gave up'})
    end,
}
local Tx = table.copy(Task)
Tx.sql, Tx.submit = facade._bind('sql', core.call_in_task), facade._bind('task.submit', core.call_in_task)
for _, name in ipairs(CRUD) do
    Tx[name] = facade._bind('crud.' .. name, core.call_in_task)
end

-- `tx:retry(1)` means the same as `tx.retry(1)`.
for _, class in ipairs({Task, Tx}) do
    for name, func in pairs(class) do
        class[name] = function(...)
            if getmetatable((...)) == class then
                return func(select(2, ...))
            end
            return func(...)
        end
    end
    class.__index = class
end

local function expect(value, kind, what)
    if type(value) ~= kind then
        script.raise('CONFIG', 'init.lua: %s must be a %s, not %s', what, kind, type(value))
    end
    return value
end

--- Rejects a member whose name looks like a misspelling of a missing standard member. Other extra members are allowed.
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

--- Lists a role's functions, tasks and hooks, in the format of `Manifest::offering`.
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

function runtime.set_config(key, config)
    sandbox.get(key).config = msgpack.decode(config)
end

--- Adds the globals that only roles have.
local function add_globals(instance)
    local env = instance.env
    env.role_metrics = metrics.new(instance.key)

    --- The content of a file of the role; nil when it has none of this path.
    function env.role_file(path)
        return instance.files[path]
    end

    function env.role_config()
        return instance.config
    end

    --- The name of the user who called the running function; nil outside of a call.
    function env.role_caller()
        local name = core.caller()
        return name ~= '' and name or nil
    end
end
jit.off(add_globals, true)

--- Runs `init.lua`; returns the role's functions, tasks and hooks.
function runtime.load(key, name)
    local instance = sandbox.get(key)
    add_globals(instance)
    local role = run(instance.env.require, key, 'init')
    if type(role) ~= 'table' then
        script.raise('CONFIG', 'init.lua returns no table (hint: end it with `return %s`)', name)
    end
    check_spelling(role)
    instance.program = role
    return script.pack(offers(role))
end

--- Whether the source code calls a member of this name, apart from defining it.
local function calls(text, name)
    return text:gsub('function%s+[%w_.:]+', ''):find('[.:]' .. name .. '%s*%(') ~= nil
end

--- Refuses a role that was written for Cartridge or Tarantool 3: it would be healthy, and do nothing.
function runtime.check_hooks(key)
    local role, text = role_of(key), sandbox.get(key).files['init.lua'] or ''
    for _, name in ipairs(role.start == nil and FOREIGN_HOOKS or {}) do
        local is_helper = (role.functions or role.tasks) ~= nil and calls(text, name)
        if type(role[name]) == 'function' and not is_helper then
            script.raise('CONFIG', 'init.lua: "%s" is never called: it belongs to roles of Cartridge or Tarantool 3'
                .. ' (hint: call it from start(config), configure(config) or validate(config))', name)
        end
    end
end

--- Runs a life cycle hook. It fails by raising an error, or by returning false, or nil and a reason.
function runtime.hook(key, name, config)
    local step = role_of(key)[name]
    if step == nil then
        return
    elseif name == 'stop' then
        sandbox.hold_ports(sandbox.get(key))
    end
    local is_good, reason = run(step, key, (msgpack.decode(config)))
    if is_good == false or is_good == nil and reason ~= nil then
        error(reason or 'it returned false', 0)
    end
end

function runtime.call(key, name, args)
    return script.pack(outcome(run(role_of(key).functions[name], key, script.unpack(args))))
end

function runtime.compute(key, name, order)
    local compute, task = role_of(key).tasks[name].compute, msgpack.decode(order)
    if type(compute) == 'function' then
        return script.pack(attempt(compute, key, setmetatable(task, Task)))
    end
    local result = box.func[compute]:call({task})
    return script.pack(box.tuple.is(result) and result:totable() or result)
end

--- Runs a task's transaction: its `run`, or its `apply` if `computed` is given. Returns the task's result.
function runtime.handle(key, name, id, number, task_key, idempotency_key, args, computed)
    local handler = role_of(key).tasks[name]
    task_key = task_key and msgpack.decode(task_key)
    local tx = setmetatable({id = id, attempt = number, key = task_key, idempotency_key = idempotency_key}, Tx)
    if computed == nil then
        return script.pack(attempt(type(handler) == 'table' and handler.run or handler, key, tx, script.unpack(args)))
    end
    tx.args = msgpack.decode(args)
    local result = attempt(handler.apply, key, tx, script.unpack('\x91' .. computed))
    return result == nil and computed or script.pack(result)
end

return runtime
