"""Ports for test instances, which no two test processes on the machine hand out at the same time.

A port is taken by a lock on its byte of one file, which the kernel lets go of when the process ends, however it ends.
"""

import fcntl
import functools
import os
import socket
import tempfile

FIRST = int(os.environ.get("PICODATA_TEST_PORT", "21000"))
COUNT = 10000  # All below the ports that the kernel gives to outgoing connections.

_untried = iter(range(FIRST, FIRST + COUNT))


@functools.cache
def _lock_file():
    return os.open(os.path.join(tempfile.gettempdir(), "picodata-test-ports.lock"), os.O_WRONLY | os.O_CREAT, 0o666)


def _is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def take():
    """A port that no process listens on and that stays ours until the process ends."""
    for port in _untried:
        try:
            fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        except (BlockingIOError, PermissionError):
            continue
        if _is_free(port):
            return port
    raise RuntimeError(f"no free port from {FIRST} to {FIRST + COUNT - 1}")
