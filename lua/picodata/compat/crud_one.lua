-- The functions of `crud` that read or write one tuple. Each takes a space, its arguments and checked options, and
-- raises its errors.

local core = require('picodata.core')
local errors = require('picodata.compat.crud_errors')
local field_types = require('picodata.compat.field_types')
local options = require('picodata.compat.crud_options')
local paths = require('picodata.compat.crud_paths')
local picodata = require('picodata.facade')
local rows = require('picodata.compat.crud_rows')

jit.off(true, true)

local one = {}

local IS_ARITHMETIC = {['+'] = true, ['-'] = true, ['&'] = true, ['|'] = true, ['^'] = true}

--- Returns the position of the field that an operation changes, and the path within it.
local function target_of(space, field)
    if type(field) == 'number' then
        local fieldno = field < 0 and #space.fields + 1 + field or field
        if space.fields[fieldno] == nil then
            errors.raise(errors.NO_SUCH_COLUMN, 'Field %s was not found in the tuple', field)
        end
        return fieldno, ''
    end
    local fieldno, path = paths.resolve(space, tostring(field))
    if fieldno == nil then errors.raise(errors.NO_SUCH_COLUMN, "Field '%s' was not found in the tuple", field) end
    return fieldno, path
end

--- Returns an operation as `picodata.crud` takes it; nil if it sets a field of the key to the value that it has.
local function to_stored_operation(space, operation, fieldno, key)
    local operator, value, name = operation[1], operation[3], space.fields[fieldno].name
    if operator == '=' then
        for _, in_key in ipairs(space.stored_key) do
            if in_key == fieldno and rows.are_equal(key[fieldno], value) then return nil end
        end
        return {operator, name, rows.to_column(space, fieldno, value)}
    elseif IS_ARITHMETIC[operator] then
        local field_type = space.fields[fieldno].type
        local is_whole = field_type == 'unsigned' or field_type == 'integer'
        if not field_types[is_whole and 'integer' or 'number'].accepts(value) then
            errors.raise(errors.WRONG_TYPE, "Argument type in operation '%s' on field '%s' does not match field type:"
                .. ' expected %s', operator, name, is_whole and 'an integer' or 'a number')
        end
    end
    return {operator, name, unpack(operation, 3, table.maxn(operation))}
end

--- Returns update operations as `picodata.crud` takes them, or nil if one works inside a JSON value, which it cannot
--- do. `key` has the values of the row's key by field position.
function one.to_stored_operations(space, operations, key)
    if type(operations) ~= 'table' or not options.is_array(operations) then
        errors.raise(errors.ARGUMENT, 'update operations must be an array')
    end
    local stored = {}
    for _, operation in ipairs(operations) do
        if type(operation) ~= 'table' or table.maxn(operation) < 3 then
            errors.raise(errors.ARGUMENT, 'an update operation must be an array of an operator, a field and a value')
        end
        local fieldno, path = target_of(space, operation[2])
        if path ~= '' or space.fields[fieldno].is_json and operation[1] ~= '=' then return nil end
        stored[#stored + 1] = to_stored_operation(space, operation, fieldno, key)
    end
    return stored
end

--- Lets Tarantool apply operations to a row. Returns the operations that set the fields which they have changed.
local function evaluate(space, row, operations)
    local by_position, is_changed, assignments = {}, {}, {}
    for at, operation in ipairs(operations) do
        local fieldno, path = target_of(space, operation[2])
        if path == '' and (operation[1] == '!' or operation[1] == '#') then
            errors.raise(errors.UNSUPPORTED, "'%s' cannot move the fields of a tuple: set one to null", operation[1])
        end
        by_position[at] = {operation[1], path == '' and fieldno or ('[%d]%s'):format(fieldno, path),
            unpack(operation, 3, table.maxn(operation))}
        is_changed[fieldno] = true
    end
    local tuple = rows.to_tuple(space, rows.shape(space), row):update(by_position)
    for fieldno in pairs(is_changed) do table.insert(assignments, {'=', fieldno, tuple[fieldno]}) end
    return assignments
end

--- Updates a row by reading and writing it under a lock, and returns the result of `picodata.crud.update`. If there is
--- no row, it inserts `object` if given.
local function update_under_lock(space, key, operations, timeout, object)
    local stored_key, opts = rows.stored_key_of(space, key), {timeout = timeout}
    local function read_and_write()
        -- An update without operations locks the row and returns it.
        local found = picodata.crud.update(space.name, stored_key, {}, opts)
        space:check_unchanged()
        if found.rows[1] == nil then
            return object and picodata.crud.insert_object(space.name, object, opts) or found
        end
        local assignments = one.to_stored_operations(space, evaluate(space, found.rows[1], operations), key)
        return picodata.crud.update(space.name, stored_key, assignments, opts)
    end
    if core.is_in_transaction() or box.is_in_txn() then return read_and_write() end
    return picodata.transaction(read_and_write, opts)
end

local function write(verb, space, tuple, opts)
    local shape = rows.shape(space, opts.fields)
    local object = rows.to_stored_object(space, rows.complete(space, tuple, opts.bucket_id))
    local stored = picodata.crud[verb](space.name, object, {timeout = opts.timeout, noreturn = opts.noreturn})
    return not opts.noreturn and rows.result(space, shape, stored.rows) or nil
end

function one.insert(space, tuple, opts)
    return write('insert_object', space, tuple, opts)
end

function one.replace(space, tuple, opts)
    return write('replace_object', space, tuple, opts)
end

function one.upsert(space, tuple, operations, opts)
    local shape = rows.shape(space, opts.fields)
    tuple = rows.complete(space, tuple, opts.bucket_id)
    local object, stored = rows.to_stored_object(space, tuple), one.to_stored_operations(space, operations, tuple)
    if stored ~= nil then
        picodata.crud.upsert_object(space.name, object, stored, {timeout = opts.timeout, noreturn = true})
    else
        update_under_lock(space, tuple, operations, opts.timeout, object)
    end
    return not opts.noreturn and rows.result(space, shape, {}) or nil
end

function one.update(space, given_key, operations, opts)
    local shape, key = rows.shape(space, opts.fields), rows.read_key(space, given_key, opts.bucket_id)
    local stored = one.to_stored_operations(space, operations, key)
    local updated = stored == nil and update_under_lock(space, key, operations, opts.timeout)
        or picodata.crud.update(space.name, rows.stored_key_of(space, key), stored, {timeout = opts.timeout})
    return not opts.noreturn and rows.result(space, shape, updated.rows) or nil
end

function one.delete(space, key, opts)
    local shape = rows.shape(space, opts.fields)
    key = rows.stored_key_of(space, rows.read_key(space, key, opts.bucket_id))
    local deleted = picodata.crud.delete(space.name, key, {timeout = opts.timeout, noreturn = opts.noreturn})
    return not opts.noreturn and rows.result(space, shape, deleted.rows) or nil
end

function one.get(space, key, opts)
    local shape = rows.shape(space, opts.fields)
    key = rows.stored_key_of(space, rows.read_key(space, key, opts.bucket_id))
    local found = picodata.crud.get(space.name, key, options.of_read(opts))
    space:check_unchanged()
    return rows.result(space, shape, found.rows)
end

return one
