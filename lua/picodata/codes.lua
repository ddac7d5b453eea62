-- The error codes of docs/errors.md by name, such as `codes.TIMEOUT`.
--
-- The command uses them without loading the core. test/tidy makes the rows from `model::Code`, and prints them if they
-- differ from these.

-- The name, the number, and whether a retry can help.
local ROWS = {
    {'INTERNAL', 20000, false},
    {'CONFIG', 20001, false},
    {'ARGUMENT', 20002, false},
    {'ACCESS_DENIED', 20003, false},
    {'UNSUPPORTED', 20004, false},
    {'NOT_READY', 20005, true},
    {'SYNTAX', 20100, false},
    {'NO_SUCH_TABLE', 20101, false},
    {'NO_SUCH_COLUMN', 20102, false},
    {'NO_SUCH_INDEX', 20103, false},
    {'NO_SUCH_FUNCTION', 20104, false},
    {'ALREADY_EXISTS', 20105, false},
    {'INVALID_STATEMENT', 20106, false},
    {'WRONG_TYPE', 20107, false},
    {'NULL_VIOLATION', 20108, false},
    {'DUPLICATE_KEY', 20109, false},
    {'VALUE_OUT_OF_RANGE', 20110, false},
    {'DIVISION_BY_ZERO', 20111, false},
    {'CHECK_VIOLATION', 20112, false},
    {'IN_USE', 20113, false},
    {'NO_SUCH_ROLE', 20114, false},
    {'NO_SUCH_TASK', 20115, false},
    {'IDEMPOTENCY_MISMATCH', 20116, false},
    {'STALE_TOKEN', 20117, false},
    {'FOREIGN_KEY_VIOLATION', 20118, false},
    {'TRANSACTION_ABORTED', 20119, false},
    {'NO_SUCH_TRANSACTION', 20120, false},
    {'NEEDS_TRANSACTION', 20121, false},
    {'LIMIT_EXCEEDED', 20200, false},
    {'TIMEOUT', 20201, true},
    {'UNKNOWN', 20202, false},
    {'CANCELLED', 20203, false},
    {'QUEUE_FULL', 20204, true},
    {'CONFLICT', 20300, true},
    {'NO_LEADER', 20301, true},
    {'NO_MASTER', 20302, true},
    {'WRONG_BUCKET', 20303, true},
    {'BUCKET_LOCKED', 20304, true},
    {'UNREACHABLE', 20305, true},
    {'SCHEMA_CHANGED', 20306, true},
    {'FOREIGN_CLUSTER', 20307, false},
    {'NAME_TAKEN', 20308, false},
    {'NO_SUCH_INSTANCE', 20309, false},
    {'NO_SUCH_REPLICASET', 20310, false},
    {'SCHEMA_ABORTED', 20311, true},
    {'TOO_FEW_IN_SYNC', 20312, true},
    {'LOCK_NOT_AVAILABLE', 20313, true},
    {'DEADLOCK', 20314, true},
    {'ROW_LOCKED', 20315, true},
    {'STORAGE', 20400, true},
    {'CORRUPTED', 20401, false},
    {'PROCEDURE', 20402, false},
    {'ROLE_FAILED', 20403, false},
}

local codes, is_retryable = {}, {}
for _, row in ipairs(ROWS) do
    codes[row[1]], is_retryable[row[2]] = row[2], row[3]
end

--- Whether a number is picodata's, also if only a later release knows it. Those of Tarantool are lower.
function codes.is_own(number)
    return number >= codes.INTERNAL
end

--- Whether an error has changed nothing and passes by itself, as in a failover. A full disk or queue may not.
function codes.is_transient(number)
    return is_retryable[number] == true and number ~= codes.STORAGE and number ~= codes.QUEUE_FULL
end

return codes
