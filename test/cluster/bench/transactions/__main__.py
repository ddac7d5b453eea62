"""Measures transactions and constraints, and prints tables: `python -m bench.transactions [--quick] [PART...]`.

What is compared runs in alternating turns, and each figure is the median of the turns. CPU time is that of all server
processes for one completed transaction. A part that fails does not stop the others, but fails the command.
"""

import argparse
import pathlib
import signal
import sys
import time
import traceback

from bench.operations import machine
from bench.transactions.cpu_times import cpu_times
from bench.transactions.instructions import instructions
from bench.transactions.parts import bulk, commit, constraints, hot_row, tpcb, tpcb_builds, tpcc
from bench.transactions.servers import Servers
from bench.transactions.statements import statements
from bench.transactions.waits import deadlock, in_doubt
from harness import ROOT

PARTS = {
    part.__name__: part
    for part in (
        instructions,
        cpu_times,
        tpcb,
        tpcb_builds,
        hot_row,
        tpcc,
        statements,
        commit,
        constraints,
        bulk,
        deadlock,
        in_doubt,
    )
}


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m bench.transactions", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)}; all by default")
    parser.add_argument("--quick", action="store_true", help="smaller tables, and fewer and shorter turns")
    parser.add_argument("--seconds", type=float, help="duration of a turn of TPC-B; other turns are in proportion")
    parser.add_argument("--turns", type=int)
    parser.add_argument("--build", type=pathlib.Path, default=ROOT / "build", help="the folder with picodata.so")
    parser.add_argument("--old-build", type=pathlib.Path, help="such a folder, for the parts that compare builds")
    parser.add_argument("--perf", type=pathlib.Path, metavar="FOLDER", help="record a further turn of each load there")
    args = parser.parse_args()
    if args.seconds is None:
        args.seconds = 1 if args.quick else 2
    if args.turns is None:
        args.turns = 3 if args.quick else 5
    if not set(args.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if args.seconds < 0.01 or args.turns < 1:
        parser.error("--seconds must be at least 0.01, and --turns at least 1")
    for build in filter(None, [args.build, args.old_build]):
        if not (build / "picodata.so").exists():
            parser.error(f"{build} has no picodata.so")
    if args.perf:
        args.perf.mkdir(parents=True, exist_ok=True)
    return args


def main():
    args, failed = parse_arguments(), []
    # Exiting by an exception stops the servers and removes their folders.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    print(f"\n## Transactions\n\n{machine()}; turns: {args.turns} of {args.seconds:g} s", flush=True)
    for name in args.parts or PARTS:
        started = time.monotonic()
        try:
            with Servers(args.build, args.perf and args.perf / name) as servers:
                print(f"\n{PARTS[name](servers, args)}", flush=True)
        except Exception:
            traceback.print_exc()
            failed.append(name)
        print(f"{name} took {time.monotonic() - started:.0f} s", file=sys.stderr, flush=True)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
