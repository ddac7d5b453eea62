"""Random changes of schema, privileges and rows from several clients while instances crash, stop or are partitioned.

`SCHEMA_ROUNDS=200` extends the long form; `SCHEMA_SEED` chooses other changes and faults.
"""

import collections
import contextlib
import dataclasses
import os
import random

import pytest
import tarantool

from harness import network, wait_until
from harness.soak import short_and_long
from harness.workers import Worker

ROUNDS = int(os.environ.get("SCHEMA_ROUNDS", "20"))
SEED = int(os.environ.get("SCHEMA_SEED", "1"))
UNKNOWN, INTERNAL, CORRUPTED = 20202, 20000, 20401
KINDS = ["", "USING vinyl", "DISTRIBUTED GLOBALLY"]


@dataclasses.dataclass(frozen=True)
class Objects:
    """The state of a client's objects: a table, a user, and a twin (a table, view and procedure created in one
    batch)."""

    type: str = "integer"
    has_twin: bool = False
    has_user: bool = False
    is_granted: bool = False
    rows: int = 0


class Client:
    """Changes its own objects until a result is UNKNOWN; two states are then possible."""

    def __init__(self, cluster, number):
        self.cluster, self.name, self.random = cluster, f"c{number}", random.Random(f"{SEED}/{number}")
        self.possible, self.outcomes = [Objects()], collections.Counter()
        self.table = f"CREATE TABLE {self.name} (id INT PRIMARY KEY, v INT) {KINDS[number]}"
        self.table += f"; CREATE INDEX by_v ON {self.name} (v)"
        cluster[0].sql(self.table)

    def choose(self, now):
        """Returns a random statement and the changes that it makes to `Objects`."""
        name, other_type = self.name, "text" if now.type == "integer" else "integer"
        twin = f"""CREATE TABLE {name}_t (id INT PRIMARY KEY); CREATE VIEW {name}_v AS SELECT * FROM {name}_t;
            CREATE PROCEDURE {name}_p() LANGUAGE sql AS 'SELECT 1'"""
        if now.has_twin:
            twin = f"DROP TABLE {name}_t CASCADE; DROP PROCEDURE {name}_p"
        user = f"DROP USER {name}" if now.has_user else f"CREATE USER {name} PASSWORD 'a good password'"
        right = f"REVOKE SELECT ON {name} FROM PUBLIC" if now.is_granted else f"GRANT SELECT ON {name} TO PUBLIC"
        converts = f"{twin}; ALTER TABLE {name} ALTER v TYPE {other_type}"
        choices = [
            (f"INSERT INTO {name} VALUES ({now.rows}, '{now.rows}')", {"rows": now.rows + 1}),
            (converts, {"type": other_type, "has_twin": not now.has_twin}),
            (user, {"has_user": not now.has_user}),
            (right, {"is_granted": not now.is_granted}),
            (f"DROP TABLE {name}; {self.table}", {"type": "integer", "is_granted": False, "rows": 0}),
        ]
        return self.random.choices(choices, weights=[6, 3, 1, 1, 1])[0]

    def change(self, _):
        [now] = self.possible
        text, changes = self.choose(now)
        try:
            connection = self.random.choice(self.cluster.instances).connect(timeout_s=60)
        except (tarantool.error.Error, OSError):
            return
        with contextlib.closing(connection):
            try:
                connection.call("picodata.sql", (text, [], {"timeout": 30}))
                self.possible, outcome = [dataclasses.replace(now, **changes)], "done"
            except tarantool.error.DatabaseError as error:
                assert error.args[0] not in (INTERNAL, CORRUPTED), (text, error)
                outcome = "refused"
                print(text, error)
                if isinstance(error, tarantool.error.NetworkError) or error.args[0] == UNKNOWN:
                    self.possible, outcome = [now, dataclasses.replace(now, **changes)], "unknown"
                    self.worker.done.set()
        self.outcomes[outcome] += 1

    def start(self):
        self.worker = Worker(self.change)
        self.worker.start()

    def seen_by(self, instance):
        name = self.name
        [[ty, *twins, user, granted, rows, right]] = instance.sql(f"""SELECT
            (SELECT type FROM _pico_column WHERE table_name = '{name}' AND name = 'v'),
            (SELECT count(*) FROM _pico_table WHERE name = '{name}_t'),
            (SELECT count(*) FROM _pico_view WHERE name = '{name}_v'),
            (SELECT count(*) FROM _pico_routine WHERE name = '{name}_p'),
            (SELECT count(*) FROM _pico_user WHERE name = '{name}'),
            (SELECT count(*) FROM information_schema.table_privileges
                WHERE table_name = '{name}' AND upper(grantee) = 'PUBLIC'),
            (SELECT count(*) FROM {name}), (SELECT count(*) FROM {name} WHERE v::int = id)""")
        assert len(set(twins)) == 1 and rows == right, (instance.name, name, twins, rows, right)
        return Objects(ty, bool(twins[0]), bool(user), bool(granted), rows)

    def check(self):
        def agreed():
            seen = {self.seen_by(instance) for instance in self.cluster}
            return len(seen) == 1 and seen.pop()

        found = wait_until(agreed, f"all instances to agree on {self.name}")
        assert found in self.possible, self.name
        self.possible = [found]


def cause_fault(cluster, net, rng, number):
    """Takes a random instance down until the others mark it offline, then brings it back. The kinds of
    fault take turns by `number`, so that even a short run has each."""
    host = rng.randrange(len(cluster))
    victim, witness = cluster[host], cluster[host - 1]
    others = set(range(len(cluster))) - {host}
    faults = [
        (victim.kill, victim.start),
        (victim.stop, victim.start),
        (victim.pause, victim.resume),
        (lambda: net.partition([host], others), net.heal),
    ]
    begin, end = faults[number % len(faults)]
    begin()
    wait_until(lambda: witness.state_of(victim) == "Offline", f"{victim.name} to be offline")
    end()


@pytest.mark.slow
@pytest.mark.skipif(network.unavailable_reason() is not None, reason=str(network.unavailable_reason()))
@short_and_long("rounds", 4, ROUNDS)
def test_each_change_is_applied_on_all_instances_or_on_none(factory, rounds):
    with contextlib.closing(network.Network(4)) as net:
        cluster, rng = factory.pairs(network=net), random.Random(SEED)
        clients = [Client(cluster, number) for number in range(len(KINDS))]
        for number in range(rounds):
            for client in clients:
                client.start()
            wait_until(lambda: sum(client.worker.rounds for client in clients) > 10, "changes")
            cause_fault(cluster, net, rng, number)
            for client in clients:
                client.worker.done.set()
            for client in clients:
                client.worker.finish()
            cluster.wait_ready().wait_in_sync()
            # This statement waits for any earlier change whose client has given up.
            wait_until(lambda: cluster[0].sql("TRUNCATE t") == 0, "one more change")
            for client in clients:
                client.check()
            cluster.wait_one_schema()
        print(sum((client.outcomes for client in clients), collections.Counter()))
        assert all(client.outcomes["done"] for client in clients)
