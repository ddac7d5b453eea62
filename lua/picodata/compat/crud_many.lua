-- The functions of `crud` that write many tuples. Each tuple succeeds or fails by itself, except that `stop_on_error`
-- and `rollback_on_error` tie it to the other tuples of its replicaset.
--
-- All tuples are first sent in one call. `picodata.crud` reports only the first failure of a replicaset that it rolls
-- back, and treats all tuples of a table with a global unique index or a foreign key as one group. So after a failure
-- the tuples of each affected replicaset are sent again by themselves, to learn the outcome that crud would report.
--
-- A tuple is tracked as an item: `{data=, tuple=, element=, failure=, row=}`. `data` is shown with its error, `element`
-- is sent, and `row` is the result.

local core = require('picodata.core')
local errors = require('picodata.compat.crud_errors')
local fiber = require('fiber')
local msgpack = require('msgpack')
local one = require('picodata.compat.crud_one')
local picodata = require('picodata.facade')
local rows = require('picodata.compat.crud_rows')
local spaces = require('picodata.compat.crud_space')

jit.off(true, true)

local many = {}

--- The limit of `picodata.crud`, which is checked here before any tuple is converted.
local TUPLES_MAX = 100000
--- The number of tuples that are converted between two yields.
local SLICE_TUPLES = 1000
local NOT_PERFORMED = errors.new('NotPerformedError', errors.CANCELLED, 'Operation with tuple was not performed')
local ROLLED_BACK = errors.new('NotPerformedError', errors.CANCELLED, 'Operation with tuple was rollback')
--- The failures that a row causes. They prove that it was not written, so it is safe to send it again.
local IS_ROW_ERROR = {
    [errors.WRONG_TYPE] = true, [errors.NULL_VIOLATION] = true, [errors.DUPLICATE_KEY] = true,
    [errors.VALUE_OUT_OF_RANGE] = true, [errors.CHECK_VIOLATION] = true, [errors.FOREIGN_KEY_VIOLATION] = true,
    [errors.CANCELLED] = true,
}

local function pause_at(position)
    if position % SLICE_TUPLES == 0 and not box.is_in_txn() then fiber.yield() end
end

local function prepare(space, item, verb, operations)
    item.tuple = rows.complete(space, item.data)
    item.data = item.tuple
    local object = rows.to_stored_object(space, item.tuple)
    if verb ~= 'upsert' then return object end
    return {object, one.to_stored_operations(space, operations, item.tuple)
        or errors.raise(errors.UNSUPPORTED, 'upsert_many cannot change a part of a JSON value: use upsert')}
end

--- Returns the items of the tuples or objects, and those of the objects that are not valid tuples.
local function read_items(name, verb, list, is_object, opts)
    local items, unflattened = {}, {}
    local has_space, space = pcall(spaces.get, name)
    if not has_space and not is_object then error(space, 0) end
    for position, element in ipairs(list) do
        pause_at(position)
        local data, operations = element, nil
        if verb == 'upsert' and type(element) == 'table' then data, operations = element[1], element[2] end
        local is_tuple, tuple = has_space, has_space and data or space
        if has_space and is_object then
            is_tuple, tuple = pcall(rows.flatten, space, data, opts.skip_nullability_check_on_flatten)
        end
        if is_tuple then
            local item = {data = tuple}
            local is_valid, prepared = pcall(prepare, space, item, verb, operations)
            item[is_valid and 'element' or 'failure'] = prepared
            table.insert(items, item)
        else
            table.insert(unflattened, {data = data, failure = tuple})
            if opts.stop_on_error then return space, {}, unflattened end
        end
    end
    return space, items, unflattened
end

--- Splits items by the replicaset that owns them. An item without a valid key is a group by itself.
local function by_replicaset(space, items)
    local groups, by_name = {}, {}
    for position, item in ipairs(items) do
        pause_at(position)
        local has_key, key = pcall(rows.stored_key_of, space, item.tuple)
        local name = has_key and core.replicaset_of(space.name, msgpack.encode(key)) or item
        if by_name[name] == nil then
            by_name[name] = {}
            table.insert(groups, by_name[name])
        end
        table.insert(by_name[name], item)
    end
    return groups
end

local function first_failed(items)
    for position, item in ipairs(items) do
        if item.failure ~= nil then return position end
    end
end

--- Marks the items of a replicaset that are not written because of the first one that has failed.
local function spread_failure(group, opts)
    local failed = first_failed(group)
    for position, item in ipairs(failed and group or {}) do
        if opts.stop_on_error and position > failed then
            item.failure = NOT_PERFORMED
        elseif opts.rollback_on_error then
            item.failure = item.failure or ROLLED_BACK
        end
    end
end

local function write_objects(space, verb, elements, opts)
    space:check_unchanged()
    return picodata.crud[verb .. '_object_many'](space.name, elements, opts)
end

--- Returns the failure of one of `count` items that were sent together. A global table takes all inserts or none, and
--- does not tell which key exists. Reporting each as a duplicate would tell the caller that it is stored.
local function failure_among(space, verb, count, failure)
    local is_shared = space.is_global and verb ~= 'upsert' and count > 1
    if not is_shared or errors.code_of(failure) ~= errors.DUPLICATE_KEY then return failure end
    local message = '%s: a global table takes all tuples or none, and one of them is a duplicate'
    return errors.new(NOT_PERFORMED.class_name, errors.CANCELLED, message:format(NOT_PERFORMED.err))
end

--- Sends the items that have not failed, and records the outcome of each. If one is invalid, none is written: then it
--- returns the items that were sent and the position of that one.
local function send(space, verb, items, opts)
    local sent, elements = {}, {}
    for _, item in ipairs(items) do
        if item.failure == nil then sent[#sent + 1], elements[#sent + 1] = item, item.element end
    end
    if #sent == 0 then return end
    local is_answered, result = pcall(write_objects, space, verb, elements, {
        timeout = opts.timeout,
        noreturn = opts.noreturn,
        stop_on_error = opts.stop_on_error,
        rollback_on_error = opts.rollback_on_error,
        return_errors = true,
    })
    if not is_answered then
        -- An invalid row fails the whole call, whose message begins with the row's number.
        local number, reason = tostring(result):match('^row (%d+): (.*)$')
        local failure = number and NOT_PERFORMED or failure_among(space, verb, #sent, result)
        for _, item in ipairs(sent) do item.failure = failure end
        if number == nil then return end
        sent[tonumber(number)].failure = {code = errors.code_of(result), message = reason}
        return sent, tonumber(number)
    end
    for _, failure in ipairs(result.errors) do
        sent[failure.row].failure = failure.code == errors.CANCELLED and NOT_PERFORMED
            or failure_among(space, verb, #sent, failure)
    end
    local written = 0
    for _, item in ipairs(sent) do
        if item.failure == nil then written, item.row = written + 1, result.rows[written + 1] end
    end
end

--- Like `send`, but an invalid item does not keep the others from being written. Those after it are sent in two halves,
--- so that many invalid items do not take quadratic time.
local function send_valid(space, verb, items, opts)
    local sent, invalid = send(space, verb, items, opts)
    -- The error has aborted the caller's transaction.
    if invalid == nil or core.is_in_transaction() or box.is_in_txn() then return end
    local middle = math.floor((invalid + #sent) / 2)
    for _, range in ipairs({{1, invalid - 1}, {invalid + 1, middle}, {middle + 1, #sent}}) do
        local part = table.move(sent, range[1], range[2], 1, {})
        for _, item in ipairs(part) do item.failure = nil end
        send_valid(space, verb, part, opts)
    end
    fiber.yield()
end

--- Sends the items of one replicaset again, unless one of them may have been written or has stopped the others.
local function resend(space, verb, group, opts)
    for _, item in ipairs(group) do
        local is_settled = not opts.rollback_on_error and item.failure ~= NOT_PERFORMED
        if is_settled or not IS_ROW_ERROR[errors.code_of(item.failure)] then return end
    end
    local function attempt()
        for _, item in ipairs(group) do item.failure = nil end
        send(space, verb, group, {timeout = opts.timeout, noreturn = opts.noreturn, stop_on_error = opts.stop_on_error})
        if opts.rollback_on_error and first_failed(group) then error(ROLLED_BACK) end
    end
    if not opts.rollback_on_error then return attempt() end
    local is_committed, failure = pcall(picodata.transaction, attempt, {timeout = opts.timeout})
    for _, item in ipairs(is_committed and {} or group) do item.failure = item.failure or failure end
end

local function write_items(space, verb, items, opts)
    if not opts.stop_on_error and not opts.rollback_on_error then return send_valid(space, verb, items, opts) end
    for _, group in ipairs(first_failed(items) and by_replicaset(space, items) or {}) do spread_failure(group, opts) end
    local valid, failed = {}, {}
    for _, item in ipairs(items) do
        if item.failure == nil then table.insert(valid, item) end
    end
    send(space, verb, valid, opts)
    for _, item in ipairs(valid) do
        if item.failure ~= nil then table.insert(failed, item) end
    end
    if core.is_in_transaction() then return end
    for _, group in ipairs(by_replicaset(space, failed)) do resend(space, verb, group, opts) end
end

--- Returns the error objects of the items that failed: those with a cause of their own first, as crud does.
local function errors_of(class_name, items, unflattened)
    local own, not_performed, rolled_back, malformed = {}, {}, {}, {}
    local function add(list, item)
        local failure = errors.convert(class_name, item.failure)
        local object = errors.new(failure.class_name, failure.code, failure.err)
        object.operation_data = item.data
        table.insert(list, object)
    end
    for position, item in ipairs(items) do
        pause_at(position)
        if item.failure ~= nil then
            add(item.failure == NOT_PERFORMED and not_performed or item.failure == ROLLED_BACK and rolled_back or own,
                item)
        end
    end
    for position, item in ipairs(unflattened) do
        pause_at(position)
        add(malformed, item)
    end
    for _, list in ipairs({not_performed, rolled_back, malformed}) do table.move(list, 1, #list, #own + 1, own) end
    return own[1] and own
end

--- Writes tuples or objects with the verb 'insert', 'replace' or 'upsert'. Returns the result, or nil if nothing was
--- written, and the array of errors, or nil. Raises the errors that concern the whole call.
function many.write(name, verb, list, is_object, opts, class_name)
    if #list == 0 then
        errors.raise(errors.ARGUMENT, 'At least one %s expected', is_object and 'object' or 'tuple')
    elseif #list > TUPLES_MAX then
        errors.raise(errors.LIMIT_EXCEEDED, '%d tuples in one call, at most %d are allowed', #list, TUPLES_MAX)
    end
    local space, items, unflattened = read_items(name, verb, list, is_object, opts)
    local result
    if #items > 0 then
        local shape = rows.shape(space, opts.fields)
        write_items(space, verb, items, opts)
        for position, item in ipairs(opts.noreturn and {} or items) do
            pause_at(position)
            if item.failure == nil then
                result = result or {metadata = shape.metadata, rows = verb ~= 'upsert' and {} or nil}
                if result.rows then table.insert(result.rows, rows.to_tuple(space, shape, item.row)) end
            end
        end
    end
    return result, errors_of(class_name, items, unflattened)
end

return many
