"""The parts that measure a load. Each takes the servers and the settings, and returns a section in Markdown."""

import functools
import itertools
import random
import statistics
import time

from bench.operations import table
from bench.transactions import tpcb as tpcb_workload
from bench.transactions.servers import CLIENTS, GeneratedLoad, cpu_s
from bench.transactions.sessions import Call
from harness import tpcc as tpcc_workload
from harness.programs import keys_on

BULK_ROWS = 1_000_000
PARENTS = 10_000
RATIOS = {"cpu_us": "ratio of CPU time", "latency_us": "ratio of the last call"}
KEYED_TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v TEXT)"
UPDATE = "UPDATE t SET v = $2 WHERE id = $1"
# Records the longest turn of the event loop. Its CPU time does not depend on what else runs on the machine.
WATCH_STALLS = """
    local fiber, clock, stalls = require('fiber'), require('clock'), {cpu = 0, elapsed = 0}
    rawset(_G, 'stalls', stalls)
    fiber.create(function()
        while not stalls.is_over do
            local cpu, now = clock.thread(), clock.monotonic()
            fiber.sleep(0.001)
            stalls.cpu = math.max(stalls.cpu, clock.thread() - cpu)
            stalls.elapsed = math.max(stalls.elapsed, clock.monotonic() - now)
        end
    end)
"""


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
        ratio = statistics.median(a / b for a, b in zip(load.turns[figure], baseline.turns[figure], strict=True))
        medians = [f"{load.median(name):.0f}" for name in ("cpu_us", "latency_us", "rate")]
        return load.name, *medians, load.errors.total(), f"{ratio:.3f}", target

    rows = [row(baseline, ""), *itertools.starmap(row, subjects)]
    header = ["", "CPU us", "last call us", "per second", "errors", RATIOS[figure], "target"]
    return f"### {title}\n\n{table(header, rows)}{errors_of([baseline, *(load for load, _ in subjects)])}"


def workload_on(servers, name, database, workload):
    database.load(workload.setup())
    return servers.load(name, database, functools.partial(workload.transaction, random.Random(1)))


def tpcb_on(name, database, workload):
    database.load(workload.setup())
    return GeneratedLoad(name, database, tpcb_workload.STATEMENTS, workload.values())


def tpcb(servers, settings):
    workload = tpcb_workload.Workload(branches=CLIENTS, accounts=50_000 if settings.quick else 200_000)
    databases = {"PostgreSQL": servers.postgres(), "1 replicaset": servers.picodata(1)}
    databases["2 replicasets"] = servers.picodata(2)
    theirs, one, two = loads = [tpcb_on(*each, workload) for each in databases.items()]
    servers.alternate(loads, settings.seconds, settings.turns)
    for database in databases.values():
        tpcb_workload.check(database)
    title = f"TPC-B: {workload.branches} branches, {workload.accounts:,} accounts, {CLIENTS} clients"
    return comparison(title, "cpu_us", theirs, [(one, 0.5), (two, 0.7)])


def tpcb_builds(servers, settings):
    """Without an old build it compares the build with itself, which shows the noise."""
    workload, sections = tpcb_workload.Workload(branches=CLIENTS, accounts=50_000 if settings.quick else 200_000), []
    builds = {"the old build": settings.old_build, "this build": settings.build}
    for count in (1, 2):
        old, new = loads = [tpcb_on(name, servers.picodata(count, build=it), workload) for name, it in builds.items()]
        servers.alternate(loads, settings.seconds, settings.turns)
        sections.append(comparison(f"TPC-B of two builds; replicasets: {count}", "cpu_us", old, [(new, 1.02)]))
    return "\n\n".join(sections)


def hot_row(servers, settings):
    workload = tpcb_workload.Workload(branches=1, accounts=10_000)
    shapes = {"1 replicaset of 2": 1, "2 replicasets of 2": 2}
    loads = [tpcb_on(name, servers.picodata(count, 2), workload) for name, count in shapes.items()]
    servers.alternate(loads, settings.seconds, settings.turns)
    for load in loads:
        tpcb_workload.check(load.database)
    rows = [(load.name, f"{load.median('cpu_us'):.0f}", f"{load.median('rate'):.0f}") for load in loads]
    report = table(["", "CPU us", "per second"], rows)
    return f"### TPC-B on a single branch row, {CLIENTS} clients\n\n{report}\n\nNo transaction failed."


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
    workload = tpcc_workload.Workload() if settings.quick else tpcc_workload.Workload(16, 90, 5000)
    databases = {"PostgreSQL": servers.postgres(), "2 replicasets": servers.picodata(2)}
    theirs, ours = loads = [workload_on(servers, *each, workload) for each in databases.items()]
    # The first run also prepares the rare statements in each session.
    snapshots = [check_under_load(servers, load, settings.seconds) for load in loads][-1]
    servers.alternate(loads, settings.seconds, settings.turns)
    snapshots += check_under_load(servers, ours, settings.seconds / 3)
    scale = f"{workload.warehouses} warehouses, {workload.customers} customers a district, {workload.items:,} items"
    title = f"TPC-C with foreign keys: {scale}, {CLIENTS} clients"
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
    servers.alternate(loads, settings.seconds / 2, settings.turns)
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
    servers.alternate([baseline, *(load for load, _ in subjects)], settings.seconds / 2, settings.turns)
    return comparison(f"Inserts with constraints: 2 replicasets, {CLIENTS} clients", "cpu_us", baseline, subjects)


def insert_in_bulk(database):
    """Returns the rows per second, the CPU us per row, and the longest stall in ms of CPU time and of elapsed time."""
    database.load(["DROP TABLE IF EXISTS t", KEYED_TABLE])
    for master in database.masters:
        master.eval(WATCH_STALLS)
    started, before_s = time.perf_counter(), cpu_s(database)
    database.sql(f"INSERT INTO t SELECT n, 'row ' || CAST(n AS TEXT) FROM generate_series(1, {BULK_ROWS}) AS s(n)")
    rate = BULK_ROWS / (time.perf_counter() - started)
    # The query waits for replicasets that are still applying their rows.
    if (found := database.sql("SELECT count(*) FROM t")) != [[BULK_ROWS]]:
        raise RuntimeError(f"{found} rows were inserted")
    cpu_us = (cpu_s(database) - before_s) * 1e6 / BULK_ROWS
    stalls = [master.eval("stalls.is_over = true return stalls.cpu, stalls.elapsed") for master in database.masters]
    return rate, cpu_us, *(max(seconds) * 1000 for seconds in zip(*stalls, strict=True))


def bulk(servers, settings):
    databases = {"this build": servers.picodata(2)}
    if settings.old_build:
        databases["the old build"] = servers.picodata(2, build=settings.old_build)
    turns = [list(map(insert_in_bulk, databases.values())) for _ in range(1 if settings.quick else 3)]
    with servers.profile("this build", databases["this build"]) as is_profiled:
        if is_profiled:
            insert_in_bulk(databases["this build"])
    rows = []
    for name, results in zip(databases, zip(*turns, strict=True), strict=True):
        rates, cpu_us, *stalls = zip(*results, strict=True)
        medians = f"{statistics.median(rates):.0f}", f"{statistics.median(cpu_us):.2f}"
        rows.append((name, *medians, *(f"{max(each):.1f}" for each in stalls)))
    if settings.old_build:
        rows.append(
            ("ratio (target 0.4)", f"{statistics.median(new[0] / old[0] for new, old in turns):.2f}", *[""] * 3)
        )
    header = ["", "rows per second", "CPU us per row", "longest stall, CPU ms (target 10)", "longest stall, elapsed ms"]
    return f"### INSERT ... SELECT of {BULK_ROWS:,} rows on 2 replicasets\n\n{table(header, rows)}"
