-- Decides when Tarantool makes a checkpoint (a snapshot), so that the WAL that a start replays stays about as small as
-- the data. A background fiber adjusts the threshold after each checkpoint.
--
-- A checkpoint that begins during an index build has the index's uncommitted row, which is wrong if the build fails. So
-- checkpoints wait for picodata's builds. Nothing can hold one back during a build in the applier, or after SIGUSR1: it
-- is followed by another, and until then `unbuilt_indexes.lua` makes it usable for vinyl. Memtx recovers such an index
-- in spite of its duplicates, and the master then drops it.

local fiber = require('fiber')
local fio = require('fio')

jit.off(true, true)

local checkpoints = {}

local CHECKPOINT_PAUSE_S = 1
--- The pause after a checkpoint has failed, as it does on a full disk.
local RETRY_S = 30
--- The WAL may always grow by this much between two snapshots.
local LOG_BYTES_MIN = 32 * 2 ^ 20
--- The options with which Tarantool begins no checkpoint.
local SUSPENDED = {checkpoint_wal_threshold = 2 ^ 52, checkpoint_interval = 0}

--- Whether the storage has files of vinyl.
function checkpoints.uses_vinyl()
    for _, name in ipairs(fio.listdir(box.cfg.vinyl_dir)) do
        if name:find('%.vylog$') then
            return true
        end
    end
    return false
end

--- Wakes vinyl index builds that wait for a checkpoint. Tarantool before 2.11.4 does not wake them when it ends, which
--- would stall the schema change, or all replication to a member. A woken fiber rechecks its condition.
local function wake_index_builds()
    for id, one in pairs(fiber.info()) do
        for _, frame in ipairs(one.backtrace or {}) do
            if (frame.C or ''):find('vy_scheduler_dump', 1, true) then
                fiber.find(id):wakeup()
            end
        end
    end
end

local function last_checkpoint()
    local kept = box.info.gc().checkpoints
    return tonumber(kept[#kept].signature)
end

function checkpoints.last_snapshot_path()
    return fio.pathjoin(box.cfg.memtx_dir, ('%020d.snap'):format(last_checkpoint()))
end

local function file_bytes(path)
    local stat = fio.stat(path)
    return stat and stat.size or 0
end

--- Returns the size of the WAL that a start replays after the last snapshot.
local function log_bytes_to_replay()
    local signature, bytes = last_checkpoint(), 0
    for _, name in ipairs(fio.listdir(box.cfg.wal_dir)) do
        if (tonumber(name:match('^(%d+)%.xlog$')) or -1) >= signature then
            bytes = bytes + file_bytes(fio.pathjoin(box.cfg.wal_dir, name))
        end
    end
    return bytes
end

--- The `checkpoint_wal_threshold` that picodata last set. Any other value was set by an operator, and is kept.
local own_threshold

--- Triggers the next snapshot when the WAL is as large as the last snapshot. That limits the startup time, and about
--- doubles the disk writes.
local function limit_wal_size()
    local threshold = math.max(file_bytes(checkpoints.last_snapshot_path()), LOG_BYTES_MIN)
    if box.cfg.checkpoint_wal_threshold == own_threshold and threshold ~= own_threshold then
        own_threshold = threshold
        box.cfg({checkpoint_wal_threshold = threshold})
    end
end

--- The options that `resume` restores.
local saved_options = {}
local resumed = fiber.cond()

--- Keeps Tarantool from beginning checkpoints until `resume`.
function checkpoints.suspend()
    for name in pairs(SUSPENDED) do saved_options[name] = saved_options[name] or box.cfg[name] end
    box.cfg(table.copy(SUSPENDED))
end

--- Restores the options, except for those that an operator has set meanwhile.
function checkpoints.resume()
    for name, value in pairs(saved_options) do
        if box.cfg[name] == SUSPENDED[name] then box.cfg({[name] = value}) end
        saved_options[name] = nil
    end
    resumed:broadcast()
    limit_wal_size()
end

--- Makes `box.snapshot` wait for `resume`, for operators as well as for backups and joining instances.
local function delay_snapshots()
    local snapshot = box.snapshot
    rawset(box, 'snapshot', function()
        while next(saved_options) ~= nil do resumed:wait() end
        return snapshot()
    end)
end

--- Whether the newest checkpoint may have the row of an index that was being built.
local is_suspect = false

--- A trigger of `_index`, which runs before the build.
local function watch_index_build(_, new)
    if new == nil or new[2] == 0 then return end
    local was_underway, last = box.info.gc().checkpoint_is_in_progress, last_checkpoint()
    local function on_end()
        is_suspect = is_suspect or box.info.gc().checkpoint_is_in_progress ~= was_underway or last_checkpoint() ~= last
    end
    box.on_commit(on_end)
    box.on_rollback(on_end)
end

local function replace_suspect_checkpoint()
    is_suspect = false
    if not pcall(box.snapshot) then
        fiber.sleep(RETRY_S)
        is_suspect = true
    end
end

--- Runs the work that follows each checkpoint. It polls, because Tarantool has no trigger for that.
local function watch_checkpoints()
    local was_underway, last = true, last_checkpoint()
    while true do
        local is_underway, signature = box.info.gc().checkpoint_is_in_progress, last_checkpoint()
        if (was_underway or signature ~= last) and not is_underway and checkpoints.uses_vinyl() then
            wake_index_builds()
        end
        if signature ~= last then
            -- Use a new fiber: box.cfg may wait for a change of replication, which may wait for an index build.
            fiber.new(limit_wal_size)
        end
        -- Without a new row in the WAL, Tarantool would keep the old file.
        if is_suspect and not is_underway and next(saved_options) == nil and box.info.signature > signature then
            fiber.new(replace_suspect_checkpoint):name('pico_snapshot')
        end
        was_underway, last = is_underway, signature
        fiber.sleep(CHECKPOINT_PAUSE_S)
    end
end

--- Must be called once, after `box.cfg`.
function checkpoints.start()
    own_threshold = box.cfg.checkpoint_wal_threshold
    limit_wal_size()
    delay_snapshots()
    box.space._index:on_replace(watch_index_build)
    fiber.new(watch_checkpoints):name('pico_checkpoints')
    -- Tarantool before 2.11.7 counts the WAL size from 0 at each start, so restarts would let it grow without limit.
    if log_bytes_to_replay() > own_threshold / 2 then
        fiber.new(box.snapshot):name('pico_snapshot')
    end
end

return checkpoints
