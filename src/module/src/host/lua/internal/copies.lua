-- Makes a snapshot for a joining instance or a backup, and keeps Tarantool from deleting its files while they are
-- copied.

local checkpoints = ...
local fiber = require('fiber')

jit.off(true, true)

local copies = {}

--- Whether Tarantool is keeping the files of a copy. It does so for one user of `box.backup` at a time.
local keeps_copy = false

--- Lets Tarantool delete the files of the last copy.
function copies.release_copy()
    if keeps_copy then
        box.backup.stop()
        keeps_copy = false
    end
end

local function keep_copy()
    copies.release_copy()
    local files = box.backup.start()
    keeps_copy = true
    return files
end

local function make_snapshot()
    repeat
        local is_made, failure = pcall(box.snapshot)
        if not is_made then
            if failure.code ~= box.error.CHECKPOINT_IN_PROGRESS then
                error(failure)
            end
            -- Poll until the running checkpoint ends, then make a new one: that one may lack the latest rows.
            fiber.sleep(0.05)
        end
    until is_made
end

--- Makes a snapshot for copying. Returns {whether the files are kept until `release_copy`, their paths with the
--- snapshot first}. Without vinyl, the snapshot stays until the second one after it.
function copies.copy()
    if checkpoints.uses_vinyl() and not keeps_copy then
        -- Fail before the snapshot, not after it, if an operator is making a backup.
        keep_copy()
    end
    make_snapshot()
    if checkpoints.uses_vinyl() then
        return {true, keep_copy()}
    end
    return {false, {checkpoints.last_snapshot_path()}}
end

--- Like `copy`, for a backup: all files are kept until `release_copy`. Returns their paths.
function copies.backup()
    -- Fail before the snapshot, not after it, if an operator is using `box.backup`.
    keep_copy()
    make_snapshot()
    return keep_copy()
end

return copies
