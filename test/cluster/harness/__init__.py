"""Instances and clusters of real processes, for tests, tools and benchmarks.

All requests use the public API, over IPROTO with the official connector. This module exports what most tests need; the
submodules hold fault injection, reference databases, and helpers that several topics share.
"""

from harness.cluster import Cluster
from harness.instance import FORMAT, PASSWORD, ROOT, TARANTOOL, Instance, connect, environment, lua, plain_storage
from harness.waiting import wait_until

__all__ = [
    "FORMAT",
    "PASSWORD",
    "ROOT",
    "TARANTOOL",
    "Cluster",
    "Instance",
    "connect",
    "environment",
    "lua",
    "plain_storage",
    "wait_until",
]
