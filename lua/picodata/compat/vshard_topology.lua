-- Presents the result of `picodata.status()` in the shapes of `vshard.router.routeall()` and `vshard.router.info()`.

jit.off(true, true)

local topology = {}

local MAP = {__serialize = 'map'}
--- The values of `info().status` that can occur here.
local GREEN, YELLOW, RED = 0, 1, 3

local function describe(instance)
    local status = instance.state == 'Online' and 'available' or 'unreachable'
    return {name = instance.name, uri = instance.address, status = status}
end

--- Returns the replicasets of a tier by name. Each has its members in `replicas`, also by name.
function topology.replicasets(status, tier)
    local by_name = {}
    for _, replicaset in ipairs(status.replicasets) do
        if replicaset.tier == tier then
            by_name[replicaset.name] = {
                name = replicaset.name, uuid = replicaset.uuid, weight = replicaset.weight,
                bucket_count = replicaset.buckets, replicas = setmetatable({}, MAP),
            }
        end
    end
    for _, instance in ipairs(status.instances) do
        local replicaset = instance.state ~= 'Expelled' and by_name[instance.replicaset]
        if replicaset then
            replicaset.replicas[instance.name] = describe(instance)
            if instance.master then replicaset.master = describe(instance) end
        end
    end
    return by_name
end

--- Returns why a replicaset serves no calls, as the name of an alert and its text; nothing if it does.
local function outage_of(replicaset, status)
    if status.leader == nil then
        return 'UNREACHABLE_REPLICASET', 'it does not serve without a Raft leader'
    elseif replicaset.master == nil then
        return 'MISSING_MASTER', 'it has no master'
    elseif replicaset.master.status ~= 'available' then
        return 'UNREACHABLE_MASTER', ('its master %s is offline'):format(replicaset.master.name)
    end
end

local function add_replicaset(info, replicaset, status)
    local function alert(level, name, text)
        table.insert(info.alerts, {name, ('replicaset %s: %s'):format(replicaset.name, text)})
        info.status = math.max(info.status, level)
    end
    local outage, reason = outage_of(replicaset, status)
    if outage then alert(RED, outage, reason) end
    for name, member in pairs(replicaset.replicas) do
        local is_master = replicaset.master and replicaset.master.name == name
        if member.status ~= 'available' and not is_master then
            alert(YELLOW, 'UNREACHABLE_REPLICA', name .. ' is offline')
        end
    end
    local state, master = outage and 'unreachable' or 'available_rw', replicaset.master or {status = 'missing'}
    info.bucket[state] = info.bucket[state] + replicaset.bucket_count
    info.replicasets[replicaset.uuid] = {
        name = replicaset.name, uuid = replicaset.uuid, bucket = {[state] = replicaset.bucket_count},
        -- `replica` is the member that serves `callro`.
        master = master, replica = table.copy(master),
    }
end

--- Returns the health of a tier's replicasets that own buckets.
function topology.info(status, tier)
    local info = {
        replicasets = setmetatable({}, MAP), alerts = {}, status = GREEN,
        bucket = {available_rw = 0, available_ro = 0, unreachable = 0, unknown = 0},
    }
    for _, replicaset in pairs(topology.replicasets(status, tier)) do
        if replicaset.bucket_count > 0 then add_replicaset(info, replicaset, status) end
    end
    table.sort(info.alerts, function(one, other) return one[2] < other[2] end)
    return info
end

return topology
