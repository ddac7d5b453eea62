"""Faults under load: clients write through any instance while instances crash, stop, are partitioned, lose their
folders and restart from old copies. Afterwards the clients' observations are checked.

Three kinds of data, each with its own guarantee:
- registers: every history of one key must be linearizable;
- a set: at the end it has every acknowledged key and no key that was never sent; every count lies between
  those two bounds;
- accounts: transfers inside one bucket keep the sum constant in every read.

While an instance stops on SIGTERM, clients of the other instances must see no error.

With `--heavy` there are also sets on vinyl, of rows of up to 900 kB and in a global table of 200 MiB, while indexes and
columns of these tables are added and dropped. At the end global rows must be equal everywhere, and DDL must work.

With `--tiers` there are two tiers, and weights, rules and the tables' tier change continuously.

A run is void when too few operations were acknowledged: faults that stop everything prove nothing.
`python -m tools.chaos --minutes 10 --seed 4` runs by itself and prints its figures, and
`--faults 'kills=100 partitions=50 pauses=50'` injects exactly these faults. A short run is part of the tests.
"""

import argparse
import collections
import contextlib
import dataclasses
import itertools
import random
import sys
import threading
import time

import tarantool

from harness import network, wait_until
from tools.faults import SETTLE_S, Faults, kept_on_failure, parse_faults, random_faults, running_cluster
from tools.linearizability import READ, WRITE, Operation, is_linearizable

# Error codes after which the outcome of a request is unknown.
UNKNOWN = {20202}
# A run with fewer acknowledged operations per second proves nothing.
OPERATIONS_PER_S_MIN = 50
REGISTERS = 12
# After this many operations a register is replaced by a new one, so that its history is quick to check.
REGISTER_OPERATIONS_MAX = 300
ACCOUNTS = 8
BALANCE = 100
CALL_TIMEOUT_S = 20
COUNT_PAUSE_S = 0.05
# A replica that was offline replays each schema change, and scans the whole vinyl table for it.
SCHEMA_PAUSE_S = 0.2
# A global row must fit in one Raft entry, which holds 1 MiB minus 4 KiB.
LARGE_BYTES_MAX = 900_000
GLOBAL_ROWS = 234  # 200 MiB of rows of that size.

TRANSFER = """
function transfer(from, to, amount)
    local t = box.space.accounts
    local bucket = require('picodata').bucket_id('accounts', from)
    box.begin()
    assert(t:update({bucket, unpack(from)}, {{'-', 4, amount}}))
    assert(t:update({bucket, unpack(to)}, {{'+', 4, amount}}))
    box.commit()
    return true
end
"""


@dataclasses.dataclass
class Report:
    """The outcome of a run."""

    acknowledged: int = 0
    unknown: int = 0
    refused: int = 0
    changes_of_tier: int = 0
    changes_of_weight: int = 0
    faults: collections.Counter = dataclasses.field(default_factory=collections.Counter)
    lost: list = dataclasses.field(default_factory=list)
    invented: list = dataclasses.field(default_factory=list)
    broken_registers: list = dataclasses.field(default_factory=list)
    registers: int = 0
    wrong_sums: list = dataclasses.field(default_factory=list)
    counts: int = 0
    wrong_counts: list = dataclasses.field(default_factory=list)
    errors_from_stops: list = dataclasses.field(default_factory=list)

    def violations(self):
        wrong = self.broken_registers + self.wrong_sums + self.wrong_counts
        return self.lost + self.invented + wrong + self.errors_from_stops

    def __str__(self):
        lines = [
            f"acknowledged {self.acknowledged}, unknown {self.unknown}, refused {self.refused}",
            "faults: " + ", ".join(f"{name} {count}" for name, count in sorted(self.faults.items())),
            f"changes of tiers and rules {self.changes_of_tier}, of weights {self.changes_of_weight}",
            f"registers judged {self.registers}, not linearizable {len(self.broken_registers)}",
            f"acknowledged and lost {len(self.lost)}, never sent and there {len(self.invented)}",
            f"wrong sums {len(self.wrong_sums)}",
            f"counts judged {self.counts}, wrong {len(self.wrong_counts)}",
            f"errors from orderly stops {len(self.errors_from_stops)}",
            *map(str, (self.wrong_counts + self.errors_from_stops)[:10]),
        ]
        return "\n".join(lines)


class Client(threading.Thread):
    """A client thread. It connects to a random instance, and to a new one after each connection error."""

    # Whether its requests fail only because of faults.
    EXPECTS_SUCCESS = False

    def __init__(self, chaos, number):
        super().__init__(daemon=True)
        self.chaos, self.number = chaos, number
        self.rng = random.Random(f"{chaos.seed}/{number}")
        self.instance = self.connection = None

    def run(self):
        while not self.chaos.is_over.is_set():
            self.work()

    def call(self, function, *args):
        """Calls a function and returns its result; raises OutcomeUnknown or Refused."""
        try:
            if self.connection is None:
                self.instance = self.rng.choice(self.chaos.cluster.instances)
                self.connection = self.instance.connect(timeout_s=CALL_TIMEOUT_S)
        except (tarantool.error.Error, OSError) as error:
            time.sleep(0.01)
            raise Refused from error
        stopping = self.chaos.stopping
        try:
            return self.request(function, args)
        except (OutcomeUnknown, Refused) as failure:
            stopping = stopping or self.chaos.stopping
            if self.EXPECTS_SUCCESS and stopping not in (None, self.instance):
                self.chaos.report.errors_from_stops.append((stopping.name, function, str(failure.__cause__)))
            raise

    def request(self, function, args):
        try:
            result = self.connection.call(f"picodata.{function}", args)
            return result[0] if len(result) else None
        except tarantool.error.DatabaseError as error:
            if isinstance(error, tarantool.error.NetworkError):
                self.disconnect()
                raise OutcomeUnknown from error
            code = error.args[0] if error.args else None
            # An error raised by Tarantool itself also leaves the outcome unknown.
            raise (
                OutcomeUnknown if code in UNKNOWN or not isinstance(code, int) or code < 20000 else Refused
            ) from error
        except (tarantool.error.Error, OSError) as error:
            self.disconnect()
            raise OutcomeUnknown from error

    def disconnect(self):
        connection, self.connection = self.connection, None
        try:
            if connection is not None:
                connection.close()
        except Exception:
            pass

    def count(self, outcome):
        with self.chaos.lock:
            setattr(self.chaos.report, outcome, getattr(self.chaos.report, outcome) + 1)


class OutcomeUnknown(Exception):
    pass


class Refused(Exception):
    pass


class RegisterClient(Client):
    """Reads and writes registers; each value is written only once."""

    EXPECTS_SUCCESS = True

    def work(self):
        slot = self.rng.randrange(REGISTERS)
        key, value = self.chaos.register(slot), next(self.chaos.values)
        is_read = self.rng.random() < 0.5
        begin = time.monotonic()
        try:
            if is_read:
                rows = self.call("crud.get", "registers", key)["rows"]
                operation = Operation(READ, rows[0][1] if rows else None, begin, time.monotonic())
            else:
                self.call("crud.replace", "registers", [key, value])
                operation = Operation(WRITE, value, begin, time.monotonic())
        except OutcomeUnknown:
            self.count("unknown")
            if is_read:
                return
            operation = Operation(WRITE, value, begin)
        except Refused:
            self.count("refused")
            return
        else:
            self.count("acknowledged")
        self.chaos.record(slot, key, operation)


class SetClient(Client):
    """Inserts its own keys and records which were acknowledged."""

    TABLE = "numbers"
    EXPECTS_SUCCESS = True

    def __init__(self, chaos, number):
        super().__init__(chaos, number)
        self.keys = itertools.count(number, 1000)
        self.sent, self.acknowledged = set(), set()

    def row(self, key):
        return {"id": key, "v": self.number}

    def work(self):
        key = next(self.keys)
        self.sent.add(key)
        try:
            self.call("crud.insert_object", self.TABLE, self.row(key))
        except OutcomeUnknown:
            self.count("unknown")
        except Refused:
            self.count("refused")
            self.sent.discard(key)
        else:
            self.acknowledged.add(key)
            self.count("acknowledged")


class CountClient(Client):
    """Counts the set, which must have at least the keys acknowledged before the count and at most those sent by its
    end."""

    EXPECTS_SUCCESS = True

    def work(self):
        self.chaos.is_over.wait(COUNT_PAUSE_S)
        writers = [client for client in self.chaos.clients if type(client) is SetClient]
        least = sum(len(writer.acknowledged) for writer in writers)
        try:
            if self.rng.random() < 0.5:
                ((count,),) = self.call("sql", f"SELECT count(*) FROM {SetClient.TABLE}")["rows"]
            else:
                count = self.call("crud.len", SetClient.TABLE)
        except (OutcomeUnknown, Refused):
            return
        most = sum(len(writer.sent) for writer in writers)
        self.count("counts")
        if not least <= count <= most:
            self.chaos.report.wrong_counts.append((self.instance.name, count, least, most))


class DiskClient(SetClient):
    """A set in a vinyl table."""

    TABLE = "on_disk"


class GlobalClient(SetClient):
    """A set in a global table that is already large."""

    TABLE = "everywhere"


class LargeClient(SetClient):
    """A set of large rows. Old ones are deleted, so that memory suffices."""

    TABLE = "large"
    ROWS_MAX = 100

    def row(self, key):
        return {"id": key, "v": self.number, "body": "x" * self.rng.randrange(LARGE_BYTES_MAX)}

    def work(self):
        super().work()
        if len(self.acknowledged) > self.ROWS_MAX:
            oldest = min(self.acknowledged)
            # From now on the key may be either present or absent.
            self.acknowledged.discard(oldest)
            with contextlib.suppress(OutcomeUnknown, Refused):
                self.call("crud.delete", self.TABLE, oldest)


class SchemaClient(Client):
    """Adds and drops indexes and columns of the tables under load. The results of these changes are not checked."""

    CHANGES = (
        "CREATE INDEX IF NOT EXISTS {0}_v ON {0} (v)",
        "ALTER TABLE {0} ADD COLUMN IF NOT EXISTS more INT DEFAULT 1",
        "DROP INDEX IF EXISTS {0}_v",
        "ALTER TABLE {0} DROP COLUMN IF EXISTS more",
    )

    def work(self):
        table = self.rng.choice([GlobalClient.TABLE, DiskClient.TABLE, LargeClient.TABLE])
        for change in self.CHANGES:
            self.chaos.is_over.wait(SCHEMA_PAUSE_S)
            try:
                self.call("sql", change.format(table))
            except OutcomeUnknown:
                self.count("unknown")
            except Refused:
                self.count("refused")
            else:
                self.count("acknowledged")


class BankClient(Client):
    """Transfers money between accounts of one bucket, and reads them all in one snapshot."""

    EXPECTS_SUCCESS = True

    def work(self):
        branch = self.rng.randrange(4)
        accounts = self.rng.sample(range(ACCOUNTS), 2)
        try:
            if self.rng.random() < 0.3:
                rows = self.call("crud.select", "accounts", [["==", "branch", branch]])["rows"]
                if sum(row[2] for row in rows) != ACCOUNTS * BALANCE:
                    self.chaos.report.wrong_sums.append((branch, [row[2] for row in rows]))
            else:
                keys = [[branch, account] for account in accounts]
                self.call("call", "accounts", keys[0], "write", "transfer", [*keys, self.rng.randint(1, 9)])
        except OutcomeUnknown:
            self.count("unknown")
        except Refused:
            self.count("refused")
        else:
            self.count("acknowledged")


class Mover(Client):
    """Keeps relocations and moves running. Many requests are refused because an earlier one is still in progress."""

    CHANGES = (
        "registers, numbers, accounts SET TIER {tier}",
        "registers, numbers, accounts SET TIER {tier}",
        "registers, numbers ADD RULE high WHERE id > {key} IN TIER {tier}",
        "registers, numbers DROP RULE high",
        "numbers CANCEL MOVE",
    )

    def work(self):
        tier = self.rng.choice(["default", "eu"])
        change = self.rng.choice(self.CHANGES).format(tier=tier, key=self.rng.choice([5, 100, 500_000]))
        weight = (f"{tier}_{self.rng.randint(1, 2)}", self.rng.randint(0, 3))
        for function, args in [("sql", [f"ALTER TABLE {change}"]), ("set_weight", weight)]:
            self.chaos.is_over.wait(self.rng.uniform(0, 1))
            with contextlib.suppress(OutcomeUnknown, Refused):
                self.call(function, *args)
                self.count("changes_of_tier" if function == "sql" else "changes_of_weight")


class Chaos(Faults):
    """A cluster under load and faults."""

    def __init__(self, cluster, net=None, seed=1, is_heavy=False):
        super().__init__(cluster, net, seed)
        self.is_heavy = is_heavy
        self.report = Report(faults=self.injected)
        self.lock = threading.Lock()
        self.is_over = threading.Event()
        self.values = itertools.count(1)
        self.histories = collections.defaultdict(list)
        self.generation = [0] * REGISTERS
        self.clients = []
        self.has_tiers = any("tier" in instance.config for instance in cluster)

    def prepare(self):
        gateway = self.cluster[0]
        gateway.sql("CREATE TABLE registers (id INT PRIMARY KEY, v INT)")
        gateway.sql("CREATE TABLE numbers (id INT PRIMARY KEY, v INT)")
        gateway.sql(
            "CREATE TABLE accounts (branch INT, id INT, amount INT, PRIMARY KEY (branch, id)) DISTRIBUTED BY (branch)"
        )
        if self.is_heavy:
            gateway.sql("CREATE TABLE on_disk (id INT PRIMARY KEY, v INT) USING vinyl")
            gateway.sql("CREATE TABLE large (id INT PRIMARY KEY, v INT, body TEXT)")
            gateway.sql("CREATE TABLE everywhere (id INT PRIMARY KEY, v INT, body TEXT) DISTRIBUTED GLOBALLY")
            for n in range(GLOBAL_ROWS):
                gateway.call("crud.insert", "everywhere", [-1 - n, n, "x" * LARGE_BYTES_MAX])
        rows = [[branch, account, BALANCE] for branch in range(4) for account in range(ACCOUNTS)]
        gateway.call("crud.insert_many", "accounts", rows)
        for instance in self.cluster:
            instance.eval(TRANSFER)
        self.cluster.wait_in_sync(SETTLE_S)

    def register(self, slot):
        with self.lock:
            return slot + REGISTERS * self.generation[slot]

    def record(self, slot, key, operation):
        with self.lock:
            history = self.histories[key]
            history.append(operation)
            if len(history) == REGISTER_OPERATIONS_MAX:
                self.generation[slot] += 1

    def run(self, faults, is_enough, clients=6):
        """Runs the clients during `inject_faults`, and checks their results even if the cluster does not recover."""
        kinds = list(
            itertools.islice(itertools.cycle([RegisterClient, RegisterClient, SetClient, BankClient]), clients)
        )
        kinds.append(CountClient)
        if self.is_heavy:
            kinds += [DiskClient, LargeClient, GlobalClient, SchemaClient]
        if self.has_tiers:
            kinds.append(Mover)
        threads = self.clients = [kind(self, n) for n, kind in enumerate(kinds)]
        for thread in threads:
            thread.start()
        try:
            self.inject_faults(faults, is_enough)
        finally:
            self.is_over.set()
            for thread in threads:
                thread.join(2 * CALL_TIMEOUT_S)
            self.check_results(threads)
        self.cluster.wait_ready(SETTLE_S)
        self.cluster.wait_in_sync(SETTLE_S)
        return self.report

    def inject_faults(self, kinds, is_enough):
        """Injects the kinds of faults one after another; None means a random kind. On a slow machine it repeats the
        last kind until `is_enough(report)`."""
        kind = None
        for kind in kinds:
            self.pause_and_inject(kind)
        for _ in random_faults(SETTLE_S):
            if is_enough(self.report):
                break
            self.pause_and_inject(kind)

    def pause_and_inject(self, kind):
        time.sleep(self.rng.uniform(0.5, 2.0))
        self.inject_fault(kind)

    def settle(self):
        super().settle()
        for instance in self.cluster:
            wait_until(lambda i=instance: i.eval(TRANSFER) is not None, "the function to be there", SETTLE_S)

    def check_results(self, threads):
        for key, history in self.histories.items():
            self.report.registers += 1
            if not is_linearizable(history):
                self.report.broken_registers.append((key, history))
        gateway = self.cluster[0]
        by_table = collections.defaultdict(list)
        for thread in threads:
            if isinstance(thread, SetClient):
                by_table[thread.TABLE].append(thread)
        for table, sets in by_table.items():
            counts = collections.Counter(row[0] for row in gateway.sql(f"SELECT id FROM {table} WHERE id >= 0"))
            found = set(counts)
            self.report.invented += [(table, key, "twice") for key, count in counts.items() if count > 1]
            acknowledged = set().union(*(thread.acknowledged for thread in sets))
            sent = set().union(*(thread.sent for thread in sets))
            self.report.lost += [(table, key) for key in sorted(acknowledged - found)]
            self.report.invented += [(table, key) for key in sorted(found - sent)]
        for branch in range(4):
            rows = gateway.call("crud.select", "accounts", [["==", "branch", branch]])["rows"]
            if sum(row[2] for row in rows) != ACCOUNTS * BALANCE:
                self.report.wrong_sums.append((branch, [row[2] for row in rows]))
        if self.is_heavy:
            self.check_global_rows()
        if self.has_tiers:
            self.check_no_stale_rows()

    def check_no_stale_rows(self):
        """Checks that all moves finish and that no stale copy of a row remains."""
        gateway = self.cluster[0]
        for replicaset in gateway.status()["replicasets"]:
            gateway.call("set_weight", replicaset["name"], 1)
        wait_until(lambda: all(item["name"].startswith("load") for item in gateway.status()["work"]), "rest", SETTLE_S)
        for table in ("registers", "numbers", "accounts"):
            ((rows,),) = gateway.sql(f"SELECT count(*) FROM {table}")
            count = f"return box.space.{table}:len()"
            wait_until(
                lambda n=rows, c=count: sum(i.eval(c)[0] for i in self.cluster) == 2 * n, f"two copies of {table}"
            )

    def check_global_rows(self):
        """Checks that no instance is stuck: DDL works, and every instance reaches the same global rows."""
        self.cluster[0].sql("CREATE TABLE made_at_the_end (id INT PRIMARY KEY)")
        rows = self.cluster[0].sql("SELECT count(*), sum(id) FROM everywhere")
        for instance in self.cluster:
            what = f"{instance.name} to have the rows that others have"
            wait_until(lambda i=instance: i.sql("SELECT count(*), sum(id) FROM everywhere") == rows, what, SETTLE_S)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument(
        "--faults", type=parse_faults, help="fault counts instead of --minutes, such as 'kills=100 pauses=50'"
    )
    parser.add_argument("--heavy", action="store_true", help="vinyl, large rows, large global tables and DDL too")
    parser.add_argument("--tiers", action="store_true", help="rows move within and between two tiers")
    options = parser.parse_args()
    began = time.monotonic()
    reason = network.unavailable_reason()
    if reason and "partitions" in (options.faults or []):
        parser.error(f"no partitions: {reason}")
    print(f"seed {options.seed}" + (f"; no partitions: {reason}" if reason else ""))
    with kept_on_failure("picodata-chaos-") as folder:
        random.Random(options.seed).shuffle(options.faults or [])
        faults = options.faults or random_faults(options.minutes * 60)
        report = run(folder, faults, options.seed, not reason, options.heavy, options.tiers)
        print(report)
        if report.violations():
            sys.exit(1)
    if report.acknowledged < OPERATIONS_PER_S_MIN * (time.monotonic() - began):
        print(f"void: fewer than {OPERATIONS_PER_S_MIN} operations a second were acknowledged")
        sys.exit(2)


def run(folder, faults, seed, with_network, is_heavy=False, has_tiers=False, is_enough=lambda report: True):
    """Runs a complete chaos test in a folder and returns its report."""
    # Tarantool keeps a 16 MiB slab for each size class that large rows have ever used.
    memory = {"memtx_memory": 3 << 30} if is_heavy else {}
    with running_cluster(folder, with_network, has_tiers, **memory) as (cluster, net):
        chaos = Chaos(cluster, net, seed, is_heavy)
        chaos.prepare()
        try:
            return chaos.run(faults, is_enough)
        except Exception:
            # A timeout must not hide a violation.
            assert not chaos.report.violations(), str(chaos.report)
            raise


if __name__ == "__main__":
    main()
