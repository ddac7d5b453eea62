"""Gives a test a network namespace with only a loopback interface, where it sees no other test's `Network`.

A namespace belongs to a thread, and is inherited by the threads and processes that it starts. So servers and their
clients must all start inside it.
"""

import contextlib
import ctypes
import os
import subprocess

from harness import network

CLONE_NEWNET = 0x40000000
OWN_NAMESPACE = "/proc/thread-self/ns/net"

_libc = ctypes.CDLL(None, use_errno=True)
_machine_namespace = os.readlink(OWN_NAMESPACE)


def _check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextlib.contextmanager
def isolated_network():
    """Moves the calling thread to a new namespace. Where it can make none, no test makes a `Network` either."""
    if network.unavailable_reason():
        yield
        return
    with open(OWN_NAMESPACE) as previous:
        _check(_libc.unshare(CLONE_NEWNET))
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            _check(_libc.setns(previous.fileno(), CLONE_NEWNET))


def sees_other_networks():
    """Whether another test's `Network` would change the addresses that the calling thread sees."""
    return os.readlink(OWN_NAMESPACE) == _machine_namespace and network.unavailable_reason() is None
