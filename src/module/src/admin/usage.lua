-- The figures of `picodata.load` and `picodata.sizes` that Tarantool reports only in Lua.

jit.off(true, true)

local usage = {}

--- Returns how many seconds the last replicated change took to arrive, or nil if this instance follows no other.
function usage.replication_lag()
    local lag
    for _, member in pairs(box.info.replication) do
        if member.upstream ~= nil and member.upstream.status == 'follow' then
            lag = math.max(lag or 0, member.upstream.lag)
        end
    end
    return lag
end

--- Returns {rows=, bytes=, index_bytes=} by id, for those of the spaces that exist.
function usage.space_sizes(space_ids)
    local sizes = setmetatable({}, {__serialize = 'map'})
    for _, id in ipairs(space_ids) do
        local space = box.space[id]
        if space ~= nil and space.index[0] ~= nil then
            local index_bytes = 0
            -- Each index is listed under its name and under its number.
            for key, index in pairs(space.index) do
                if type(key) == 'number' then index_bytes = index_bytes + index:bsize() end
            end
            sizes[id] = {rows = space:len(), bytes = space:bsize(), index_bytes = index_bytes}
        end
    end
    return sizes
end

return usage
