"""Allocates ports for test instances, so that no two test processes on the machine use the same one.

A port is reserved by locking its byte in a shared file. The kernel releases the lock however the process exits.
"""

import fcntl
import functools
import os
import socket
import tempfile

FIRST = int(os.environ.get("PICODATA_TEST_PORT", "21000"))
COUNT = 10000  # All below the kernel's ephemeral port range.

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
    """Returns a free port, which stays reserved until this process exits."""
    for port in _untried:
        try:
            fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        except (BlockingIOError, PermissionError):
            continue
        if _is_free(port):
            return port
    raise RuntimeError(f"no free port from {FIRST} to {FIRST + COUNT - 1}")
