-- Overrides the IPROTO requests that connectors send without naming a function: `execute` runs picodata's SQL, and
-- BEGIN, COMMIT and ROLLBACK control the transactions of streams. Tarantool allows such overrides since 2.11.

local core = require('picodata.core')
local ffi = require('ffi')
local grants = require('picodata.grants')
local msgpack = require('msgpack')
local streams = require('picodata.streams')

jit.off(true, true)

local iproto = {}

local ADMIN_ID = 1
local EMPTY_BODY = '\x80'
local ROW_COUNT = 0

-- `execute` needs the same grant as a call of `picodata.sql`.
local function check_may_run_sql()
    local user_id = box.session.euid()
    local function may_call() return box.session.su(ADMIN_ID, grants.may_call, user_id, 'picodata.sql') end
    if user_id ~= ADMIN_ID and not core.outside_of_stream(may_call) then
        local reason = "Execute access to function 'picodata.sql' is denied for user '%s'"
        box.error({code = box.error.ACCESS_DENIED, reason = reason:format(box.session.user())})
    end
end

local function execute(header, body)
    check_may_run_sql()
    -- Run as admin, as `picodata.sql` does: users have no privileges on the spaces of tables.
    local answer = box.session.su(ADMIN_ID, core.execute, msgpack.encode(body))
    local is_map = answer:byte() <= 0x8f
    if is_map then return answer end
    streams.adopt(msgpack.decode(answer), (header.stream_id or 0) ~= 0)
    local info = setmetatable({[ROW_COUNT] = 0}, {__serialize = 'map'})
    return msgpack.encode(setmetatable({[box.iproto.key.SQL_INFO] = info}, {__serialize = 'map'}))
end

local function prepare()
    box.error(box.error.UNSUPPORTED, 'picodata', 'prepared statements: run their text, which is compiled once')
end

local function begin(_, body)
    core.check_decodable(msgpack.encode(body))
    return streams.begin(body, check_may_run_sql) and EMPTY_BODY
end

local function commit()
    return streams.commit() and EMPTY_BODY
end

-- `handler` returns the body of the reply, or nothing to leave the request to Tarantool.
local function override(request_type, handler)
    box.iproto.override(request_type, function(header, body)
        -- Reading one field decodes all of them, including those that Tarantool has skipped as unknown.
        core.check_decodable(msgpack.encode(header))
        local is_done, answer = pcall(handler, header, body)
        if is_done and not answer then return false end
        local status = box.iproto.type.OK
        -- The error is sent and not raised, because Tarantool 2.11 never frees the Lua thread of a handler that raises.
        if not is_done then
            local code = ffi.istype('struct error', answer) and answer.code or box.error.PROC_LUA
            status = box.iproto.type.TYPE_ERROR + code
            answer = msgpack.encode(setmetatable({[box.iproto.key.ERROR_24] = tostring(answer)}, {__serialize = 'map'}))
        end
        local reply = {request_type = status, sync = header.sync, schema_version = box.internal.schema_version()}
        box.iproto.send(box.session.id(), reply, answer)
        return true
    end)
end

--- Must be called after `box.cfg`, before a client connects.
function iproto.install()
    local types = box.iproto.type
    override(types.EXECUTE, execute)
    override(types.PREPARE, prepare)
    override(types.BEGIN, begin)
    override(types.COMMIT, commit)
    override(types.ROLLBACK, streams.roll_back)
    streams.install()
end

return iproto
