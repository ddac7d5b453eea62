"""A pytest plugin that gives each test an `Outcome`.

In every run it fails a test for faults that the test itself may not see: a panic, an unplanned exit, and a failed
assertion in another thread. With `--results` it also writes the outcomes, and defers the rest of a file after a stall,
because the shared cluster is then in an unknown state.
"""

import concurrent.futures
import pathlib
import threading
import traceback

import pytest

from gate.results import Outcome, Results, file_of
from harness import crashes
from harness.stalls import is_stall
from harness.workers import Worker

ERROR_CHARS_MAX = 300
ASSERTIONS = (AssertionError, pytest.fail.Exception)

_stalled_files = set()
# The exceptions of other threads since the last report.
_thread_errors = []


def pytest_addoption(parser):
    parser.addoption("--results", type=pathlib.Path, help="write the outcomes for the gate to this file")
    parser.addoption("--only-file", action="append", help="run only those selected tests that are in this file")


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    _record_errors(patch, threading, "excepthook", lambda raised: raised.exc_value)
    _record_errors(patch, concurrent.futures.Future, "set_exception", lambda _, error: error)
    _record_errors(patch, Worker, "fail", lambda _, error: error)
    if config.option.results and not hasattr(config, "workerinput"):
        config.pluginmanager.register(ResultWriter())


def _record_errors(patch, owner, name, error_in):
    """Wraps a function that receives a thread's exception. A test that stalls never gets to ask for it."""
    original = getattr(owner, name)

    def recording(*arguments):
        _thread_errors.append(error_in(*arguments))
        return original(*arguments)

    patch.setattr(owner, name, recording)


def pytest_collection_modifyitems(config, items):
    if config.option.only_file:
        items[:] = [item for item in items if file_of(item.nodeid) in config.option.only_file]


class Deferred(pytest.skip.Exception):
    pass


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.config.option.results and item.path in _stalled_files:
        raise Deferred("an earlier test of this file has stalled")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    error = call.excinfo.value if call.excinfo else None
    thread_errors = [_thread_errors.pop(0) for _ in range(len(_thread_errors))]
    faults = crashes.take()
    faults += [_describe(other) for other in thread_errors if isinstance(other, ASSERTIONS) and other is not error]
    if report.failed and error and is_stall(error):
        faults += [_describe(other) for other in thread_errors if not is_stall(other)]
    if faults:
        _fail(report, "\n".join(dict.fromkeys(faults)))
    outcome = Outcome.FAILED if faults else _outcome_of(item, report, error)
    if outcome == Outcome.STALLED:
        _stalled_files.add(item.path)
    # A worker sends the report's attributes to the controller, if they have plain types.
    report.gate_outcome = int(outcome)
    report.gate_error = faults[0] if faults else error and _summarize(error)
    return report


def _summarize(error):
    """Names the failed assertion, if a later error has replaced it."""
    earlier = error
    while earlier and not isinstance(earlier, ASSERTIONS):
        earlier = earlier.__context__
    return f"{type(earlier or error).__name__}: {earlier or error}"


def _describe(thread_error):
    return f"another thread raised {thread_error!r}\n" + "".join(traceback.format_exception(thread_error))


def _fail(report, reason):
    if report.failed:
        report.sections.append(("other faults", reason))
    else:
        report.outcome, report.longrepr = "failed", reason
        vars(report).pop("wasxfail", None)


def _outcome_of(item, report, error):
    if report.passed:
        return Outcome.PASSED
    if report.skipped:
        return Outcome.DEFERRED if isinstance(error, Deferred) else Outcome.SKIPPED
    may_rerun = error and is_stall(error) and not item.get_closest_marker("no_errors")
    return Outcome.STALLED if may_rerun else Outcome.FAILED


class ResultWriter:
    """Gathers the reports of all workers."""

    def __init__(self):
        self.results = Results()
        self.failed_reports = 0

    def pytest_runtest_logreport(self, report):
        # The report of a worker that has died lacks both attributes.
        outcome = getattr(report, "gate_outcome", Outcome.FAILED)
        error = getattr(report, "gate_error", None) or report.longreprtext
        self.results.record(report.nodeid, outcome, error.partition("\n")[0][:ERROR_CHARS_MAX])
        self.failed_reports += report.failed

    def pytest_sessionfinish(self, session, exitstatus):
        self.results.is_complete = (
            exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
            and len(self.results.outcomes) == session.testscollected
            # pytest also counts each file that it could not import.
            and self.failed_reports == session.testsfailed
        )
        self.results.write(session.config.option.results)
