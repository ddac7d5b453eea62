"""Waits for a condition by polling it, so that no test sleeps for a fixed time."""

import time

import tarantool

# Generous, because a passing test does not wait that long, and a busy machine may stall for many seconds.
WAIT_S = 120
POLL_S = 0.02
# The timeout of a request that must expire in a late step. The earlier steps, such as a Raft commit or a roll-out, take
# milliseconds on an idle machine and over a second on a busy one. A passing test waits this long.
LATE_TIMEOUT_S = 10


class ClusterNotReady(Exception):
    """A wait for a state of the cluster has expired. The gate takes this for a stall, so no wait for data raises it."""


def wait_until(condition, what, timeout_s=WAIT_S, expired=AssertionError):
    """Polls `condition` and returns its first true result. Connector, OS and lookup errors count as 'not yet'."""
    deadline = time.monotonic() + timeout_s
    last = None
    while True:
        try:
            result = condition()
            if result:
                return result
            last = f"it answered {result!r}"
        except (tarantool.error.Error, OSError, KeyError, IndexError) as error:
            last = f"it raised {error!r}"
        if time.monotonic() > deadline:
            raise expired(f"waited {timeout_s} s for {what}; last {last}")
        time.sleep(POLL_S)
