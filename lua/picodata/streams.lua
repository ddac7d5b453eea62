-- Begins and ends the transactions of connectors' streams.
--
-- BEGIN opens a box transaction, as Tarantool would. The core recognizes the stream by it, and begins a picodata
-- transaction at the first call of one of its functions. A stream without such a call is left to Tarantool.

local codes = require('picodata.codes')
local core = require('picodata.core')
local log = require('log')
local msgpack = require('msgpack')

jit.off(true, true)

local streams = {}

local ADMIN_ID = 1
-- Tarantool's number of its strongest isolation level. The lower ones all mean READ COMMITTED.
local LINEARIZABLE = 4

-- Runs as admin, as a call of `picodata.sql` does. The privileges that count are still those of the logged-in user.
local function sql(text, options)
    box.session.su(ADMIN_ID, core.call, 'picodata.sql', msgpack.encode({text, {}, options}))
end

local function is_connected(session_id)
    local exists, descriptor = pcall(box.session.fd, session_id)
    return exists and descriptor >= 0
end

local function open(options, handle)
    box.begin(options)
    local id = tonumber(core.begin_stream(options.timeout, handle))
    if id == nil then return false end
    -- A pipelined BEGIN can run after the trigger of a disconnect. Otherwise the stream stays registered until it ends,
    -- because Tarantool 3 also runs this trigger when it only aborts the transaction.
    local session_id = box.session.id()
    box.on_rollback(function()
        if not is_connected(session_id) then core.end_stream(id) end
    end)
    box.on_commit(function()
        if core.end_stream(id) then
            log.error("picodata: a stream's transaction was rolled back, because it was committed through the C API")
        end
    end)
    return true
end

--- Handles IPROTO_BEGIN. Returns false for a request that is left to Tarantool, such as an invalid one.
function streams.begin(body, check_may_run_sql)
    local keys = box.iproto.key
    local timeout, level = body[keys.TIMEOUT] or 0, body[keys.TXN_ISOLATION] or 0
    local is_valid = type(timeout) == 'number' and timeout >= 0
        and type(level) == 'number' and level >= 0 and level <= LINEARIZABLE and level % 1 == 0
    if not is_valid or box.is_in_txn() then return false end
    local options = {timeout = timeout > 0 and timeout or nil, is_sync = keys.IS_SYNC and body[keys.IS_SYNC] or nil}
    -- Without its MVCC Tarantool refuses this level, so the transaction can only be picodata's.
    local is_serializable = level == LINEARIZABLE
    if is_serializable and box.cfg.memtx_use_mvcc_engine then return false end
    if is_serializable then check_may_run_sql() else options.txn_isolation = level end
    open(options)
    if is_serializable then
        local is_set, failure = pcall(sql, 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE')
        if not is_set then
            box.rollback()
            error(failure, 0)
        end
    end
    return true
end

--- Makes the transaction that `execute` has begun that of its stream. Without a stream nothing could refer to it.
function streams.adopt(handle, has_stream)
    if has_stream and open({}, handle) then return end
    box.rollback()
    sql('ROLLBACK', {transaction = handle})
    box.error({code = codes.INVALID_STATEMENT, reason = 'BEGIN through execute needs a stream'
        .. ' (hint: use a stream, or call picodata.sql and pass the handle that it returns)'})
end

-- Ends the stream's picodata transaction with a statement. Returns false if it has none.
local function finish(statement)
    local id, has_transaction = core.current_stream()
    if not has_transaction then
        core.end_stream(id)
        return false
    end
    local is_done, failure = pcall(sql, statement)
    -- The statement may have been refused, and the transaction ends in any case.
    core.end_stream(id)
    box.rollback()
    return is_done or error(failure, 0)
end

--- Commits the stream's picodata transaction. Returns false if it has none, so that Tarantool commits its own.
function streams.commit()
    return finish('COMMIT')
end

--- Rolls back the stream's picodata transaction, and waits until its locks are released.
function streams.roll_back()
    pcall(finish, 'ROLLBACK')
end

--- Makes `box.commit` and `box.rollback` in a request of a stream end its picodata transaction too.
function streams.install()
    for name, own in pairs({commit = streams.commit, rollback = streams.roll_back}) do
        local original = box[name]
        rawset(box, name, function(...)
            if core.current_stream() then own() end
            return original(...)
        end)
    end
end

return streams
