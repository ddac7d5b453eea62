"""Fixtures: clusters that are destroyed after their test, and whose logs are added to the report of a failure."""

import functools
import os
import random
import shutil

import pytest

from harness import isolation, postgres
from harness.cluster import LONG_TIMERS
from harness.disk import SmallDisk
from harness.factory import ClusterFactory
from harness.instance import Instance

LOG_TAIL_CHARS = 6000


_open_factories = []


def _factory(folder, settings):
    factory = ClusterFactory(folder, settings)
    _open_factories.append(factory)
    yield factory
    factory.close()
    _open_factories.remove(factory)
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(autouse=True)
def _seeded(request):
    """With PICODATA_TEST_SEED, a test draws the same numbers whichever tests ran before it."""
    if seed := os.environ.get("PICODATA_TEST_SEED"):
        random.seed(f"{seed} {request.node.nodeid}")


@pytest.fixture
def factory(request, tmp_path):
    """Its clusters keep the default timers, unless the test has the marker `long_timers`."""
    yield from _factory(tmp_path, LONG_TIMERS if request.node.get_closest_marker("long_timers") else None)


@pytest.fixture(scope="module")
def shared_factory(request, tmp_path_factory):
    """Its clusters get long timers, unless the file has the marker `default_timers`."""
    settings = None if request.node.get_closest_marker("default_timers") else LONG_TIMERS
    yield from _factory(tmp_path_factory.mktemp("shared"), settings)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Four instances in two replicasets, shared by the tests of a file, which must not break it."""
    cluster = shared_factory.cluster(4, replication_factor=2).start()
    cluster.wait_balanced()
    return cluster


@pytest.fixture(scope="module")
def isolated_network():
    """For files that use a browser. Request it for the whole file, so that it precedes the clusters."""
    with isolation.isolated_network():
        yield


@pytest.fixture
def disk(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("only root can make a small file system to fill")
    with SmallDisk(tmp_path / "disk") as disk:
        yield disk


@pytest.fixture
def on_datafusion(monkeypatch):
    """Makes `Instance.sql` use DataFusion, for tests of it whose tables are small enough for the light executor."""
    monkeypatch.setattr(Instance, "sql", functools.partialmethod(Instance.sql, executor="datafusion"))


@pytest.fixture(scope="module")
def server():
    """A PostgreSQL server to compare results with."""
    server = postgres.Server()
    try:
        yield server.start()
    finally:
        server.stop()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed:
        for instance in [instance for factory in _open_factories for instance in factory.all()]:
            code = instance.process and instance.process.poll()
            state = "running" if instance.is_running() else f"ended with {code}"
            title = f"{instance.name} at {instance.address}, {state}"
            report.sections.append((title, instance.log()[-LOG_TAIL_CHARS:]))
    return report
