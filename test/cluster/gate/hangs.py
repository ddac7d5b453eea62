"""A pytest plugin that ends a process which pytest-timeout cannot free, and prints the stacks of its threads.

pytest-timeout raises one exception. A test can then hang again while it joins its threads, and so can Python's exit.
"""

import faulthandler
import os
import sys

import pytest

# The real standard error, which pytest replaces during a test.
STDERR = pytest.StashKey[int]()


def pytest_addoption(parser):
    parser.addini("hang_grace_s", "seconds from a test's timeout until its process is ended", "float", default=120)


def pytest_configure(config):
    config.stash[STDERR] = os.dup(sys.__stderr__.fileno())


def _exit_after(config, timeout_s):
    faulthandler.dump_traceback_later(timeout_s + config.getini("hang_grace_s"), exit=True, file=config.stash[STDERR])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    marker = item.get_closest_marker("timeout")
    choices = [marker and marker.args[0], item.config.option.timeout, item.config.getini("timeout")]
    if timeout_s := next(float(choice) for choice in choices if choice is not None):
        _exit_after(item.config, timeout_s)


# pytest cancels the deadline when a test fails.
pytest_runtest_teardown = pytest_runtest_setup


def pytest_runtest_logfinish():
    faulthandler.cancel_dump_traceback_later()


def pytest_unconfigure(config):
    _exit_after(config, 0)
