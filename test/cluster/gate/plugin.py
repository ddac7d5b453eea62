"""A pytest plugin that gives each test an `Outcome`.

In every run it fails a test for faults that the test itself may not see: a panic, an unplanned exit, and an error
in another thread. With `--results` it also writes the outcomes, and defers the rest of a file after a stall, because
the shared cluster is then in an unknown state.
"""

import pathlib
import threading
import traceback

import pytest

from gate import threads
from gate.results import Outcome, Results, file_of
from harness import crashes
from harness.stalls import is_stall

ERROR_CHARS_MAX = 300
ASSERTIONS = (AssertionError, pytest.fail.Exception)
# The threads that ran before a test's setup.
EARLIER_THREADS = pytest.StashKey[set]()

_stalled_files = set()


def pytest_addoption(parser):
    parser.addoption("--results", type=pathlib.Path, help="write the outcomes for the gate to this file")
    parser.addoption("--only-file", action="append", help="run only those selected tests that are in this file")


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    threads.record_errors(patch)
    if config.option.results and not hasattr(config, "workerinput"):
        config.pluginmanager.register(ResultWriter())


def pytest_collection_modifyitems(config, items):
    if config.option.only_file:
        items[:] = [item for item in items if file_of(item.nodeid) in config.option.only_file]


class Deferred(pytest.skip.Exception):
    pass


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    item.stash[EARLIER_THREADS] = set(threading.enumerate())
    if item.config.option.results and item.path in _stalled_files:
        raise Deferred("an earlier test of this file has stalled")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    error = call.excinfo.value if call.excinfo else None
    earlier_threads = item.stash.get(EARLIER_THREADS, {threading.main_thread()})
    crashed = crashes.take()
    others = [
        it.error for it in threads.take_errors() if it.error is not error and _counts(it, report, earlier_threads)
    ]
    # A strict `xfail` that passes fails without an exception.
    errors = [error or AssertionError(report.longreprtext), *others] if report.failed else others
    if crashed or others:
        _fail(report, "\n".join([*crashed, *map(_describe, others)]))
    if report.failed:
        threads.abandon(set(threading.enumerate()) - earlier_threads)
        faults = crashed + [_summarize(it) for it in errors if not is_stall(it)]
        outcome = Outcome.FAILED if faults or item.get_closest_marker("no_errors") else Outcome.STALLED
        report.gate_error = faults[0] if faults else _summarize(errors[0])
    elif report.skipped:
        outcome = Outcome.DEFERRED if isinstance(error, Deferred) else Outcome.SKIPPED
    else:
        outcome = Outcome.PASSED
    if outcome == Outcome.STALLED:
        _stalled_files.add(item.path)
    # A worker sends the report's attributes to the controller, if they have plain types.
    report.gate_outcome = int(outcome)
    return report


def _counts(raised, report, earlier_threads):
    """Whether a thread's error counts against the test."""
    if isinstance(raised.error, ASSERTIONS):
        return True
    # Threads that outlive their test lose their connections when its cluster is killed.
    if raised.thread in earlier_threads or report.when == "teardown":
        return False
    return report.failed or not raised.is_kept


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


class ResultWriter:
    """Gathers the reports of all workers."""

    def __init__(self):
        self.results = Results()
        self.failed_reports = 0

    def pytest_runtest_logreport(self, report):
        if report.passed and report.when != "call":
            return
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
