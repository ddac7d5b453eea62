"""Times the 22 TPC-H queries: `python -m bench.tpch --scale 1 --out FILE`.

It runs each in alternating turns on two replicasets of one instance, on Debian's PostgreSQL with its default
configuration, and on DuckDB, and compares the results. picodata and PostgreSQL have the same three indexes on foreign
keys, without which PostgreSQL takes hours for some queries. The last line of the report sums each query's first run:
the first query starts with cold caches, and later ones benefit from what earlier ones cached.
"""

import argparse
import contextlib
import math
import os
import pathlib
import shutil
import statistics
import tempfile
import time

import tarantool

from bench.operations import machine, table
from harness import Cluster, postgres, tpch

RUNS = 3
TIMEOUT_S = 600


@contextlib.contextmanager
def picodata(folder, data, scale, is_resharded=False, **config):
    memory = int((0.4 + 2.0 * scale) * (1 << 30))
    cluster = Cluster(folder, 2, memtx_memory=memory, **config).start().wait_balanced()
    try:
        cluster[0].call("set_setting", "sql_memory_max_mb", 4096)
        # With two instances on two CPUs, indexing millions of rows takes longer than the default timeout.
        cluster[0].call("set_setting", "schema_timeout_s", TIMEOUT_S)
        started = time.monotonic()
        counts = tpch.load(cluster, data, is_resharded)
        print(f"loaded {sum(counts.values())} rows in {time.monotonic() - started:.0f} s", flush=True)
        connection = cluster[0].connect(timeout_s=TIMEOUT_S)
        yield lambda text: connection.call("picodata.sql", (text, [], {"timeout": TIMEOUT_S}))[0]["rows"]
        kept = sum(instance["columnar_bytes"] for instance in cluster[0].call("queries")["instances"])
        print(f"picodata keeps {kept >> 20} MiB of columns", flush=True)
    finally:
        cluster.kill()


@contextlib.contextmanager
def postgresql(data):
    server = postgres.Server()
    try:
        connection = server.start().connect("tpch")
        tpch.load_postgresql(connection, data)
        yield lambda text: postgres.run(connection, text)
    finally:
        server.stop()


@contextlib.contextmanager
def duckdb(data):
    import duckdb as engine

    with engine.connect() as connection:
        tpch.load_duckdb(connection, data)
        yield lambda text: connection.execute(text).fetchall()


def timed(execute, text):
    """Returns the result and the milliseconds of one run."""
    started = time.monotonic()
    try:
        return execute(text), (time.monotonic() - started) * 1000
    except tarantool.error.DatabaseError as error:
        return str(error), math.nan


def measure(systems, queries, runs):
    """Returns, for each system and query, the result, the median milliseconds of `runs` turns after a warm-up turn,
    and the warm-up's milliseconds."""
    results = {name: {} for name in systems}
    for number, text in queries.items():
        turns = [{name: timed(execute, text) for name, execute in systems.items()} for _ in range(1 + runs)]
        for name in systems:
            rows, times = zip(*(turn[name] for turn in turns), strict=True)
            results[name][number] = rows[-1], statistics.median(times[1:]), times[0]
            print(f"{name} q{number:02} {results[name][number][1]:9.1f} ms", flush=True)
    return results


def report(where, scale, results):
    mine, other, duck = results["picodata"], results["postgresql"], results["duckdb"]
    rows, totals = [], [0.0, 0.0, 0.0]
    for number in mine:
        times = [side[number][1] for side in (mine, other, duck)]
        totals = [total + ms for total, ms in zip(totals, times, strict=True)]
        wrong = tpch.difference(mine[number][0], other[number][0]) if isinstance(mine[number][0], list) else "refused"
        cells = [f"{ms:.0f}" for ms in times]
        rows.append((f"Q{number}", *cells, f"{times[0] / times[1]:.2f}", f"{times[0] / times[2]:.1f}", wrong or "same"))
    cells = [f"{ms:.0f}" for ms in totals]
    rows.append(("all", *cells, f"{totals[0] / totals[1]:.2f}", f"{totals[0] / totals[2]:.1f}", ""))
    firsts = [sum(result[2] for result in side.values()) for side in (mine, other, duck)]
    ratios = [f"{firsts[0] / firsts[1]:.2f}", f"{firsts[0] / firsts[2]:.1f}"]
    rows.append(("all, the first time", *(f"{ms:.0f}" for ms in firsts), *ratios, ""))
    header = ["query", "picodata ms", "PostgreSQL ms", "DuckDB ms", "to PostgreSQL", "to DuckDB", "answer"]
    return f"# TPC-H at scale {scale}\n\n{where}\n\n{table(header, rows)}\n"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1)
    parser.add_argument("--runs", type=int, default=RUNS)
    parser.add_argument("--queries", help="comma-separated query numbers; all by default")
    parser.add_argument("--out", type=pathlib.Path, required=True, help="the file to write")
    args = parser.parse_args()
    where, queries = machine(), tpch.queries(args.scale)
    if args.queries:
        queries = {number: queries[number] for number in map(int, args.queries.split(","))}
    folder = tempfile.mkdtemp(prefix="picodata-tpch-")
    try:
        data = os.path.join(folder, "data")
        tpch.generate(data, args.scale)
        cluster = os.path.join(folder, "cluster")
        with picodata(cluster, data, args.scale) as ours, postgresql(data) as theirs, duckdb(data) as embedded:
            results = measure({"picodata": ours, "postgresql": theirs, "duckdb": embedded}, queries, args.runs)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    text = report(where, args.scale, results)
    args.out.write_text(text)
    print(text)


if __name__ == "__main__":
    main()
