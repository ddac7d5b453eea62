-- The functions of `crud` that search: `select`, `pairs`, `count`, `len`, `min` and `max`. Each takes a space, its
-- arguments and checked options, and raises its errors.
--
-- Rows are read in pages of `batch_size`, each with one call of `picodata.crud.select` that continues after the last
-- row of the page before.

local clock = require('clock')
local errors = require('picodata.compat.crud_errors')
local ffi = require('ffi')
local fiber = require('fiber')
local options = require('picodata.compat.crud_options')
local picodata = require('picodata.facade')
local plans = require('picodata.compat.crud_plan')
local rows = require('picodata.compat.crud_rows')
local stats = require('picodata.compat.crud_stats')

jit.off(true, true)

local search = {}

local BATCH_SIZE_DEFAULT, YIELD_EVERY_DEFAULT = 1000, 1000
--- The size of all tuples that one `select` returns.
local RESULT_BYTES_MAX = 256 * 1024 * 1024
--- A search for more rows than this is logged, unless it has an equality on an index or the option `fullscan`.
local QUIET_ROWS_MAX = 1000
local WARNING_PAUSE_S = 60
--- Tarantool's log level `crit`, for which its module `log` has no function.
local CRITICAL = 3

local function check_positive(opts, name)
    local is_positive = (opts[name] or 1) >= 1
    if not is_positive then errors.raise(errors.ARGUMENT, '%s should be > 0', name) end
end

local function warn_if_long(space, plan, opts, verb)
    if opts.fullscan or plan.is_bounded or opts.first and math.abs(opts.first) <= QUIET_ROWS_MAX then return end
    if space.warned_at_s ~= nil and clock.monotonic() - space.warned_at_s < WARNING_PAUSE_S then return end
    space.warned_at_s = clock.monotonic()
    local message = "Potentially long %s from space '%s': limit it, or pass fullscan = true"
    ffi.C._say(CRITICAL, 'crud', 0, nil, '%s', message:format(verb, space.name))
end

--- Returns the shape of the result. As in crud, `fields` is followed by the fields that `after` needs.
local function shape_of(space, plan, fields)
    if fields == nil then return rows.shape(space) end
    local names, is_shown = {}, {}
    for at, name in ipairs(fields) do names[at], is_shown[space:require_field(name)] = name, true end
    for _, index in ipairs({plan.index, space.indexes[1]}) do
        for _, fieldno in ipairs(index.fields) do
            if not is_shown[fieldno] then table.insert(names, space.fields[fieldno].name) end
            is_shown[fieldno] = true
        end
    end
    return rows.shape(space, names)
end

--- Returns the `after` of `picodata.crud` for a tuple of this shape, and its values that order the rows by position.
local function cursor_of(space, plan, shape, tuple)
    if type(tuple) ~= 'table' and not box.tuple.is(tuple) then
        errors.raise(errors.ARGUMENT, 'after must be a tuple, not %s', type(tuple))
    end
    local values, cursor, ordering = {}, {}, {}
    for at, fieldno in ipairs(shape.fieldnos) do values[fieldno] = tuple[at] end
    for _, index in ipairs({plan.index, space.indexes[1]}) do
        for part, fieldno in ipairs(index.fields) do
            ordering[fieldno] = rows.to_key_part(space.fields[fieldno], part, values[fieldno])
        end
    end
    -- The table's index may have more columns than that of the space.
    for fieldno, value in pairs(values) do
        local field = space.fields[fieldno]
        if value ~= nil and field.codec.accepts(value) then cursor[field.name] = rows.to_key_part(field, 1, value) end
    end
    for fieldno, value in pairs(ordering) do cursor[space.fields[fieldno].name] = value end
    if space.is_bucket_in_key and cursor.bucket_id == nil then
        cursor.bucket_id = rows.compute_bucket_id(space, values) or 1
        -- If the row has another bucket id, this one may sort before it, and the row itself would be found.
        return cursor, ordering
    end
    return cursor
end

local function has_values(row, values)
    for fieldno, value in pairs(values) do
        if not rows.are_equal(row[fieldno], value) then return false end
    end
    return true
end

--- Returns a function that returns the next matching row of `picodata.crud`, or nil at the end. With a negative `first`
--- the rows come in reverse order. `shape` is nil for a count, which has no details in `crud.stats`.
local function open_scan(space, plan, shape, opts)
    check_positive(opts, 'batch_size')
    check_positive(opts, 'yield_every')
    local is_backwards, left = (opts.first or 0) < 0, math.floor(math.abs(opts.first or math.huge))
    if is_backwards and opts.after == nil then
        errors.raise(errors.ARGUMENT, 'Negative first should be specified only with after option')
    end
    local request, excluded = options.of_read(opts), nil
    request.return_examined = shape ~= nil
    if opts.after ~= nil then request.after, excluded = cursor_of(space, plan, shape, opts.after) end
    local batch_size, yield_every = math.floor(opts.batch_size or BATCH_SIZE_DEFAULT), opts.yield_every
    local page, taken, is_last, seen = {}, 0, plan.is_empty, 0
    local function read_page()
        local size = #plan.filters > 0 and batch_size or math.min(batch_size, left)
        request.first = is_backwards and -size or size
        space:check_unchanged()
        local result = picodata.crud.select(space.name, plan.conditions, request)
        space:check_unchanged()
        page, taken = result.rows, 0
        if result.examined ~= nil then
            stats.add_detail(space.name, 'tuples_fetched', #page)
            stats.add_detail(space.name, 'tuples_lookup', result.examined)
        end
        is_last = #page < size
        -- An object stays valid if a column is added before the next page.
        request.after = not is_last and rows.unflatten(page[is_backwards and 1 or #page], space.format) or nil
    end
    return function()
        while left > 0 and (taken < #page or not is_last) do
            if taken == #page then
                read_page()
            else
                taken, seen = taken + 1, seen + 1
                if seen % (yield_every or YIELD_EVERY_DEFAULT) < 1 and not box.is_in_txn() then fiber.yield() end
                local row = page[is_backwards and #page + 1 - taken or taken]
                if not (excluded and has_values(row, excluded)) and plans.accepts(space, plan, row) then
                    left = left - 1
                    return row
                end
            end
        end
    end
end

--- Returns a function that returns the next tuple, or nil at the end, and the metadata of the tuples.
local function open_tuples(space, plan, opts)
    local shape = shape_of(space, plan, opts.fields)
    local next_row = open_scan(space, plan, shape, opts)
    if not plan.is_targeted then stats.add_detail(space.name, 'map_reduces', 1) end
    return function()
        local row = next_row()
        return row and rows.to_tuple(space, shape, row)
    end, shape.metadata
end

function search.select(space, conditions, opts)
    local plan = plans.make(space, conditions, opts)
    local next_tuple, metadata = open_tuples(space, plan, opts)
    warn_if_long(space, plan, opts, 'select')
    local tuples, bytes = setmetatable({}, {__serialize = 'seq'}), 0
    for tuple in next_tuple do
        bytes = bytes + tuple:bsize()
        if bytes > RESULT_BYTES_MAX then
            errors.raise(errors.LIMIT_EXCEEDED, 'the result is larger than 256 MiB: read it with first and after')
        end
        table.insert(tuples, tuple)
    end
    for at = 1, (opts.first or 0) < 0 and #tuples / 2 or 0 do
        tuples[at], tuples[#tuples + 1 - at] = tuples[#tuples + 1 - at], tuples[at]
    end
    return {metadata = metadata, rows = tuples}
end

--- Returns a function that returns the next tuple or object, or nil at the end.
function search.pairs(space, conditions, opts)
    if (opts.first or 0) < 0 then errors.raise(errors.ARGUMENT, "Negative first isn't allowed for pairs") end
    local next_tuple, metadata = open_tuples(space, plans.make(space, conditions, opts), opts)
    if not opts.use_tomap then return next_tuple end
    return function()
        local tuple = next_tuple()
        return tuple and rows.unflatten(tuple, metadata)
    end
end

function search.count(space, conditions, opts)
    check_positive(opts, 'yield_every')
    local plan = plans.make(space, conditions, opts)
    warn_if_long(space, plan, opts, 'count')
    if #plan.filters == 0 and not plan.is_empty then
        return picodata.crud.count(space.name, plan.conditions, options.of_read(opts))
    end
    local count = 0
    for _ in open_scan(space, plan, nil, opts) do count = count + 1 end
    return count
end

function search.len(space, opts)
    local request = options.of_read(opts)
    request.mode = request.mode or 'write'
    return picodata.crud.len(space.name, request)
end

local function first_or_last(verb, space, name_or_id, opts)
    local index = space:index(name_or_id == nil and 0 or name_or_id)
        or errors.raise(errors.NO_SUCH_INDEX, 'Index "%s" of space "%s" doesn\'t exist', name_or_id, space.name)
    local shape = rows.shape(space, opts.fields)
    local found = picodata.crud[verb](space.name, index.stored_name or 0, options.of_read(opts))
    space:check_unchanged()
    return rows.result(space, shape, found.rows)
end

function search.min(space, index, opts)
    return first_or_last('min', space, index, opts)
end

function search.max(space, index, opts)
    return first_or_last('max', space, index, opts)
end

return search
