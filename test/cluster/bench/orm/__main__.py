"""Compares the statements of ORMs with PostgreSQL, and prints tables: `python -m bench.orm [PART...]`.

Two replicasets run beside PostgreSQL, with the same rows and indexes, first at one scale and then at ten times that.
At each scale the results are compared. The part `time` then measures the CPU time of all server processes, and the
part `rows` shows the executors and the rows read. A statement that fails or differs is left out, and fails the command.
"""

import argparse
import contextlib
import re
import signal
import sys
import time

from bench.operations import machine, progress
from bench.orm import plans, report, shop, statements, timing
from bench.pg import Server, Servers
from harness import pg

PARTS = ("time", "rows")
FACTOR = 10
TIMEOUT_S = 600


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m bench.orm", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="time or rows; time by default")
    parser.add_argument("--scale", type=int, default=10, help="the smaller scale; 1 is 3,000 rows in the largest table")
    parser.add_argument("--seconds", type=float, default=0.2, help="duration of one statement's turn")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--connections", type=int, default=8, help="how many send a query at once")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="selects statements by name")
    parser.add_argument("--plans", action="store_true", help="with rows: also prints the plans at the larger scale")
    args = parser.parse_args()
    args.parts = args.parts or ["time"]
    if not set(args.parts) <= set(PARTS):
        parser.error(f"the parts are {' and '.join(PARTS)}")
    if args.plans and "rows" not in args.parts:
        parser.error("--plans needs the part rows")
    if not 1 <= args.scale <= shop.SCALE_MAX // FACTOR:
        parser.error(f"--scale must be from 1 to {shop.SCALE_MAX // FACTOR}")
    if args.seconds < 0.01 or args.turns < 1 or args.connections < 1:
        parser.error("--seconds must be at least 0.01, and --turns and --connections at least 1")
    return args


def load(ours, theirs, scale):
    started = time.monotonic()
    for server in (ours, theirs):
        with server.connect() as connection:
            connection.execute(f"SET statement_timeout = '{TIMEOUT_S}s'")
            shop.create(connection, scale)
    # Index-only scans need the visibility map, which a running database would have.
    theirs.execute("VACUUM")
    for server in (ours, theirs):
        server.checkpoint()
    progress(f"loaded scale {scale} in {time.monotonic() - started:.1f} s")


def open_sessions(stack, server, count):
    """Spreads the connections over the instances, as a load balancer would."""
    ports = [Server(pg.parameters(instance), []) for instance in server.instances] or [server]
    return [statements.Session(stack.enter_context(ports[at % len(ports)].connect())) for at in range(count)]


def run_scale(args, pair, chosen, scale, faults):
    """Returns the figures of each part. Adds the statements that fail or differ to `faults`."""
    load(*pair, scale)
    with contextlib.ExitStack() as stack:
        sides = [(server, open_sessions(stack, server, args.connections)) for server in pair]
        first_sessions = [sessions[0] for _, sessions in sides]
        correct, figures = [], {}
        for statement in chosen:
            if difference := statements.difference(statement, *first_sessions):
                faults.append(f"- {statement.name}, at scale {scale}, {difference}")
                progress(faults[-1])
            else:
                correct.append(statement)
        progress(f"{len(correct)} of {len(chosen)} statements have the same results on both databases")
        if "rows" in args.parts:
            figures["rows"] = plans.measure(correct, *first_sessions)
        if "time" in args.parts:
            figures["time"] = timing.measure(correct, sides, args.seconds, args.turns)
        return figures


def main():
    args, where, faults = parse_arguments(), machine(), []
    chosen = [statement for statement in statements.read() if args.only.search(statement.name)]
    if not chosen:
        sys.exit(f"no statement's name matches {args.only.pattern}")
    # Exiting by an exception stops the servers and removes their folders.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    scales = (args.scale, args.scale * FACTOR)
    with Servers() as servers:
        pair = servers.both(replicasets=2)
        pair[0].instances[0].call("set_setting", "schema_timeout_s", TIMEOUT_S)
        small, large = (run_scale(args, pair, chosen, scale, faults) for scale in scales)
    sizes = " and ".join(f"{scale * max(shop.ROWS.values()):,}" for scale in scales)
    parts = ["\n## Statements of ORMs", f"{where}; the largest table has {sizes} rows"]
    if "time" in args.parts:
        parts[-1] += f"; turns: {args.turns} of {args.seconds:g} s"
        parts += report.times(small["time"], large["time"])
    if "rows" in args.parts:
        parts += report.rows_read(small["rows"], large["rows"])
    if faults:
        parts += ["Statements that fail or differ:", "\n".join(faults)]
    if args.plans:
        parts += report.full_plans(large["rows"])
    print("\n\n".join(parts), flush=True)
    sys.exit(1 if faults else 0)


if __name__ == "__main__":
    main()
