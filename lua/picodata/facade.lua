-- The facade: what `require('picodata')` returns.
--
-- It holds no logic. Each function packs its arguments as MessagePack, calls the core (the Rust module, `core.so`) by
-- name, and unpacks the result; errors are raised by the core as box errors with the codes of docs/errors.md. The same
-- functions can be called over IPROTO under the same names, without this file.

local core = require('picodata.core')
local msgpack = require('msgpack')

-- Every function: its name below `picodata`, its arguments, and what it does. `help` prints this table and the
-- functions are made from it, so what is not documented here does not exist.
local FUNCTIONS = {
    {'start', '{name=, ...}', 'starts this process as an instance: restarts its data, joins the cluster of its peers,'
        .. ' or bootstraps one with them'},
    {'sql', 'text[, params[, opts]]', 'runs one SQL statement, or BEGIN; ...; COMMIT; parameters stand as ? or $1.'
        .. ' Answers {metadata, rows} or {row_count}'},
    {'queries', '', 'the statements that run in the cluster, with their ids, and what each instance has open'},
    {'cancel', 'id', 'ends a statement that picodata.queries() lists; false if it is over already'},
    {'status', '', 'the cluster as this instance sees it: leader, catalog version, instances, replicasets,'
        .. ' moves'},
    {'create_table', '{name=, columns=, primary_key=[, distribution=][, sharding_key=][, tier=][, engine=]'
        .. '[, durability=][, if_not_exists=][, timeout=]}', "creates a table without SQL; a column is"
        .. " {name=, type=[, nullable=]}, and distribution 'sharded' or 'global'"},
    {'drop_table', 'name[, {if_exists=, timeout=}]', 'drops a table'},
    {'create_index', 'table, {name=, columns=[, unique=][, if_not_exists=][, timeout=]}',
        'creates a secondary index'},
    {'crud.insert', 'table, row[, opts]', 'inserts a row; an error if its key is there'},
    {'crud.insert_object', 'table, object[, opts]', 'the same for a map of column names to values'},
    {'crud.insert_many', 'table, rows[, opts]', 'inserts many rows, one transaction a replicaset'},
    {'crud.insert_object_many', 'table, objects[, opts]', 'the same for objects'},
    {'crud.replace', 'table, row[, opts]', 'inserts a row or overwrites the one with its key'},
    {'crud.replace_object', 'table, object[, opts]', 'the same for an object'},
    {'crud.replace_many', 'table, rows[, opts]', 'replaces many rows, one transaction a replicaset'},
    {'crud.replace_object_many', 'table, objects[, opts]', 'the same for objects'},
    {'crud.upsert', 'table, row, operations[, opts]', 'inserts a row, or applies the operations to the one there'},
    {'crud.upsert_object', 'table, object, operations[, opts]', 'the same for an object'},
    {'crud.upsert_many', 'table, {{row, operations}, ...}[, opts]', 'upserts many rows'},
    {'crud.upsert_object_many', 'table, {{object, operations}, ...}[, opts]', 'the same for objects'},
    {'crud.get', 'table, key[, opts]', 'the row with this primary key'},
    {'crud.update', 'table, key, operations[, opts]', 'changes fields of a row: {{"+", "stock", -1}, ...}'},
    {'crud.delete', 'table, key[, opts]', 'deletes a row and answers it'},
    {'crud.select', 'table, conditions[, opts]', 'rows by conditions: {{">=", "price", 10}, ...}'},
    {'crud.count', 'table, conditions[, opts]', 'how many rows meet the conditions'},
    {'crud.min', 'table[, index[, opts]]', 'the first row of an index'},
    {'crud.max', 'table[, index[, opts]]', 'the last row of an index'},
    {'crud.len', 'table[, opts]', 'how many rows there are'},
    {'crud.cut_rows', 'rows, metadata, fields', 'a result with the columns `fields` of another alone'},
    {'crud.truncate', 'table[, opts]', 'deletes all rows'},
    {'call', "table, key, 'read'|'write', fn, args[, opts]", 'runs a stored function where the key lives'},
    {'bucket_id', 'table, key', 'the bucket of a primary key'},
    {'set_labels', 'instance, labels', 'sets the labels of an instance, by which roles are placed'},
    {'role.deploy', 'folder or files[, {config=, settle=, draft=}]', 'puts a role on all instances, one at a time'},
    {'role.configure', 'name, changes', 'changes the configuration of a role'},
    {'role.rollback', 'name[, {down=}]', 'goes back to the previous version of a role'},
    {'role.drop', 'name[, {force=, forget_migrations=}]', 'stops and removes a role; its tables stay'},
    {'role.status', '[name]', 'versions and health of a role on each instance, or of all roles'},
    {'role.call', 'function[, args[, {on=, timeout=}]]', 'calls a function of a role on any, all or one instance'},
    {'task.submit', '{task=, table=, key=, args=, idempotency_key=, ...}', 'submits a task; returns {id=, state=}'},
    {'task.run', 'task[, {timeout=}]', 'submits a task and waits for its end'},
    {'task.get', 'id', 'a task with its state, its result, or what it waits for'},
    {'task.wait', 'id[, {timeout=}]', 'the same when it is over'},
    {'task.cancel', 'id', 'ends a task that is not done, or each of a list'},
    {'task.retry', 'id', 'has a task that waits or has failed begin now, or each of a list'},
    {'task.claim', '{queue=, max=, wait=, lease=, worker=}', 'gives tasks to a worker, each with a token'},
    {'task.extend', 'token[, seconds]', 'extends the lease of a task'},
    {'task.finish', 'token[, result[, {sql=}]]', 'ends a task as done, in one transaction with its effects'},
    {'task.fail', 'token, reason[, {retry_after=, use_attempt=, give_up=}]', 'ends an attempt as failed'},
    {'task.set_queue', 'name, {weight=, running_max=, waiting_max=, ordered=}', 'changes the settings of a queue'},
    {'task.pause', 'queue', 'lets no task of a queue begin'},
    {'task.resume', 'queue', 'ends a pause'},
    {'schedule.set', 'name, {task=, cron=, zone=, every=, missed=, overlap=, ...}', 'submits a task in each period'},
    {'schedule.drop', 'name', 'removes a schedule'},
    {'schedule.pause', 'name', 'lets the periods of a schedule pass without tasks'},
    {'schedule.resume', 'name', 'ends the pause of a schedule'},
    {'schedule.run', 'name', 'submits the task of a schedule now; returns {id=, state=}'},
    {'expel', 'name[, opts]', 'removes an instance, or a list of them, from the cluster for good'},
    {'switchover', 'replicaset[, instance]', 'the master hands over to another member in sync; answers who is master'},
    {'backup', 'folder', "copies this instance's data to a new folder on its machine, while it serves"},
    {'recover', '{lost = {...}[, confirm = ...]}', 'goes on without a majority, or rows, lost for good'},
    {'set_weight', 'replicaset, weight[, opts]', 'sets how large a share of the rows a replicaset takes'},
    {'balance', 'speed[, opts]', "pauses moves with 'off', frees them with 'on', or bounds them to MiB a second"},
    {'plan', '', 'the next moves, or why there are none'},
    {'set_setting', 'name, value', 'changes a setting of the cluster; nil resets it'},
    {'settings', '', 'every setting with its value, its default and what it means'},
    {'options', '', 'every option of picodata.start with its default and what it takes'},
}

local ARRAY = {__serialize = 'seq'}
local ARGUMENT = 20002

-- Packs the arguments with the missing ones kept as nulls: a Lua table alone would lose them.
local function pack(...)
    local args = {...}
    for i = 1, select('#', ...) do
        if args[i] == nil then args[i] = msgpack.NULL end
    end
    local is_packed, bytes = pcall(msgpack.encode, setmetatable(args, ARRAY))
    if not is_packed then
        box.error({code = ARGUMENT, reason = 'the arguments can not be packed: ' .. tostring(bytes)})
    end
    return bytes
end

local picodata = {crud = {}, role = {}, task = {}, schedule = {}}

-- The function of this name, called through an entry of the core. Not for users.
function picodata._bind(name, call)
    name = 'picodata.' .. name
    return function(...)
        return (msgpack.decode(call(name, pack(...))))
    end
end

for _, entry in ipairs(FUNCTIONS) do
    local package, member = entry[1]:match('^(.*)%.(.*)$')
    local functions = package and picodata[package] or picodata
    functions[member or entry[1]] = picodata._bind(entry[1], core.call)
end

--- Calls a function without parameters as one transaction of this replicaset: all that it does with single rows of
--- `picodata.crud`, or nothing. Answers what it returns.
function picodata.atomic(body)
    return core.atomic(body)
end

--- Opens an SQL prompt on this instance.
function picodata.console()
    require('picodata.console').run({execute = picodata.sql, status = picodata.status})
end

--- Text about all functions, or about those whose names contain `name`. Tarantool's console shows a text line by line
--- when it has an empty line.
function picodata.help(name)
    local parts = {}
    for _, entry in ipairs(FUNCTIONS) do
        if name == nil or entry[1]:find(tostring(name), 1, true) then
            table.insert(parts, ('picodata.%s(%s)\n    %s'):format(entry[1], entry[2], entry[3]))
        end
    end
    if name == nil then
        table.insert(parts, 'picodata.atomic(function)\n    what the function does with single rows is one transaction;'
            .. ' Lua only')
        table.insert(parts, 'picodata.console()\n    opens an SQL prompt; Lua only')
        table.insert(parts, "picodata.help('crud')\n    this text, in part")
    elseif name == 'start' then
        local options = {}
        for _, option in ipairs(picodata.options()) do
            table.insert(options, ('    %s (%s)\n        %s'):format(option.name, option.default, option.takes))
        end
        table.insert(parts, table.concat(options, '\n'))
    elseif #parts == 0 then
        table.insert(parts, ('there is no picodata.%s; picodata.help() lists what there is'):format(name))
    end
    return table.concat(parts, '\n\n') .. '\n'
end

return picodata
