"""Compares short SQL statements with PostgreSQL, and prints tables: `python -m bench.short [SET...]`.

Two replicasets of one instance run beside PostgreSQL. The load generator sends each statement to one database and then
to the other, over 8 connections, and this repeats for several turns. The figure is the CPU time of all server
processes for one statement, as the median of the turns. Before that, each statement's results are compared.
"""

import argparse
import collections
import os
import pathlib
import re
import shlex
import signal
import sys
import time

from bench.operations import machine, progress
from bench.short import servers
from bench.short.sets import SETS
from bench.short.workload import Workload
from harness import ROOT


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m bench.short", description=__doc__)
    names = ", ".join(f"{number} {make.__name__}" for number, make in SETS.items())
    parser.add_argument("sets", nargs="*", type=int, metavar="SET", help=f"{names}; all by default")
    parser.add_argument("--seconds", type=float, default=1, help="duration of one statement's turn")
    parser.add_argument("--turns", type=int, default=5, help="0 only loads the tables and compares the results")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="selects statements by name")
    parser.add_argument("--divisor", type=int, default=1, help="divides the row counts")
    parser.add_argument("--build", type=pathlib.Path, default=ROOT / "build", help="the folder with picodata.so")
    parser.add_argument("--replicasets", type=int, choices=(1, 2), default=2)
    parser.add_argument("--pg", action="store_true", help="sends the statements to picodata's PostgreSQL port")
    parser.add_argument("--keep", action="store_true", help="leaves the servers running until SIGINT or SIGTERM")
    args = parser.parse_args()
    if not set(args.sets) <= set(SETS):
        parser.error(f"the sets are {names}")
    if args.seconds < 0.01 or args.turns < 0 or args.divisor < 1:
        parser.error("--seconds must be at least 0.01, --turns at least 0, and --divisor at least 1")
    if not (args.build / "picodata.so").exists():
        parser.error(f"{args.build} has no picodata.so")
    return args


def choose_sets(workload, numbers, pattern):
    sets = [SETS[number](workload) for number in numbers or SETS]
    for each in sets:
        each.rows = [row for row in each.rows if pattern.search(row.name)]
    return [each for each in sets if each.rows]


def prepare(running, workload, measurements):
    """Loads the tables that the measurements read, and compares the results of their statements."""
    for table in workload.tables():
        if any(measurement.reads(table) for measurement in measurements):
            started = time.monotonic()
            running.create(table)
            progress(f"loaded {table.rows} rows into {table.name} in {time.monotonic() - started:.1f} s")
    statements = dict.fromkeys(measurement.run.statement for measurement in measurements if measurement.run)
    for statement in statements:
        running.check(statement)
    progress(f"{len(statements)} statements have the same results on both databases")


def measure(running, sets, seconds, turns):
    """Returns each measurement's figure in each turn. A baseline that rows share is measured once in a turn."""
    figures = collections.defaultdict(list)
    for turn in range(turns):
        for row in (row for each in sets for row in each.rows):
            for measurement in (row.subject, row.baseline):
                if len(figures[measurement]) == turn:
                    figures[measurement].append(measurement.measure(running, seconds, turn))
            progress(f"turn {turn + 1} {figures[row.subject][-1]:10.1f} {figures[row.baseline][-1]:10.1f}  {row.name}")
    return figures


def keep(running, measurements, seconds):
    """Prints a shell command for each run, and the servers' pids and addresses. Waits for a signal."""
    for run in dict.fromkeys(measurement.run for measurement in measurements if measurement.run):
        # The clock gives each invocation its own values and aliases.
        progress(f"# {run.statement.name}\n{shlex.join(running.command(run, seconds))} first=$(date +%s%N) </dev/null")
    for server, pids in running.pids.items():
        for pid, address in zip(pids, running.addresses[server], strict=True):
            progress(f"{server}: pid {pid}, address {address}")
    progress(f"running until SIGINT or SIGTERM to pid {os.getpid()}")
    signal.pause()


def main():
    args, where = parse_arguments(), machine()
    workload = Workload(args.divisor)
    sets = choose_sets(workload, args.sets, args.only)
    if not sets:
        sys.exit(f"no statement's name matches {args.only.pattern}")
    measurements = [m for each in sets for row in each.rows for m in (row.subject, row.baseline)]
    # Exiting by an exception stops the servers and removes their folders.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    with servers.started(args.build.resolve(), args.replicasets, args.pg) as running:
        prepare(running, workload, measurements)
        if figures := measure(running, sets, args.seconds, args.turns):
            how = f"{workload.customers:,} customers; turns: {args.turns} of {args.seconds:g} s"
            parts = ["\n## Short statements", f"{where}; {how}", *(each.report(figures) for each in sets)]
            print("\n\n".join(parts), flush=True)
        if args.keep:
            keep(running, measurements, args.seconds)


if __name__ == "__main__":
    main()
