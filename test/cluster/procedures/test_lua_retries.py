"""When `picodata.transaction` and `picodata.atomic` run their function again, tested against a stand-in for the core,
which can produce each error at each step."""

import json
import subprocess

import pytest

from harness import environment
from harness.errors import CODES

CODE = """
local json = require('json')
local case, events = json.decode(io.read('*a')), {}
local function step(name)
    table.insert(events, name)
    local code = table.remove(case.errors[name] or {}, 1)
    if code then box.error({code = code, reason = name}) end
end
package.loaded['picodata.core'] = {
    check_outside_of_task = function() end,
    is_in_callers_transaction = function() return false end,
    throttle_after_wake = function() end,
    bind_transaction = function(handle) return tostring(not handle and table.remove(case.caught, 1) or '') end,
    atomic = function(body) return (body()) end,
    await_blocker = function() step('wait') end,
}
rawset(box, 'is_in_txn', function() return false end)
local function sql(text) step(text) return {transaction = 'tx-1'} end
local function body() step('body') return 1, nil, 3 end
local function outcome(ok, ...) return ok and select('#', ...) or (...).code end
local transaction = require('picodata.transaction')
local result = case.is_atomic and outcome(pcall(transaction.atomic, body, case.options))
    or outcome(pcall(transaction.run, sql, body, case.options))
io.write(json.encode({result, table.concat(events, ' ')}))
os.exit(0)
"""
CONFLICT, DEADLOCK, UNKNOWN, ARGUMENT = (CODES[name] for name in ["CONFLICT", "DEADLOCK", "UNKNOWN", "ARGUMENT"])
# Shorter than any attempt.
INSTANT_S = 1e-9


def outcome(options=None, is_atomic=False, caught=(), **errors):
    """Returns the number of results or the error code, and the steps. `errors` has the codes that each step raises."""
    case = json.dumps({"options": options, "is_atomic": is_atomic, "caught": caught, "errors": errors})
    words = ["tarantool", "-e", CODE]
    done = subprocess.run(words, input=case, env=environment(), capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done.stderr
    return tuple(json.loads(done.stdout))


def test_conflicts_and_deadlocks_are_retried():
    assert outcome(body=[DEADLOCK], COMMIT=[CONFLICT]) == (3, "BEGIN body ROLLBACK BEGIN body COMMIT BEGIN body COMMIT")
    assert outcome(caught=[CONFLICT]) == (3, "BEGIN body ROLLBACK BEGIN body COMMIT")


def test_other_errors_are_not_retried():
    assert outcome(COMMIT=[UNKNOWN]) == (UNKNOWN, "BEGIN body COMMIT")
    assert outcome(body=[UNKNOWN], caught=[CONFLICT]) == (UNKNOWN, "BEGIN body ROLLBACK")
    assert outcome(body=[ARGUMENT], ROLLBACK=[CONFLICT]) == (ARGUMENT, "BEGIN body ROLLBACK")


def test_retries_end_with_the_timeout():
    assert outcome({"timeout": INSTANT_S}, caught=[DEADLOCK]) == (DEADLOCK, "BEGIN body ROLLBACK")
    assert outcome({"retry": True, "timeout": INSTANT_S}, True, body=[CONFLICT]) == (CONFLICT, "body")


def test_options_become_modes_of_begin():
    steps = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY body COMMIT"
    assert outcome({"isolation": "repeatable_read", "read_only": True}) == (3, steps)


@pytest.mark.parametrize("options", [{"isolation": "x"}, {"read_only": 1}, {"timeout": 0}, {"retry": True}, "fast"])
def test_invalid_options_are_refused(options):
    assert outcome(options) == (ARGUMENT, "")


def test_atomic_runs_again_only_if_asked():
    assert outcome({"retry": False}, True, body=[CONFLICT]) == (CONFLICT, "body")
    assert outcome({"retry": True}, True, body=[CONFLICT, CONFLICT]) == (1, "body wait body wait body")
    assert outcome({"retry": True}, True, body=[UNKNOWN]) == (UNKNOWN, "body")
    assert outcome({"timeout": 1}, True) == (ARGUMENT, "")
