-- Turns the conditions of `crud.select`, `pairs` and `count` into a plan:
--
--   index        the index that orders the rows
--   conditions   the conditions for `picodata.crud`; the first one selects the index and the direction
--   filters      conditions on JSON values, which `picodata.crud` cannot compare; `plans.accepts` evaluates them
--   is_empty     whether no row can match
--   is_targeted  whether one bucket has all matching rows
--   is_bounded   whether the index is searched for one value

local errors = require('picodata.compat.crud_errors')
local field_types = require('picodata.compat.field_types')
local options = require('picodata.compat.crud_options')
local paths = require('picodata.compat.crud_paths')
local rows = require('picodata.compat.crud_rows')

jit.off(true, true)

local plans = {}

--- The results of a comparison, as -1, 0 or 1, that satisfy each operator.
local ACCEPTED = {
    ['='] = {[0] = true}, ['=='] = {[0] = true},
    ['<'] = {[-1] = true}, ['<='] = {[-1] = true, [0] = true},
    ['>'] = {[1] = true}, ['>='] = {[1] = true, [0] = true},
}
--- `picodata.crud` takes 256, and the plan adds some.
local CONDITIONS_MAX = 250
local PATH_BYTES_MAX = 1024

local function malformed(reason, ...)
    errors.raise(errors.ARGUMENT, 'Failed to parse conditions: ' .. reason, ...)
end

--- Returns the index that begins with a field, or nil.
local function index_beginning_with(space, fieldno)
    for _, index in ipairs(space.indexes) do
        if index.fields[1] == fieldno then return index end
    end
end

--- Returns `{operator=, fields=, values=, index=, path=}`. `values` is empty for a condition without a
--- value, which all rows meet; `fields` is empty if the name is unknown.
local function parse(space, position, given)
    if type(given) ~= 'table' then malformed('condition %d is not an array', position) end
    local operator, name, value = given[1], given[2], given[3]
    if ACCEPTED[operator] == nil then malformed('condition %d has no valid operator: use == < <= >= >', position) end
    if type(name) ~= 'string' or #name > PATH_BYTES_MAX then
        malformed('condition %d must name a field or an index, in at most %d bytes', position, PATH_BYTES_MAX)
    end
    if box.tuple.is(value) then value = value:totable() end
    local condition = {operator = operator, index = space:index(name), values = {value}, path = ''}
    local fieldno, path = paths.resolve(space, name)
    if condition.index ~= nil then
        condition.fields = condition.index.fields
    else
        condition.fields, condition.path = {fieldno}, path
        condition.index = name == (space.fields[fieldno] or {}).name and index_beginning_with(space, fieldno) or nil
    end
    if type(value) == 'table' and (condition.index ~= nil or not (space.fields[fieldno] or {}).is_json) then
        if not options.is_array(value) then malformed('the value of condition %d is a map', position) end
        -- The value of a field that begins an index may have further parts of that index.
        if #value > 1 and condition.index ~= nil then condition.fields = condition.index.fields end
        condition.values = value
    end
    if #condition.values > #condition.fields and #condition.fields > 0 then
        errors.raise(errors.ARGUMENT, 'Invalid key part count (expected [0..%d], got %d)', #condition.fields,
            #condition.values)
    end
    return condition
end

--- Returns the name by which `picodata.crud` knows an index, for a condition with `count` values.
local function stored_name_of(space, index, count, is_in_one_bucket)
    local is_primary = index == space.indexes[1]
    -- The table's primary index is the faster one within a bucket.
    if index.stored_name ~= nil and not (is_primary and is_in_one_bucket) then return index.stored_name end
    return count > 1 and 'primary' or space.fields[index.fields[1]].name
end

local function to_stored_condition(space, condition, name)
    local values = {}
    for part = 1, #condition.values do
        values[part] = rows.to_key_part(space.fields[condition.fields[part]], part, condition.values[part])
    end
    return {condition.operator, name, values}
end

--- Returns the values that the conditions fix, by field position.
local function fixed_values(conditions)
    local values = {}
    for _, condition in ipairs(conditions) do
        local is_equality = condition.operator:sub(1, 1) == '=' and condition.path == ''
        for part, fieldno in ipairs(is_equality and condition.fields or {}) do
            if condition.values[part] ~= nil then values[fieldno] = condition.values[part] end
        end
    end
    return values
end

local function has_all(values, fields)
    for _, fieldno in ipairs(fields) do
        if values[fieldno] == nil then return false end
    end
    return true
end

--- Returns the bucket id to which the search is limited, if any, and whether one bucket has all matching rows.
local function bucket_of(space, conditions, opts)
    local bucket_id, values = rows.check_bucket_id(space, opts.bucket_id, 'opts'), fixed_values(conditions)
    if not space.is_bucket_in_key then return nil, has_all(values, space.sharding_key) end
    if opts.force_map_call or values[space.bucket] ~= nil and bucket_id == nil then
        return nil, values[space.bucket] ~= nil
    end
    bucket_id = bucket_id or rows.compute_bucket_id(space, values)
    return bucket_id, bucket_id ~= nil
end

--- Returns the plan for a call's conditions and options.
function plans.make(space, given, opts)
    if given == nil then given = {} end
    if #given > CONDITIONS_MAX then malformed('there are %d, and at most %d are allowed', #given, CONDITIONS_MAX) end
    if not options.is_array(given) then malformed('they must be an array') end
    local conditions, scanned = {}, nil
    for position = 1, #given do
        conditions[position] = parse(space, position, given[position])
        scanned = scanned or conditions[position].index and conditions[position]
    end
    scanned = scanned or {operator = '>=', index = space.indexes[1], values = {}}
    local plan = {index = scanned.index, filters = {}}
    local first = to_stored_condition(space, scanned)
    local bucket_id
    bucket_id, plan.is_targeted = bucket_of(space, conditions, opts)
    first[2] = stored_name_of(space, scanned.index, #scanned.values, plan.is_targeted)
    plan.conditions = {first, bucket_id and {'==', 'bucket_id', bucket_id}}
    for _, condition in ipairs(conditions) do
        local field = space.fields[condition.fields[1]]
        plan.is_bounded = plan.is_bounded or condition.index ~= nil and condition.operator:sub(1, 1) == '='
        if field == nil then
            plan.is_empty = true
        elseif condition ~= scanned and #condition.values > 0 then
            if #condition.values == 1 and (field.is_json or condition.path ~= '') then
                table.insert(plan.filters, condition)
            else
                local name = #condition.values > 1 and stored_name_of(space, condition.index, #condition.values)
                table.insert(plan.conditions, to_stored_condition(space, condition, name or field.name))
            end
        end
    end
    return plan
end

--- Returns -1, 0 or 1, with null below all other values; nil for values that have no order.
local function compare(value, wanted)
    if value == nil or wanted == nil then return (value == nil and 0 or 1) - (wanted == nil and 0 or 1) end
    if type(value) == 'boolean' and type(wanted) == 'boolean' then return (value and 1 or 0) - (wanted and 1 or 0) end
    local is_number = field_types.number.accepts
    if not (is_number(value) and is_number(wanted) or type(value) == 'string' and type(wanted) == 'string') then
        return type(value) == 'cdata' and type(wanted) == 'cdata' and tostring(value) == tostring(wanted) and 0 or nil
    end
    return value < wanted and -1 or value > wanted and 1 or 0
end

--- Whether a row of `picodata.crud` passes the filters of a plan.
function plans.accepts(space, plan, row)
    for _, filter in ipairs(plan.filters) do
        local fieldno = filter.fields[1]
        local value = paths.follow(rows.from_column(space.fields[fieldno], row[fieldno]), filter.path)
        if not ACCEPTED[filter.operator][compare(value, filter.values[1])] then return false end
    end
    return true
end

return plans
