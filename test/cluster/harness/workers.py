"""Background readers and writers that run while a test changes the cluster."""

import threading
import time

import tarantool

from harness.waiting import WAIT_S

RETRYABLE = {20201, 20300, 20301, 20302, 20303, 20304, 20305, 20306}


class Worker(threading.Thread):
    """Repeats an action until stopped. An exception stops it and is kept in `failure`."""

    def __init__(self, action):
        super().__init__(daemon=True)
        self.action, self.failure, self.rounds, self.done = action, None, 0, threading.Event()

    def run(self):
        while not self.done.is_set():
            try:
                self.action(self.rounds)
                self.rounds += 1
            except Exception as error:  # Kept for the test to raise.
                self.fail(error)
                return

    def fail(self, error):
        self.failure = error

    def finish(self):
        self.done.set()
        self.join()
        if self.failure:
            raise self.failure


def retrying(action):
    """Runs an action, retrying for up to WAIT_S on transient errors such as no master or a locked bucket."""
    deadline = time.monotonic() + WAIT_S
    while True:
        try:
            return action()
        except tarantool.error.DatabaseError as error:
            if error.args[0] not in RETRYABLE or time.monotonic() > deadline:
                raise
