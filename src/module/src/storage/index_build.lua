-- Detects whether Tarantool rolled back a write while an index was built; `index_build.rs` explains why that matters.
--
-- A trigger records each transaction that writes to the space, and forgets it when it has committed all of its writes.
-- The transactions that remain after the log is flushed were rolled back, whole or in part.

local ffi = require('ffi')

ffi.cdef('int64_t box_txn_id(void);')

local builds = {}

--- The builds that are watched, by space id.
local watches = {}

--- Lua's collector does not know how large a tuple is, and would keep replaced rows until memory is full.
local function release(tuple)
    if tuple ~= nil then ffi.C.box_tuple_unref(ffi.gc(tuple, nil)) end
end

local function forget(watch, id)
    for _, tuple in ipairs(watch.transactions[id].tuples) do
        release(tuple)
    end
    watch.transactions[id] = nil
end

--- Counts a transaction's committed writes to a space. Writes undone by a rollback to a savepoint are not included.
local function count_writes(statements, space_id)
    local count = 0
    for _, old, new, statement_space_id in statements() do
        if statement_space_id == space_id and (old ~= nil or new ~= nil) then
            count = count + 1
        end
        release(old)
        release(new)
    end
    return count
end

local function record_transaction(watch, id)
    local transaction = {writes = 0, tuples = {}}
    local is_before_build = not watch.has_begun
    watch.transactions[id] = transaction
    box.on_commit(function(statements)
        if is_before_build or count_writes(statements, watch.space_id) == transaction.writes then
            forget(watch, id)
        end
    end)
    box.on_rollback(function()
        if not watch.has_begun then
            forget(watch, id)
        end
    end)
    return transaction
end

local function record_write(watch, old, new)
    release(old)
    local id = tonumber(ffi.C.box_txn_id())
    local transaction = watch.transactions[id] or record_transaction(watch, id)
    transaction.writes = transaction.writes + 1
    -- The new index points to this tuple even after a rollback, so it must not be freed.
    transaction.tuples[#transaction.tuples + 1] = new
end

--- Records the writes to a space from now on.
function builds.watch(space_id)
    local watch = {space_id = space_id, transactions = {}, has_begun = false}
    watch.trigger = function(old, new) record_write(watch, old, new) end
    box.space[space_id]:on_replace(watch.trigger)
    watches[space_id] = watch
end

--- Marks the start of the build: from now on a rollback counts.
function builds.begin(space_id)
    watches[space_id].has_begun = true
end

--- Marks the end of the build: later writes are not recorded.
function builds.finish(space_id)
    local watch, space = watches[space_id], box.space[space_id]
    if watch ~= nil and watch.trigger ~= nil and space ~= nil then
        space:on_replace(nil, watch.trigger)
        watch.trigger = nil
    end
end

--- Returns a non-empty string if a recorded transaction has not committed all of its writes.
function builds.has_rollbacks(space_id)
    return next(watches[space_id].transactions) and 'yes' or ''
end

--- Stops watching, and leaves the recorded tuples to the garbage collector.
function builds.unwatch(space_id)
    builds.finish(space_id)
    watches[space_id] = nil
end

return builds
