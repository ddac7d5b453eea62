-- Checks the arguments of `crud`'s functions. As in crud, a wrong type or an unknown option is a mistake in the calling
-- code, which is raised instead of returned.

local errors = require('picodata.compat.crud_errors')

jit.off(true, true)

local options = {}

--- The Lua type of each option; 'any' for those that are checked where they are used.
local TYPES = {
    after = 'any', bucket_id = 'any', vshard_router = 'any',
    balance = 'boolean', cached = 'boolean', fetch_latest_metadata = 'boolean', force_map_call = 'boolean',
    fullscan = 'boolean', noreturn = 'boolean', prefer_replica = 'boolean', rollback_on_error = 'boolean',
    skip_nullability_check_on_flatten = 'boolean', stop_on_error = 'boolean', use_tomap = 'boolean',
    batch_size = 'number', first = 'number', request_timeout = 'number', timeout = 'number', yield_every = 'number',
    mode = 'string', fields = 'table',
}

--- Applications write `math.huge` for no limit, which `picodata.crud` does not take.
local MAXIMUM = {timeout = 1e9, request_timeout = 1e9, batch_size = 1e9}

--- Whether a table has only numbers as keys. Reading a map as an array would silently skip its entries.
function options.is_array(value)
    for key in pairs(value) do
        if type(key) ~= 'number' then return false end
    end
    return true
end

--- Returns the set of the options that a function takes: those in a list separated by spaces, and the common ones.
function options.known(names)
    local known = {timeout = true, vshard_router = true}
    for name in names:gmatch('%S+') do known[name] = assert(TYPES[name]) end
    return known
end

--- Raises unless an argument has one of the types in `wanted`, such as 'table or nil'. `box.NULL` counts as nil.
function options.check_argument(name, position, value, wanted)
    local actual = value == nil and 'nil' or box.tuple.is(value) and 'table' or type(value)
    if wanted ~= 'any' and not wanted:find(actual, 1, true) then
        errors.raise(errors.ARGUMENT, 'bad argument #%d to crud.%s (%s expected, got %s)', position, name, wanted,
            actual)
    end
end

--- Returns a copy of a function's options without those that are `box.NULL`.
function options.read(name, position, given, known)
    options.check_argument(name, position, given, 'table or nil')
    local read = {}
    if given == nil then return read end
    for option, value in pairs(given) do
        if not known[option] then
            errors.raise(errors.ARGUMENT, 'unexpected argument opts.%s to crud.%s', tostring(option), name)
        elseif value ~= nil then
            if TYPES[option] ~= 'any' and type(value) ~= TYPES[option] then
                errors.raise(errors.ARGUMENT, 'bad argument opts.%s to crud.%s (%s expected, got %s)', option, name,
                    TYPES[option], type(value))
            end
            read[option] = MAXIMUM[option] and math.min(value, MAXIMUM[option]) or value
        end
    end
    if read.fields ~= nil and not options.is_array(read.fields) then
        errors.raise(errors.ARGUMENT, 'bad argument opts.fields to crud.%s (array expected, got map)', name)
    end
    return read
end

--- Returns the options of `picodata.crud` for a read.
function options.of_read(opts)
    if opts.mode ~= nil and opts.mode ~= 'read' and opts.mode ~= 'write' then
        errors.raise(errors.ARGUMENT, [[option "mode" must be 'read' or 'write']])
    end
    return {
        timeout = opts.timeout,
        request_timeout = opts.request_timeout,
        mode = opts.mode,
        prefer_replica = opts.prefer_replica,
        balance = opts.balance,
    }
end

return options
