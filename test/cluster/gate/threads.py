"""Records the exceptions of threads, which a test may never ask for, above all when it stalls."""

import concurrent.futures
import queue
import threading
from typing import NamedTuple

from harness.placement import Loop
from harness.workers import Worker


class ThreadError(NamedTuple):
    error: BaseException
    thread: threading.Thread
    # Whether the test can ask for it, and so may expect it.
    is_kept: bool


_errors = queue.SimpleQueue()
_abandoned = set()


def record_errors(patch):
    """Wraps the functions that receive the exception of a thread."""

    def wrap(owner, name, error_in, is_kept):
        original = getattr(owner, name)

        def recording(*arguments):
            if (thread := threading.current_thread()) not in _abandoned:
                _errors.put(ThreadError(error_in(*arguments), thread, is_kept))
            return original(*arguments)

        patch.setattr(owner, name, recording)

    wrap(threading, "excepthook", lambda raised: raised.exc_value, is_kept=False)
    for owner, name in [(concurrent.futures.Future, "set_exception"), (Worker, "fail"), (Loop, "fail")]:
        wrap(owner, name, lambda _, error: error, is_kept=True)


def take_errors():
    """Returns the errors since the last call."""
    return [_errors.get() for _ in range(_errors.qsize())]


def abandon(threads):
    """Stops the workers that a failed test has left behind, and keeps their errors from failing later tests."""
    _abandoned.update(threads)
    for thread in threads:
        if isinstance(thread, Worker):
            thread.done.set()
