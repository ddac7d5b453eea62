"""Statements that run in the background, for the tests of locks and cancel."""

import concurrent.futures

from harness.waiting import WAIT_S, wait_until


def value(connection, text, *params):
    return connection.execute(text, params or None).fetchone()[0]


class Background:
    """Runs a statement on a thread, and waits until `observer` sees it running or, with `event`, waiting for a lock."""

    def __init__(self, connection, text, observer, event=None):
        self.pid = connection.info.backend_pid
        pool = concurrent.futures.ThreadPoolExecutor(1)
        self.future = pool.submit(connection.execute, text)
        pool.shutdown(wait=False)
        listed = "SELECT state, query, wait_event FROM pg_stat_activity WHERE pid = %s"

        def has_begun():
            assert not self.future.done(), self.future.exception() or "it did not wait"
            return observer.execute(listed, [self.pid]).fetchone() == ("active", text, event)

        wait_until(has_begun, f"the start of {text}")

    def result(self):
        return self.future.result(WAIT_S)

    def sqlstate(self):
        return self.future.exception(WAIT_S).sqlstate
