"""Compares the Join Order Benchmark's 113 queries with PostgreSQL, and prints tables: `python -m bench.join_order`.

The benchmark is by Leis, Gubichev, Mirchev, Boncz, Kemper and Neumann: "How Good Are Query Optimizers, Really?", PVLDB
9(3), 2015. Its queries, tables and indexes are read from a checkout of github.com/gregrahn/join-order-benchmark, which
JOIN_ORDER_BENCHMARK or --checkout names. The rows are generated, so the times are not comparable with those on IMDb.

Two replicasets run beside PostgreSQL, with the same rows and indexes, after ANALYZE. Every table is sharded by its id,
and both databases compare text by its bytes. A figure is the median of alternating turns after a warm-up turn, and CPU
time is that of all server processes. A query that fails, times out or differs in any turn makes the total a miss, and
fails the command.
"""

import argparse
import os
import pathlib
import re
import signal
import sys
import time

from bench.join_order import checkout, imdb, report, timing
from bench.operations import machine, progress
from bench.pg import Servers

NAMES = ("picodata", "PostgreSQL")
# Below this, the values that the queries name would fill most of the small tables.
SCALE_MIN = 0.0005


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.join_order", description=__doc__)
    parser.add_argument("--checkout", type=pathlib.Path, default=os.environ.get("JOIN_ORDER_BENCHMARK") or None)
    parser.add_argument("--scale", type=float, default=0.02, help="a fraction of IMDb's 74 million rows")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--timeout", type=float, default=20, metavar="SECONDS", help="for one run of a query")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="selects queries, such as ^17")
    parser.add_argument("--plans", action="store_true", help="also prints EXPLAIN ANALYZE of both databases")
    parser.add_argument("--cache", type=pathlib.Path, metavar="FOLDER", help="keeps the generated files for later runs")
    args = parser.parse_args()
    if not args.checkout or not all((args.checkout / name).is_file() for name in ("schema.sql", "fkindexes.sql")):
        parser.error("--checkout or JOIN_ORDER_BENCHMARK must name a checkout of gregrahn/join-order-benchmark")
    if not SCALE_MIN <= args.scale <= 1:
        parser.error(f"--scale must be from {SCALE_MIN} to 1")
    if args.turns < 1 or args.timeout < 0.001:
        parser.error("--turns must be at least 1, and --timeout at least 0.001")
    return args


def main() -> None:
    args, where = parse_arguments(), machine()
    queries = {name: text for name, text in checkout.queries(args.checkout).items() if args.only.search(name)}
    if not queries:
        sys.exit(f"no query's name matches {args.only.pattern}")
    # Exiting by an exception stops the servers and removes their folders.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    with Servers() as servers:
        data, sessions = imdb.generate(args.cache or servers.folder(), args.scale), []
        for name, server in zip(NAMES, servers.both(replicasets=2), strict=True):
            started = time.monotonic()
            rows = checkout.load(server, args.checkout, data)
            progress(f"{name} loaded {rows:,} rows in {time.monotonic() - started:.1f} s")
            sessions.append(timing.Session(name, server, servers.enter_context(server.connect()), args.timeout))
        outcomes = timing.measure(queries, *sessions, args.turns)
        setup = f"{where}; scale {args.scale:g}, {rows:,} rows; turns: {args.turns}"
        print("\n\n".join(["\n## The Join Order Benchmark", setup, *report.paragraphs(outcomes)]), flush=True)
        for name, text in queries.items() if args.plans else ():
            for session in sessions:
                print(f"\n### {name} on {session.name}\n```\n{session.plan(text)}\n```", flush=True)
    sys.exit(1 if any(outcome.fault for outcome in outcomes.values()) else 0)


if __name__ == "__main__":
    main()
