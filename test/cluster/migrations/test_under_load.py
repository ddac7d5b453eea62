"""Migrations fail no READ COMMITTED statement of the application, and lose none of its writes."""

import contextlib
import itertools
import random

import pytest

from harness import wait_until
from harness.placement import Loop
from harness.soak import short_and_long
from migrations.sessions import connect
from pg.waits import value

MIGRATIONS = [
    "ALTER TABLE t ADD x INT; UPDATE t SET x = id; ALTER TABLE t ALTER x SET NOT NULL",
    "CREATE INDEX ON t (x); ALTER TABLE t ALTER x TYPE TEXT",
    "LOCK t; CREATE TABLE w AS TABLE t; DROP TABLE t; ALTER TABLE w ADD PRIMARY KEY (id); ALTER TABLE w RENAME TO t",
    "ALTER TABLE t DROP x",
]
WRITES = [
    "UPDATE t SET v = v + 2 WHERE id = {}",
    "UPDATE t SET v = v + 1 WHERE id IN ({}, 20)",
    "BEGIN; UPDATE t SET v = v + 1 WHERE id = {0}; UPDATE t SET v = v + 1 WHERE id = {0}; COMMIT",
]


@pytest.mark.no_errors
@short_and_long("rounds", 2, 100)
def test_writers_only_wait(cluster, sessions, rounds):
    migrator, done = sessions[0], []

    def writer(connection, text):
        return lambda _: done.append(connection.execute(text.format(random.randint(1, 19))).statusmessage)

    with contextlib.ExitStack() as stack:
        for instance, text in zip(cluster, itertools.cycle(WRITES)):
            stack.enter_context(Loop(writer(stack.enter_context(connect(instance)), text)))
        for migration, end in itertools.product(MIGRATIONS * rounds, ["ROLLBACK", "COMMIT"]):
            before = len(done)
            wait_until(lambda before=before: len(done) > before, "a write")
            migrator.execute(f"BEGIN; {migration}; {end}")
    assert value(migrator, "SELECT sum(v - id) FROM t") == 2 * len(done)
