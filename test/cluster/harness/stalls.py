"""Tells a stall, which shows only a lack of progress, from a fault: by the type of the error, never by its message."""

import psycopg
import tarantool

from harness.errors import CODES
from harness.waiting import ClusterNotReady

STALL_CODES = {CODES[name] for name in ["TIMEOUT", "UNKNOWN", "NOT_READY", "NO_LEADER", "NO_MASTER", "UNREACHABLE"]}
# UNKNOWN and NOT_READY. The other codes share their SQLSTATEs with CANCELLED and CONFLICT, which may be wrong results.
STALL_SQLSTATES = {"40003", "57P03"}


def is_stall(error):
    """Whether the error and all that led to it are stalls. A timeout in a `finally` must not hide a failed `assert`."""
    earlier = {error.__cause__, error.__context__} - {None}
    return _has_type_of_stall(error) and all(map(is_stall, earlier))


def _has_type_of_stall(error):
    match error:
        case ClusterNotReady() | psycopg.errors.ConnectionTimeout():
            return True
        case BaseExceptionGroup():
            return all(map(is_stall, error.exceptions))
        case TimeoutError():
            # A socket gives a reason. `Future.result` does not, and may have waited for a lock that is never released.
            return bool(error.args)
        case tarantool.error.NetworkError():
            # The connector reports a timeout as a reset connection, so its cause decides.
            return error.__cause__ is not None
        case tarantool.error.DatabaseError():
            return error.code in STALL_CODES
        case psycopg.Error():
            return error.sqlstate in STALL_SQLSTATES
    return False
