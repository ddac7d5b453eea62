"""Compares puts and gets through a router with vshard: `python -m bench.routing`.

Each system has a router without buckets and two storages, and rows of 100 bytes. The figure is the CPU time of all
three processes for one request, by default with 128 in flight, as the median of alternating turns.
vshard runs if TARANTOOL_VSHARD names a checkout of tarantool/vshard.
"""

import argparse
import collections
import contextlib
import os
import statistics
import tempfile

from bench.moves import Case, Picodata, Vshard
from bench.operations import KEY, Cpu, load_function, machine, table
from harness import PASSWORD, Cluster

CASE = Case("a router and two storages", copies=1, row_bytes=100, buckets=3000, before=(0, 1, 1), after=None)
KEYS = 100_000
LOAD = {"in_flight": 128, "keys": KEYS, "login": f"admin:{PASSWORD}"}


@contextlib.contextmanager
def started(system):
    with tempfile.TemporaryDirectory(prefix="picodata-bench-") as folder:
        options = {"tls": None} if system is Vshard else {}
        cluster = Cluster(folder, len(CASE.before), memtx_memory=1 << 30, **options)
        try:
            db = system(cluster, CASE)
            load_function(db.router, *requests(db)["put"], requests=KEYS, milliseconds=600_000, **LOAD)
            yield db, cluster
        finally:
            cluster.kill()


def requests(db):
    return {"put": (db.PUT, "t", [KEY, KEY, "x" * CASE.row_bytes]), "get": (db.GET, "t", [KEY, KEY])}


def cpu_us(db, cluster, operation, args):
    cpu, settings = Cpu(cluster), LOAD | {"in_flight": args.in_flight, "milliseconds": int(args.seconds * 1000)}
    result = load_function(db.router, *requests(db)[operation], **settings)
    return cpu.per(result["operations"])[0]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2, help="duration of one turn")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--in-flight", type=int, default=LOAD["in_flight"])
    args, where = parser.parse_args(), machine()
    systems = [Picodata, Vshard] if "TARANTOOL_VSHARD" in os.environ else [Picodata]
    figures = collections.defaultdict(lambda: collections.defaultdict(list))
    with contextlib.ExitStack() as stack:
        running = {system: stack.enter_context(started(system)) for system in systems}
        for _ in range(args.turns):
            for operation in ("put", "get"):
                for system in systems:
                    figures[operation][system].append(cpu_us(*running[system], operation, args))
    rows = []
    for operation, turns in figures.items():
        ours, *theirs = (statistics.median(turns[system]) for system in systems)
        rows.append((operation, f"{ours:.1f}", *(f"{each:.1f}; ratio {ours / each:.2f}" for each in theirs)))
    header = ["operation", *(f"{system.__name__.lower()} CPU us" for system in systems)]
    print(f"\n## Requests through a router\n\n{where}\n\n{table(header, rows)}")


if __name__ == "__main__":
    main()
