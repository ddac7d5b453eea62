-- `role_metrics`: the counters, gauges and histograms that a role adds to `/metrics`. The core keeps their values.
local script = ...
local core = require('picodata.core')
local msgpack = require('msgpack')

jit.off(true, true)

local metrics = {}

local MAP = {__serialize = 'map'}

local function send(key, kind, ...)
    core.role_metrics(key, msgpack.encode({[kind] = {...}}))
end

--- Returns a label's value as text. It may come from data, so bytes that are not UTF-8 are replaced instead of refused.
local function text_of(value)
    local text = tostring(value)
    if type(value) == 'cdata' then
        text = text:gsub('^(%-?%d+)U?LL$', '%1')
    end
    return utf8.len(text) and text or (text:gsub('[\128-\255]', '?'))
end

--- Returns a method that updates a metric by `sign` times its argument.
local function method(kind, sign, default)
    return function(metric, value, labels)
        if type(metric) ~= 'table' or metric.key == nil then
            script.raise('ARGUMENT', 'role_metrics: call the methods of a metric with a colon')
        end
        local number, texts = tonumber(value == nil and default or value), setmetatable({}, MAP)
        if number == nil or labels ~= nil and type(labels) ~= 'table' then
            script.raise('ARGUMENT', 'metric "%s": the arguments are a number and a table of labels', metric.name)
        end
        for name, label in pairs(labels or {}) do
            texts[tostring(name)] = label ~= nil and text_of(label) or nil
        end
        send(metric.key, kind, metric.name, sign * number, texts)
    end
end

local METHODS = {
    counter = {inc = method('add', 1, 1)},
    gauge = {inc = method('add', 1, 1), dec = method('add', -1, 1), set = method('set', 1)},
    histogram = {observe = method('observe', 1)},
}

--- Returns the table `role_metrics` for the sandbox with this key.
function metrics.new(key)
    local constructors = {}
    for kind, methods in pairs(METHODS) do
        constructors[kind] = function(name, help, buckets)
            if kind == 'histogram' then
                send(key, kind, name or '', help or '', buckets or msgpack.NULL)
            elseif buckets == nil then
                send(key, kind, name or '', help or '')
            else
                script.raise('ARGUMENT', 'role_metrics.%s takes a name and a description', kind)
            end
            return setmetatable({key = key, name = name}, {__index = methods})
        end
    end
    return constructors
end

return metrics
