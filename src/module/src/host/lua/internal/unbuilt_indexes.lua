-- Lets Tarantool start from a checkpoint that began while a vinyl index was being built.
--
-- Its snapshot has the index's uncommitted row, for which Tarantool finds no LSM tree. Vinyl's log tells which trees
-- were not ready, and their rows are left out. If the build succeeded later, the WAL creates the index.

local fio = require('fio')
local xlog = require('xlog')

jit.off(true, true)

local unbuilt_indexes = {}

--- The types of the records of vinyl's log, and their keys. A value of 0 is omitted.
local CREATE_TREE, DROP_TREE, END_OF_CHECKPOINT, PREPARE_TREE = 0, 1, 11, 15
local TREE, INDEX, SPACE, CREATE_LSN, DROP_LSN = 0, 5, 6, 12, 14

local function key_of(space, index)
    return ('%d/%d'):format(space, index)
end

--- Returns the signature of the newest snapshot as in the names of files; '' if there is none.
local function last_signature(folder)
    local last = ''
    for _, name in ipairs(fio.listdir(folder) or {}) do
        local signature = name:match('^(%d+)%.snap$') or ''
        if signature > last then last = signature end
    end
    return last
end

--- Returns the trees of secondary indexes at a checkpoint, as {key, is_built} by their ids.
local function read_trees(path, signature)
    local trees = {}
    for _, record in xlog.pairs(path) do
        local kind, fields = record.BODY.tuple:unpack()
        if kind == END_OF_CHECKPOINT then break end
        local id = tonumber(fields[TREE] or 0)
        if (kind == CREATE_TREE or kind == PREPARE_TREE) and fields[INDEX] ~= nil then
            local is_built = kind == CREATE_TREE and (fields[CREATE_LSN] or 0) <= signature
            trees[id] = {key = key_of(fields[SPACE], fields[INDEX]), is_built = is_built}
        elseif kind == DROP_TREE and trees[id] and trees[id].is_built and (fields[DROP_LSN] or 0) <= signature then
            trees[id] = nil
        end
    end
    return trees
end

--- Returns the set of the indexes that had only an unfinished tree at the newest checkpoint.
local function find(folder)
    local signature, unbuilt = last_signature(folder), {}
    local path = fio.pathjoin(folder, signature .. '.vylog')
    -- Tarantool itself reports a log that is missing or damaged.
    local is_read, trees = pcall(read_trees, path, tonumber(signature))
    for _, tree in pairs(is_read and trees or {}) do
        unbuilt[tree.key] = not tree.is_built and unbuilt[tree.key] ~= false
    end
    for key, is_unbuilt in pairs(unbuilt) do unbuilt[key] = is_unbuilt or nil end
    return unbuilt
end

--- Prepares the recovery of a folder. It must precede the first `box.cfg`.
function unbuilt_indexes.skip_in_recovery(folder)
    local unbuilt = find(folder)
    if next(unbuilt) == nil then return end
    local function skip_row(old, new)
        if unbuilt[key_of(new[1], new[2])] and box.space._space:get(new[1])[4] == 'vinyl' then return old end
    end
    -- In a snapshot, the users follow the indexes.
    local function finish()
        box.space._index:before_replace(nil, skip_row)
        box.space._user:before_replace(nil, finish)
    end
    box.ctl.on_schema_init(function()
        box.space._index:before_replace(skip_row)
        box.space._user:before_replace(finish)
    end)
end

return unbuilt_indexes
