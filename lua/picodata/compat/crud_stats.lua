-- `crud.cfg` and `crud.stats`: the number and duration of this instance's calls, by space and operation.
--
-- The numbers are kept here. The driver 'metrics' also reports them to the Lua module of that name, which computes the
-- quantiles.

local errors = require('picodata.compat.crud_errors')

jit.off(true, true)

local stats = {}

--- Callers choose the names, and those of spaces that do not exist are counted too. Further names are not.
local SPACES_MAX = 10000
local NAME_BYTES_MAX = 255
local QUANTILE = 0.99

local settings = {
    stats = false,
    stats_driver = pcall(require, 'metrics') and 'metrics' or 'local',
    stats_quantiles = false,
    stats_quantile_tolerated_error = 1e-3,
    stats_quantile_age_buckets_count = 2,
    stats_quantile_max_age_time = 60,
}

--- `{[space] = {[operation] = {ok = {count=, time=}, error = {...}, details = {...}}}}`; nil while statistics are off.
local by_space
local space_count = 0
--- The collectors in the module `metrics`: `latency`, and one for each detail. Empty with the driver 'local'.
local collectors = {}

local function create_collectors()
    local metrics = require('metrics')
    local quantiles = settings.stats_quantiles and {[QUANTILE] = settings.stats_quantile_tolerated_error} or nil
    local window = quantiles and {
        age_buckets_count = settings.stats_quantile_age_buckets_count,
        max_age_time = settings.stats_quantile_max_age_time,
    }
    return {
        latency = metrics.summary('tnt_crud_stats', 'Duration of crud calls in seconds', quantiles, window),
        map_reduces = metrics.counter('tnt_crud_map_reduces', 'Searches that went to all replicasets'),
        tuples_fetched = metrics.counter('tnt_crud_tuples_fetched', 'Tuples that searches received from storages'),
        tuples_lookup = metrics.counter('tnt_crud_tuples_lookup', 'Tuples that searches examined on storages'),
    }
end

--- Discards all numbers.
function stats.reset()
    for _, collector in pairs(collectors) do require('metrics').registry:unregister(collector) end
    by_space, space_count = settings.stats and {} or nil, 0
    collectors = settings.stats and settings.stats_driver == 'metrics' and create_collectors() or {}
    return true
end

local function entry_of(name, operation)
    if by_space == nil or type(name) ~= 'string' or #name > NAME_BYTES_MAX then return nil end
    if by_space[name] == nil then
        if space_count == SPACES_MAX then return nil end
        by_space[name], space_count = {}, space_count + 1
    end
    by_space[name][operation] = by_space[name][operation] or {
        ok = {count = 0, time = 0},
        error = {count = 0, time = 0},
        details = operation == 'select' and {map_reduces = 0, tuples_fetched = 0, tuples_lookup = 0} or nil,
    }
    return by_space[name][operation]
end

--- Counts a call whose `status` is 'ok' or 'error'.
function stats.add_call(name, operation, status, seconds)
    local entry = entry_of(name, operation)
    if entry == nil then return end
    entry[status].count, entry[status].time = entry[status].count + 1, entry[status].time + seconds
    if collectors.latency then
        collectors.latency:observe(seconds, {name = name, operation = operation, status = status})
    end
end

--- Adds to 'map_reduces', 'tuples_fetched' or 'tuples_lookup' of a space.
function stats.add_detail(name, detail, count)
    local entry = entry_of(name, 'select')
    if entry == nil then return end
    entry.details[detail] = entry.details[detail] + count
    if collectors[detail] then collectors[detail]:inc(count, {name = name, operation = 'select'}) end
end

local function with_latencies(operations)
    local copy = table.deepcopy(operations)
    for _, entry in pairs(copy) do
        for _, calls in ipairs({entry.ok, entry.error}) do
            calls.latency_average = calls.count > 0 and calls.time / calls.count or 0
            calls.latency = calls.latency_average
        end
    end
    return copy
end

--- Implements `crud.stats`: returns the numbers of one space, or `{spaces = ...}` for all.
function stats.get(only)
    if by_space == nil then return {} end
    local spaces = {}
    for name, operations in pairs(by_space) do
        if only == nil or name == only then spaces[name] = with_latencies(operations) end
    end
    for _, observed in ipairs(settings.stats_quantiles and collectors.latency and collectors.latency:collect() or {}) do
        local labels = observed.label_pairs
        if labels.quantile == QUANTILE and spaces[labels.name] ~= nil then
            local calls = spaces[labels.name][labels.operation][labels.status]
            calls.latency, calls.latency_quantile_recent = observed.value, observed.value
        end
    end
    return only == nil and {spaces = spaces} or spaces[only] or {}
end

local function configure(changes)
    local wanted, is_changed = table.copy(settings), false
    for name, value in pairs(changes) do
        -- crud's README spells this one in two ways.
        if name == 'stats_quantile_age_bucket_count' then name = 'stats_quantile_age_buckets_count' end
        if settings[name] == nil then
            errors.raise(errors.ARGUMENT, 'unexpected argument opts.%s to crud.cfg', tostring(name))
        elseif type(value) ~= type(settings[name]) or type(value) == 'number' and value <= 0 then
            errors.raise(errors.ARGUMENT, 'bad argument opts.%s to crud.cfg (%s expected)', name,
                type(settings[name]) == 'number' and 'positive number' or type(settings[name]))
        end
        wanted[name], is_changed = value, is_changed or value ~= settings[name]
    end
    if wanted.stats_driver ~= 'local' and not (wanted.stats_driver == 'metrics' and pcall(require, 'metrics')) then
        errors.raise(errors.ARGUMENT, "Unsupported driver: %s. Use 'local', or 'metrics' if that module is installed",
            wanted.stats_driver)
    elseif wanted.stats and wanted.stats_quantiles and wanted.stats_driver == 'local' then
        errors.raise(errors.ARGUMENT, "Quantiles are not supported for 'local' statistics registry")
    end
    settings = wanted
    if is_changed then stats.reset() end
end

--- `crud.cfg`: a read-only table of the settings, which is called to change them.
stats.cfg = setmetatable({}, {
    __index = function(_, name) return settings[name] end,
    __newindex = function() error('Use crud.cfg{} instead', 2) end,
    __serialize = function() return table.copy(settings) end,
    __call = function(self, changes)
        configure(changes or {})
        return self
    end,
})

return stats
