-- `picodata.transaction` and `picodata.atomic`: run a Lua function as a transaction, and run it again after a conflict.
--
-- The core keeps the transaction, and knows which one a fiber's calls belong to. This module decides when to retry.

local clock = require('clock')
local codes = require('picodata.codes')
local core = require('picodata.core')
local digest = require('digest')
local ffi = require('ffi')
local fiber = require('fiber')

local transaction = {}

-- The errors after which nothing of a transaction is done, and another attempt can succeed.
local RETRIED = {[codes.CONFLICT] = 'a conflict', [codes.DEADLOCK] = 'a deadlock'}

local DEFAULT_TIMEOUT_S = 60
local BACKOFF_FIRST_S, BACKOFF_MAX_S = 0.001, 0.1

local LEVELS = {['read uncommitted'] = true, ['read committed'] = true, ['repeatable read'] = true, serializable = true}

local function raise(code, message, ...)
    box.error({code = code, reason = message:format(...)})
end

local function code_of(failure)
    return ffi.istype('struct error', failure) and failure.code or nil
end

local function level_of(value)
    local level = type(value) == 'string' and value:lower():gsub('[_-]', ' ')
    return LEVELS[level] and level
end

local BOOLEAN = {takes = 'true or false', accepts = function(value) return type(value) == 'boolean' end}
local SECONDS = {
    takes = 'a positive number of seconds',
    accepts = function(value) return type(value) == 'number' and value > 0 and value < math.huge end,
}
local LEVEL = {takes = "'read committed', 'repeatable read' or 'serializable'", accepts = level_of}
local TRANSACTION_OPTIONS = {isolation = LEVEL, read_only = BOOLEAN, timeout = SECONDS}
local ATOMIC_OPTIONS = {retry = BOOLEAN, timeout = SECONDS}
local NO_OPTIONS = {}

-- Validates the arguments of the function `name`. Returns its options without those that are box.NULL.
local function read_options(name, body, given, known)
    if type(body) ~= 'function' then raise(codes.ARGUMENT, '%s takes a function, not %s', name, type(body)) end
    if given == nil then return {} end
    if type(given) ~= 'table' then
        raise(codes.ARGUMENT, 'the options of %s must be a table, not %s', name, type(given))
    end
    local options = {}
    for key, value in pairs(given) do
        if not known[key] then
            raise(codes.ARGUMENT, '%s has no option "%s" (hint: picodata.help() lists its options)', name, key)
        elseif value ~= nil then
            if not known[key].accepts(value) then
                raise(codes.ARGUMENT, 'the option "%s" of %s takes %s', key, name, known[key].takes)
            end
            options[key] = value
        end
    end
    return options
end

-- Waits for a random time, so that the transactions of a conflict do not meet again. It does not use `math.random`,
-- whose sequence a program may have seeded.
local function back_off(attempts, deadline)
    local longest = math.min(BACKOFF_FIRST_S * 2 ^ (attempts - 1), BACKOFF_MAX_S)
    fiber.sleep(math.max(math.min(longest * digest.urandom(1):byte() / 255, deadline - clock.monotonic()), 0))
    core.throttle_after_wake()
end

local function packed(...)
    return {count = select('#', ...), ...}
end

-- An error of ROLLBACK would hide the error that caused it, and the transaction ends in any case.
local function roll_back(sql, handle)
    pcall(sql, 'ROLLBACK', {}, {transaction = handle})
end

-- Runs `body` in one transaction. Returns the packed results of its `pcall`, or of a failed BEGIN or COMMIT, and
-- whether another attempt can succeed.
local function attempt(sql, begin, body)
    local has_begun, result = pcall(sql, begin)
    if not has_begun then return packed(false, result), RETRIED[code_of(result)] end
    local handle = result.transaction
    if handle == nil then raise(codes.INVALID_STATEMENT, 'picodata.transaction was called within a transaction') end
    local is_bound, refusal = pcall(core.bind_transaction, handle)
    if not is_bound then
        roll_back(sql, handle)
        error(refusal, 0)
    end
    local outcome = packed(pcall(body))
    local aborted_by = tonumber(core.bind_transaction(nil))
    if outcome[1] and not RETRIED[aborted_by] then
        local is_committed, failure = pcall(sql, 'COMMIT', {}, {transaction = handle})
        if is_committed then return outcome, false end
        return packed(false, failure), RETRIED[code_of(failure)]
    end
    roll_back(sql, handle)
    if outcome[1] then
        local message = 'the transaction was aborted by %s, whose error its function caught'
        outcome = packed(pcall(raise, aborted_by, message, RETRIED[aborted_by]))
    end
    local code = code_of(outcome[2])
    return outcome, code ~= codes.UNKNOWN and aborted_by ~= codes.UNKNOWN and (RETRIED[aborted_by] or RETRIED[code])
end

--- Implements `picodata.transaction`. `sql` is `picodata.sql`.
function transaction.run(sql, body, given)
    core.check_outside_of_task('picodata.transaction')
    local options = read_options('picodata.transaction', body, given, TRANSACTION_OPTIONS)
    local begin = 'BEGIN' .. (options.isolation and ' ISOLATION LEVEL ' .. level_of(options.isolation):upper() or '')
        .. (options.read_only and ' READ ONLY' or '')
    if core.is_in_callers_transaction() then
        -- A conflict aborts the caller's transaction, so only the caller can retry.
        local results = core.subtransaction(function() return packed(body()) end, begin)
        return unpack(results, 1, results.count)
    end
    local deadline = clock.monotonic() + (options.timeout or DEFAULT_TIMEOUT_S)
    for attempts = 1, math.huge do
        local outcome, may_retry = attempt(sql, begin, body)
        if outcome[1] then return unpack(outcome, 2, outcome.count) end
        if not may_retry or clock.monotonic() >= deadline then error(outcome[2], 0) end
        back_off(attempts, deadline)
    end
end

-- Whether the function of `picodata.atomic` runs again after an error.
local function is_repeated(options, failure)
    -- A transaction that is still open is that of a task's handler, which is retried as a whole.
    if options.retry == false or box.is_in_txn() or core.is_in_callers_transaction() then return false end
    local code = code_of(failure)
    return options.retry and code == codes.CONFLICT or code ~= codes.UNKNOWN and core.is_atomic_repeatable()
end

--- Implements `picodata.atomic`.
function transaction.atomic(body, given)
    local options = given == nil and NO_OPTIONS or read_options('picodata.atomic', body, given, ATOMIC_OPTIONS)
    if options.timeout and not options.retry then
        raise(codes.ARGUMENT, 'the option "timeout" of picodata.atomic needs retry = true')
    end
    local deadline = clock.monotonic() + (options.timeout or DEFAULT_TIMEOUT_S)
    for attempts = 1, math.huge do
        local is_committed, result = pcall(core.atomic, body)
        if is_committed then return result end
        local seconds_left = deadline - clock.monotonic()
        if seconds_left <= 0 or not is_repeated(options, result) then error(result, 0) end
        -- A pause would give the row to the next writer. Without a lock to wait for, the loop must still yield.
        if core.await_blocker(seconds_left) ~= 'free' then back_off(attempts, deadline) end
    end
end

return transaction
