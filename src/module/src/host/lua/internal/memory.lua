-- Statistics of memtx and vinyl, which Tarantool reports only in Lua.

jit.off(true, true)

local memory = {}

--- Returns the size and usage of `memtx_memory`, in bytes.
function memory.usage()
    local info = box.slab.info()
    return {quota = info.quota_size, items = info.items_size, items_used = info.items_used, used = info.arena_used}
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

--- Returns the free tuple slots, as pairs of slot size and total free bytes.
function memory.free_slots()
    local slots = {}
    for number, class in ipairs(box.slab.stats()) do
        slots[number] = {class.item_size, class.mem_free}
    end
    return slots
end

return memory
