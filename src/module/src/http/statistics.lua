-- The statistics for metrics that Tarantool reports only in Lua.

jit.off(true, true)

local statistics = {}

--- Returns how far each other member is from this instance, by UUID.
local function links()
    local by_uuid, id, lsn = setmetatable({}, {__serialize = 'map'}), box.info.id, box.info.lsn
    for _, member in pairs(box.info.replication) do
        local upstream, downstream = member.upstream, member.downstream
        local link = setmetatable({}, {__serialize = 'map'})
        if upstream ~= nil and upstream.status == 'follow' then
            link.upstream_lag_s = math.max(upstream.lag, 0)
        end
        if downstream ~= nil and downstream.status == 'follow' and downstream.vclock ~= nil then
            link.downstream_lag_rows = math.max(tonumber(lsn - (downstream.vclock[id] or 0)), 0)
        end
        by_uuid[member.uuid] = link
    end
    return by_uuid
end

--- Returns the fields of `Statistics` in collect.rs.
function statistics.read()
    local net, vinyl = box.stat.net(), box.stat.vinyl().disk
    return {
        connections = net.CONNECTIONS.current,
        received_bytes = net.RECEIVED.total,
        sent_bytes = net.SENT.total,
        lua_bytes = collectgarbage('count') * 1024,
        vinyl_bytes = vinyl.data + vinyl.index,
        links = links(),
    }
end

return statistics
