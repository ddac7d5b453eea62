-- Forwards Tarantool's events to the core: changes of the schema and of rows, truncations, disconnects and shutdown. A
-- trigger runs on the fiber that caused the event, which may be that of a user's program.

local ffi = require('ffi')

jit.off(true, true)

local triggers = {}

--- Installs the triggers for schema changes (local or replicated), truncations, disconnects and shutdown.
function triggers.install()
    local core = require('picodata.core')
    for _, name in ipairs({'_space', '_index', '_user', '_priv', '_func'}) do
        box.space[name]:on_replace(core.schema_changed)
    end
    box.space._index:on_replace(function(old, new)
        if old == nil and new ~= nil and box.space._space:get(new[1]).engine == 'memtx' then
            core.index_begins(new[1], new[2])
        end
    end)
    box.space._truncate:on_replace(core.space_truncated)
    box.session.on_disconnect(core.connection_closed)
    box.ctl.on_shutdown(core.shut_down)
end

--- The triggers that report changes to a table's rows, by space id.
local row_triggers = {}

--- Releases a tuple now. Lua's collector does not know its size, and would keep replaced rows until memory is full.
local function release_tuple(tuple)
    if tuple ~= nil then ffi.C.box_tuple_unref(ffi.gc(tuple, nil)) end
end

function triggers.watch_rows(space_id)
    local row_changed = require('picodata.core').row_changed
    local trigger = function(old, new)
        local is_refused = row_changed(space_id, old, new)
        release_tuple(old)
        release_tuple(new)
        if is_refused then box.error() end
    end
    box.space[space_id]:on_replace(trigger)
    row_triggers[space_id] = trigger
end

function triggers.unwatch_rows(space_id)
    local trigger = row_triggers[space_id]
    row_triggers[space_id] = nil
    -- A space that was dropped has lost its triggers.
    if trigger ~= nil and box.space[space_id] ~= nil then
        pcall(box.space[space_id].on_replace, box.space[space_id], nil, trigger)
    end
end

return triggers
