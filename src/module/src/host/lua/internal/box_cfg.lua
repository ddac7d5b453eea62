-- Opens Tarantool's log and storage, and changes their options. A start calls `is_open`, `open_log` and `open`, in this
-- order.

local checkpoints, iproto_sql, unbuilt_indexes = ...
local fiber = require('fiber')
local log = require('log')

jit.off(true, true)

local box_cfg = {}

local UNLIMITED_S = 100 * 365 * 86400

--- Whether the storage is open. Until then `box.cfg` is a function, not a table.
function box_cfg.is_open()
    return type(box.cfg) ~= 'function'
end

--- Opens the log before the storage is open, with `log`, `level` and `format` as in box.cfg.
function box_cfg.open_log(options)
    log.cfg(options)
end

--- Configures Tarantool versions after 2.6 to behave as picodata expects. `options` are box.cfg's.
local function configure_newer_versions(options)
    -- C functions return their results without an extra array. On 2.6 `reply.rs` takes care of that.
    pcall(function() require('compat').c_func_iproto_multireturn = 'new' end)
    -- Tarantool 3 fails box operations after 1 s without a yield. The module bounds its own transactions, which must
    -- not fail on a slow machine, and `lua_busy_max_ms` bounds programs.
    if fiber.set_max_slice ~= nil then
        fiber.set_max_slice(UNLIMITED_S)
    end
    if box.ctl.make_bootstrap_leader ~= nil then
        options.bootstrap_strategy = 'legacy'
    end
end

--- Opens the storage. `options` use box.cfg's own names; Tarantool's errors are passed through.
function box_cfg.open(options)
    -- Switch off Tarantool's telemetry. A build without it rejects the option.
    if box.internal.feedback_daemon ~= nil then
        options.feedback_enabled = false
    end
    -- Tarantool measures the lag with wall clocks. A replica of a master whose clock is behind would never be in sync.
    options.replication_sync_lag = UNLIMITED_S
    configure_newer_versions(options)
    unbuilt_indexes.skip_in_recovery(options.vinyl_dir)
    box.cfg(options)
    checkpoints.start()
    iproto_sql.install()
end

--- Changes options while the storage is open.
function box_cfg.configure(options)
    box.cfg(options)
end

--- Returns the size limit of a tuple of an engine.
function box_cfg.tuple_bytes_max(engine)
    return box.cfg[engine .. '_max_tuple_size']
end

--- Sets how long Tarantool waits for shutdown triggers. Before 2.8 it has no limit.
function box_cfg.set_shutdown_timeout(seconds)
    if box.ctl.set_on_shutdown_timeout then
        box.ctl.set_on_shutdown_timeout(seconds)
    end
end

return box_cfg
