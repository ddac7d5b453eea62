-- Statistics of memtx and vinyl, which Tarantool reports only in Lua, and a probe of the disk.

local digest = require('digest')

jit.off(true, true)

local memory = {}

--- Tarantool lists the extents of indexes like a size class.
local EXTENT_BYTES = 16384

--- Returns the size and usage of memtx, in bytes.
function memory.usage()
    local info, prepared = box.slab.info(), box.space._pico_prepared
    return {quota = info.quota_size, slabs = info.items_size, indexes = info.arena_used - info.items_used,
        used = info.arena_used, records = prepared and prepared:bsize() or 0}
end

--- The bytes of all tuples in these spaces.
function memory.tuple_bytes(space_ids)
    local bytes = 0
    for _, id in ipairs(space_ids) do bytes = bytes + box.space[id]:bsize() end
    return bytes
end

--- Whether vinyl may be writing its memory to disk.
function memory.is_dumping()
    return box.info.gc().checkpoint_is_in_progress or box.stat.vinyl().scheduler.tasks_inprogress > 0
end

--- Returns the size classes that have slabs.
function memory.classes()
    local classes = {}
    for _, it in ipairs(box.slab.stats()) do
        if it.item_size ~= EXTENT_BYTES then table.insert(classes, {it.item_size, it.slab_count, it.item_count}) end
    end
    return classes
end

--- Adds the fields whose offsets a tuple stores for an index. A key of the leading fields needs none.
local function add_offsets(index, fields)
    local is_leading = true
    for number, part in ipairs(index.parts) do is_leading = is_leading and part.fieldno == number end
    for _, part in ipairs(is_leading and {} or index.parts) do
        if part.fieldno > 1 then fields[part.fieldno] = true end
    end
end

--- Returns an array with the statistics of a space. It is empty unless there is such a space on memtx.
function memory.space(id)
    local space = box.space[id]
    if space == nil or space.engine ~= 'memtx' then return {} end
    local stats, fields = {offsets = 0, indexes = 0, index_bytes = 0, rows = space:len()}, {}
    for key, index in pairs(space.index) do
        if type(key) == 'number' then
            stats.indexes, stats.index_bytes = stats.indexes + 1, stats.index_bytes + index:bsize()
            add_offsets(index, fields)
        end
    end
    for _ in pairs(fields) do stats.offsets = stats.offsets + 1 end
    return {stats}
end

--- Writes this many bytes that cannot be compressed to the WAL, and takes no memory for them: they are added to the row
--- with the key and removed again by one update.
function memory.write_to_wal(space_id, key, bytes)
    box.space[space_id]:update(key, {{'!', -1, digest.urandom(bytes)}, {'#', -1, 1}})
end

return memory
