-- The source of `picodata adopt` as a whole: one instance of each replicaset, their buckets, and their spaces.

local digest = require('picodata.cli.adopt.digest')
local msgpack = require('msgpack')
local schema = require('picodata.cli.adopt.schema')
local storage = require('picodata.cli.adopt.storage')

local source = {}

local Source = {}
Source.__index = Source

local function fail(text, ...)
    error(text:format(...), 0)
end

local function is_same(one, other)
    if type(one) ~= 'table' or type(other) ~= 'table' then return one == other end
    for key, value in pairs(one) do
        if not is_same(value, other[key]) then return false end
    end
    for key in pairs(other) do
        if one[key] == nil and other[key] ~= nil then return false end
    end
    return true
end

local function owned_only(buckets)
    local owned = {}
    for id, state in pairs(buckets or {}) do owned[id] = state == 'owned' or nil end
    return owned
end

--- Connects to the addresses, and reads their buckets and schemas.
function source.open(addresses, shard_index, tls_files)
    local storages, by_replicaset = {}, {}
    for at, address in ipairs(addresses) do
        local one = storage.connect(address, storages[at - 1], tls_files)
        local uuid = one:replicaset_uuid()
        if by_replicaset[uuid] then
            fail('%s and %s are in the same replicaset; name only its master', by_replicaset[uuid].address, one.address)
        elseif at > 1 and one.is_vshard ~= storages[1].is_vshard then
            local other = one.is_vshard and storages[1] or one
            fail('%s is not a vshard storage, and others are; name only the masters of storages', other.address)
        end
        one.states, one.spaces = one:buckets(), schema.spaces(one, shard_index)
        storages[at], by_replicaset[uuid] = one, one
    end
    return setmetatable({storages = storages, shard_index = shard_index, is_vshard = storages[1].is_vshard}, Source)
end

--- Raises unless a space is sharded by the index. With a wrong name, the garbage of bucket moves would be copied.
function Source:check_shard_index()
    if not self.is_vshard then fail('--shard-index is only for vshard storages, and the sources are not') end
    for _, one in ipairs(self.storages) do
        for _, space in pairs(one.spaces) do
            if space.bucket_field then return end
        end
    end
    fail([[no space is sharded by an index "%s"; pass vshard's shard_index as --shard-index]], self.shard_index)
end

--- Raises if vshard's configuration has more replicasets than the sources. The buckets alone do not show that if the
--- sources have exactly those from 1 to this cluster's count. Calls `note` if the configuration cannot be read.
function Source:check_replicasets(note)
    local first, configured = self.storages[1], 0
    local info = first:try_call('vshard.storage.info')
    for _ in pairs(info and info.replicasets or {}) do configured = configured + 1 end
    if configured == 0 then
        note('source', first.address, 'vshard.storage.info cannot be called, so check that every replicaset is named')
    elseif configured > #self.storages then
        fail('vshard has %d replicasets, and the sources are %d; name the master of every replicaset', configured,
            #self.storages)
    end
end

--- Raises unless each bucket from 1 to `bucket_count`, and no other, is on exactly one of the storages.
function Source:check_buckets(bucket_count)
    local owners, count, highest = {}, 0, 0
    for _, one in ipairs(self.storages) do
        for id in pairs(owned_only(one.states)) do
            if owners[id] then fail('bucket %d is active on both %s and %s', id, owners[id].address, one.address) end
            owners[id], count = one, count + 1
        end
        -- A bucket that has left a storage is on another one.
        for id in pairs(one.states) do highest = math.max(highest, id) end
    end
    if count < highest then
        fail('%d of the buckets up to %d are on none of the sources; name the master of every replicaset',
            highest - count, highest)
    elseif count ~= bucket_count then
        fail('the sources have %d buckets, and this cluster has %d; name the master of every replicaset, and start the'
            .. " cluster with the bucket_count of vshard's configuration", count, bucket_count)
    end
end

--- Calls `note` with the kind, the name and a remark for whatever is not a space.
function Source:list_other_objects(note)
    for _, one in ipairs(self.storages) do
        local info = one:try_call('box.info')
        for _, peer in pairs(info and info.ro and info.replication or {}) do
            if peer.upstream then note('source', one.address, 'it may be a replica, and lack recent writes') end
        end
        schema.list_other_objects(one, note)
    end
end

--- Returns the names of all spaces, sorted.
function Source:space_names()
    local names, is_listed = {}, {}
    for _, one in ipairs(self.storages) do
        for name in pairs(one.spaces) do
            if not is_listed[name] then table.insert(names, name) end
            is_listed[name] = true
        end
    end
    table.sort(names)
    return names
end

--- Returns the definition of a space and the storages that have it. Raises if they define it differently.
function Source:space(name)
    local holders = {}
    for _, one in ipairs(self.storages) do
        if one.spaces[name] then table.insert(holders, one) end
        if one.spaces[name] and not is_same(one.spaces[name], holders[1].spaces[name]) then
            fail('it has different definitions on %s and %s', holders[1].address, one.address)
        end
    end
    local space = holders[1].spaces[name]
    if space.has_nested_bucket_id then fail('its bucket id is not a field of its own') end
    return space, holders
end

--- Reads the tuples of a space that belong to a storage, and calls `visit` with each page of their values and the
--- size of its largest tuple. Returns the digest of their bytes, and the numbers of the other tuples: `garbage` in
--- buckets that have left, and `orphaned` in buckets that the storage does not know.
function source.read(one, space, visit)
    local seen, others = digest.new(), {garbage = 0, orphaned = 0}
    one:scan(space.name, function(page)
        local rows, bytes_max = {}, 0
        for _, bytes in ipairs(page) do
            local is_decoded, values = pcall(msgpack.decode, bytes)
            if not is_decoded then
                one:fail('Tarantool %s, which runs this command, cannot decode a tuple: %s', _TARANTOOL, values)
            end
            local state = space.bucket_field and (one.states[values[space.bucket_field] or 0] or 'orphaned') or 'owned'
            if state == 'owned' then
                seen:add(bytes)
                table.insert(rows, values)
                bytes_max = math.max(bytes_max, #bytes)
            else
                others[state] = others[state] + 1
            end
        end
        visit(rows, bytes_max)
    end)
    return seen, others
end

--- Raises if buckets have moved, or if the definitions of these spaces have changed. With `is_all`, also if there is a
--- new space.
function Source:check_layout_unchanged(names, is_all)
    for _, one in ipairs(self.storages) do
        if not is_same(owned_only(one.states), owned_only(one:buckets())) then
            one:fail('buckets have moved during the copy; disable the rebalancer, and run the command again')
        end
        local now = schema.spaces(one, self.shard_index)
        local is_unchanged = not is_all or is_same(now, one.spaces)
        for _, name in ipairs(names) do is_unchanged = is_unchanged and is_same(now[name], one.spaces[name]) end
        if not is_unchanged then one:fail('the schema has changed during the copy; run the command again') end
    end
end

return source
