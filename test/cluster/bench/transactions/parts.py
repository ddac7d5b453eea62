"""The parts of the benchmark. Each takes the servers and the settings, and returns a section in Markdown."""

import functools
import itertools
import random
import select
import statistics
import time

from bench.operations import Pinger, table
from bench.transactions import sessions
from bench.transactions import tpcb as tpcb_workload
from bench.transactions.servers import CLIENTS, alternate
from bench.transactions.sessions import Call, execute
from harness import tpcc as tpcc_workload
from harness.errors import CODES
from harness.programs import keys_on

BULK_ROWS = 1_000_000
PARENTS = 10_000
VALUE = "x" * 100
HEADINGS = {"cpu_us": "CPU us", "latency_us": "median us"}
KEYED_TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v TEXT)"
UPDATE = "UPDATE t SET v = $2 WHERE id = $1"


def errors_of(loads):
    """Returns a paragraph for each kind of error that the loads met."""
    return "".join(
        f"\n\n{load.name}: {count} errors {code}: {load.messages[code].splitlines()[0]}"
        for load in loads
        for code, count in load.errors.items()
    )


def comparison(title, figure, baseline, subjects):
    """`subjects` are loads, each with the largest ratio to the baseline that is required."""

    def row(load, target):
        ratio = load.median(figure) / baseline.median(figure)
        rate, errors = load.median("rate"), load.errors.total()
        return load.name, f"{load.median(figure):.0f}", f"{ratio:.2f}", target, f"{rate:.0f}", errors

    rows = [row(baseline, ""), *itertools.starmap(row, subjects)]
    header = ["", HEADINGS[figure], "ratio", "target", "per second", "errors"]
    return f"### {title}\n\n{table(header, rows)}{errors_of([baseline, *(load for load, _ in subjects)])}"


def workload_on(servers, name, database, workload):
    database.load(workload.setup())
    return servers.load(name, database, functools.partial(workload.transaction, random.Random(1)))


def tpcb(servers, settings):
    workload = tpcb_workload.Workload(branches=CLIENTS, accounts=50_000 if settings.quick else 1_000_000)
    databases = {"PostgreSQL": servers.postgres(), "1 replicaset": servers.picodata(1)}
    databases["2 replicasets"] = servers.picodata(2)
    theirs, one, two = loads = [workload_on(servers, *each, workload) for each in databases.items()]
    alternate(loads, settings.seconds, settings.turns)
    for database in databases.values():
        tpcb_workload.check(database)
    title = f"TPC-B: {workload.branches} branches, {workload.accounts:,} accounts, {CLIENTS} clients"
    return comparison(title, "cpu_us", theirs, [(one, 0.5), (two, 0.7)])


def hot_row(servers, settings):
    workload = tpcb_workload.Workload(branches=1, accounts=10_000)
    shapes = {"1 replicaset of 2": 1, "2 replicasets of 2": 2}
    loads = [workload_on(servers, name, servers.picodata(count, 2), workload) for name, count in shapes.items()]
    alternate(loads, settings.seconds, settings.turns)
    for load in loads:
        tpcb_workload.check(load.database)
    rows = [(load.name, f"{load.median('rate'):.0f}", load.errors.total()) for load in loads]
    report = table(["", "per second", "errors (target 0)"], rows)
    return f"### TPC-B on a single branch row, {CLIENTS} clients\n\n{report}{errors_of(loads)}"


def check_under_load(servers, load, seconds):
    """Checks TPC-C's conditions beside a load, outside of the measured turns. Returns the number of snapshots."""
    violations, snapshots = [], []

    def check():
        yield from tpcc_workload.check(violations)
        snapshots.append(True)

    load.run(seconds, [(*servers.sessions(load.database, 1), check)])
    if violations or not snapshots:
        raise RuntimeError(f"{load.name}: {violations[:10] or f'no check succeeded: {load.messages}'}")
    return len(snapshots)


def tpcc(servers, settings):
    workload = tpcc_workload.Workload() if settings.quick else tpcc_workload.Workload(16, 300, 10_000)
    databases = {"PostgreSQL": servers.postgres(), "2 replicasets": servers.picodata(2)}
    theirs, ours = loads = [workload_on(servers, *each, workload) for each in databases.items()]
    snapshots = 0
    for _ in range(settings.turns):
        snapshots += [check_under_load(servers, load, settings.seconds / 2) for load in loads][-1]
        for load in loads:
            load.measure(settings.seconds * 2)
    title = f"TPC-C with foreign keys: {workload.warehouses} warehouses, {workload.items:,} items, {CLIENTS} clients"
    checked = f"Consistency conditions 1 to 4 held in {snapshots} snapshots under load."
    return f"{comparison(title, 'cpu_us', theirs, [(ours, 1.0)])}\n\n{checked}"


def key_on_each(database):
    """Creates the table t with a row on each replicaset, and returns their keys."""
    database.sql(KEYED_TABLE)
    keys = [keys_on(database.masters[0], name, 1)[0] for name in database.replicasets]
    database.load(f"INSERT INTO t VALUES ({key}, '')" for key in keys)
    return keys


def commit(servers, settings):
    database, numbers = servers.picodata(2, 2), itertools.count()
    keys = key_on_each(database)

    def put():
        yield Call("crud.replace", ("t", (keys[0], f"{next(numbers):100}")))

    def transaction(count):
        yield ("BEGIN",)
        for key in keys[:count]:
            yield UPDATE, key, f"{next(numbers):100}"
        yield ("COMMIT",)

    programs = {"put": put, "COMMIT on 1 replicaset": lambda: transaction(1), "COMMIT on 2": lambda: transaction(2)}
    baseline, one, two = loads = [servers.load(name, database, make, clients=1) for name, make in programs.items()]
    alternate(loads, settings.seconds / 2, settings.turns)
    title = "Latency of COMMIT: one client at the master of the first row, replicasets of 2"
    return comparison(title, "latency_us", baseline, [(one, 1.2), (two, 2.3)])


def constraints(servers, settings):
    database, numbers = servers.picodata(2), itertools.count()
    columns, reference = "parent INT, id BIGINT, v TEXT", "FOREIGN KEY (parent) REFERENCES parents (id)"
    database.load(
        [
            "CREATE TABLE parents (id INT PRIMARY KEY)",
            f"INSERT INTO parents SELECT n FROM generate_series(0, {PARENTS - 1}) AS series(n)",
            f"CREATE TABLE plain ({columns}, PRIMARY KEY (parent, id)) DISTRIBUTED BY (parent)",
            f"CREATE TABLE colocated ({columns}, PRIMARY KEY (parent, id), {reference}) DISTRIBUTED BY (parent)",
            f"CREATE TABLE remote ({columns}, PRIMARY KEY (id), {reference})",
            f"CREATE TABLE with_unique ({columns}, PRIMARY KEY (id), UNIQUE (v))",
        ]
    )

    def write(function, name):
        number = next(numbers)
        yield Call(function, (name, (number * 7919 % PARENTS, number, f"{number:100}")))

    def load(title, function, name):
        return servers.load(title, database, functools.partial(write, function, name))

    baseline = load("put", "crud.replace", "plain")
    subjects = [
        (load("a foreign key in its bucket", "crud.insert", "colocated"), 1.2),
        (load("a remote foreign key", "crud.insert", "remote"), 5),
        (load("a unique index without the sharding key", "crud.insert", "with_unique"), 5),
    ]
    alternate([baseline, *(load for load, _ in subjects)], settings.seconds / 2, settings.turns)
    return comparison(f"Inserts with constraints: 2 replicasets, {CLIENTS} clients", "cpu_us", baseline, subjects)


def bulk(servers, settings):
    databases = {"this build": servers.picodata(2)}
    if settings.old_build:
        databases["the old build"] = servers.picodata(2, build=settings.old_build)
    rates, stalls = {name: [] for name in databases}, {name: [] for name in databases}
    text = f"INSERT INTO t SELECT n, 'row ' || CAST(n AS TEXT) FROM generate_series(1, {BULK_ROWS}) AS series(n)"
    for _ in range(1 if settings.quick else settings.turns):
        for name, database in databases.items():
            database.load(["DROP TABLE IF EXISTS t", KEYED_TABLE])
            with Pinger(database.masters) as pinger:
                started = time.perf_counter()
                database.sql(text)
                rates[name].append(BULK_ROWS / (time.perf_counter() - started))
            stalls[name].append(pinger.longest_ms())
            if (found := database.sql("SELECT count(*) FROM t")) != [[BULK_ROWS]]:
                raise RuntimeError(f"{name} inserted {found} rows")
    rows = [(name, f"{statistics.median(rates[name]):.0f}", f"{max(stalls[name]):.1f}") for name in databases]
    if settings.old_build:
        new, old = map(statistics.median, rates.values())
        rows.append(("ratio (target 0.4)", f"{new / old:.2f}", ""))
    report = table(["", "rows per second", "longest stall of the tx thread, ms (target 10)"], rows)
    return f"### INSERT ... SELECT of {BULK_ROWS:,} rows on 2 replicasets\n\n{report}"


def break_deadlock_s(pair, keys):
    """Makes two sessions wait for each other. Returns the time until one of them has the error."""
    for session, key in zip(pair, keys, strict=True):
        execute(session, "BEGIN")
        execute(session, UPDATE, key, VALUE)
    for session, key in zip(pair, reversed(keys), strict=True):
        session.send((UPDATE, key, VALUE))
    started, waiting, failures = time.perf_counter(), list(pair), []
    while waiting:
        session = (select.select(waiting, [], [], sessions.ANSWER_TIMEOUT_S)[0] or waiting)[0]
        waiting.remove(session)
        try:
            sessions.wait(session)
        except sessions.Failure as failure:
            failures.append((failure.args, time.perf_counter() - started))
        execute(session, "ROLLBACK")
    if [code for (code, _), _ in failures] != [CODES["DEADLOCK"]]:
        raise RuntimeError(f"a deadlock must have one victim: {failures}")
    return failures[0][1]


def deadlock(servers, settings):
    database = servers.picodata(2)
    keys, pair = key_on_each(database), servers.sessions(database, 2)
    times = [break_deadlock_s(pair, keys) for _ in range(2 * settings.turns)]
    rows = [(len(times), f"{statistics.median(times):.2f}", f"{max(times):.2f}", 0.4)]
    return f"### A deadlock across 2 replicasets\n\n{table(['deadlocks', 'median s', 'longest s', 'target'], rows)}"


PARTS = {part.__name__: part for part in (tpcb, hot_row, tpcc, commit, constraints, bulk, deadlock)}
