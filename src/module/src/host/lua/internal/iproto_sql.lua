-- Keeps clients away from Tarantool's own SQL. Since Tarantool 2.11, IPROTO's `execute` runs picodata's SQL instead; on
-- older versions it is refused.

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

--- Must be called after `box.cfg`, before a client connects.
function iproto_sql.install()
    if box.iproto ~= nil and box.iproto.override ~= nil then
        require('picodata.iproto').install()
    else
        close_sql()
    end
end

return iproto_sql
