-- Keeps clients away from Tarantool's own SQL. Since Tarantool 2.11, IPROTO's `execute` runs picodata's SQL instead; on
-- older versions it is refused.

local users = ...
local ffi = require('ffi')
local log = require('log')

jit.off(true, true)

local iproto_sql = {}

ffi.cdef [[
    struct sql;
    struct sql *sql_get(void);
    int sql_limit(struct sql *sql, int limit, int value);
]]
local SQL_LIMIT_SQL_LENGTH = 1

--- Disables Tarantool's own SQL, which sees only this instance's rows and is open to `guest`, by setting the maximum
--- statement length to 0.
local function close_sql()
    local is_closed, failure = pcall(function()
        ffi.C.sql_limit(ffi.C.sql_get(), SQL_LIMIT_SQL_LENGTH, 0)
    end)
    if not is_closed then
        log.error("picodata: Tarantool's own SQL stays open to every user: %s", failure)
    end
end

--- Routes connectors' `execute` requests to picodata's SQL, for users who may call `picodata.sql`. Tarantool allows
--- such overrides since 2.11.
local function override_execute()
    local core, msgpack = require('picodata.core'), require('msgpack')
    local types, may_call = box.iproto.type, require('picodata.grants').may_call
    box.iproto.override(types.EXECUTE, function(header, body)
        local user_id = box.session.euid()
        if user_id ~= users.ADMIN_ID and not box.session.su('admin', may_call, user_id, 'picodata.sql') then
            local reason = "Execute access to function 'picodata.sql' is denied for user '%s'"
            box.error({code = box.error.ACCESS_DENIED, reason = reason:format(box.session.user())})
        end
        -- Run as admin, as `picodata.sql` does: users have no privileges on the spaces of tables.
        local answer = box.session.su('admin', core.execute, msgpack.encode(body))
        local reply = {request_type = types.OK, sync = header.sync, schema_version = box.internal.schema_version()}
        box.iproto.send(box.session.id(), reply, answer)
        return true
    end)
    box.iproto.override(types.PREPARE, function()
        box.error(box.error.UNSUPPORTED, 'picodata', 'prepared statements: run their text, which is compiled once')
    end)
end

--- Must be called after `box.cfg`, before a client connects.
function iproto_sql.install()
    if box.iproto ~= nil and box.iproto.override ~= nil then
        override_execute()
    else
        close_sql()
    end
end

return iproto_sql
