"""Runs modules of Django's own tests with its stock PostgreSQL backend, and counts their results.

python -m tools.django_suite FOLDER [LABEL ...]     FOLDER is the unpacked sdist of the installed version of Django

The database `default` is a cluster of two replicasets of two. `other`, which a few tests need, is a single instance.
"""

import argparse
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile

from harness import pg, postgres
from harness.factory import ClusterFactory

MODULES = (
    "basic", "queries", "aggregation", "expressions", "lookup", "transactions", "many_to_many", "bulk_create",
    "update", "delete", "select_for_update",
)  # fmt: skip


def start_picodata(stack):
    """Returns libpq's parameters for each of Django's databases."""
    factory = ClusterFactory(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-django-"))))
    stack.callback(factory.close)
    clusters = {"default": factory.cluster(4, replication_factor=2), "other": factory.cluster(1, cluster="other")}
    return {alias: pg.parameters(pg.start(it, tls=False).wait_balanced()[0]) for alias, it in clusters.items()}


def start_postgres(stack):
    server = postgres.Server()
    stack.callback(server.stop)
    login = {"host": str(server.start().folder), "port": server.port, "user": postgres.USER, "password": ""}
    return {alias: login | {"dbname": alias} for alias in ("default", "other")}


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("labels", nargs="*", default=MODULES, help=f"of tests; by default {', '.join(MODULES)}")
    parser.add_argument("--postgres", action="store_true", help="run them on PostgreSQL instead")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        databases = (start_postgres if options.postgres else start_picodata)(stack)
        env = os.environ | {"SUITE_DATABASES": json.dumps(databases), "PYTHONPATH": pathlib.Path(__file__).parents[2]}
        # With --keepdb Django uses the existing database, and does not send CREATE DATABASE.
        flags = ["--settings=tools.django_suite.settings", "--keepdb", "--noinput", "--parallel=1"]
        command = [sys.executable, "runtests.py", *flags, *options.labels]
        return subprocess.run(command, cwd=options.folder / "tests", env=env, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
