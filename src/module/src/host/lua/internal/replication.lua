-- Sets the members that this instance replicates from, and reports the state of replication from `box.info`: links,
-- acknowledged positions and the vector clock.

local users = ...

jit.off(true, true)

local replication = {}

--- Sets the addresses of the members that this instance replicates from.
function replication.follow(secret, addresses)
    local uris = {}
    for i, address in ipairs(addresses) do
        uris[i] = ('%s:%s@%s'):format(users.REPLICATION, users.replication_password(secret), address)
    end
    box.cfg({replication = uris})
end

--- Returns an upstream's permanent error, if any. Tarantool retries a broken connection, but not a row that it could
--- not read or apply. It retries in vain when the upstream's WAL starts after this instance's rows, as after a restore,
--- and when the cluster secret has been rotated since the link was configured.
local function failure_of(upstream)
    -- When the local WAL rolls back a row that was already applied, Tarantool 2.6 and 2.11 stop the applier and lose
    -- the error. Every other stop has a message.
    local message = upstream.message or 'Failed to write to disk'
    local is_in_vain = upstream.status ~= 'follow' and (message:find('Missing .xlog file', 1, true)
        or message:find('Incorrect password', 1, true) or message:find('credentials are invalid', 1, true))
    return (upstream.status == 'stopped' or is_in_vain) and message or nil
end

--- A vector clock as a map, without local rows.
local function replicated(vclock)
    local clock = setmetatable({}, {__serialize = 'map'})
    for id, lsn in pairs(vclock) do
        if id ~= 0 then
            clock[id] = lsn
        end
    end
    return clock
end

--- Returns {[uuid] = {upstream=, downstream=, failure=, lacks_memory=}}: whether this instance follows each member, the
--- member's vector clock if it follows this instance, and any permanent replication error.
function replication.links()
    local links = setmetatable({}, {__serialize = 'map'})
    for _, member in pairs(box.info.replication) do
        links[member.uuid] = {
            upstream = member.upstream ~= nil and member.upstream.status == 'follow',
            downstream = member.downstream and member.downstream.status == 'follow'
                and replicated(member.downstream.vclock or {}) or nil,
            failure = member.upstream and failure_of(member.upstream),
            lacks_memory = member.upstream ~= nil and member.upstream.status ~= 'follow'
                and tostring(member.upstream.message):find('Failed to allocate', 1, true) ~= nil,
        }
    end
    return links
end

--- Returns this instance's LSN as acknowledged by each follower, {[id] = lsn}, with its own LSN at [0].
function replication.acknowledged()
    local positions = setmetatable({[0] = box.info.lsn}, {__serialize = 'map'})
    for id, member in pairs(box.info.replication) do
        local downstream = member.downstream
        if downstream ~= nil and downstream.status == 'follow' then
            positions[id] = downstream.vclock[box.info.id] or 0
        end
    end
    return positions
end

--- Returns this instance's replica id and its vector clock without local rows: {id, {[id] = lsn}}.
function replication.clock()
    return {box.info.id, replicated(box.info.vclock)}
end

return replication
