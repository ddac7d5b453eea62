"""Measures the CPU time that each database spends on a statement, in alternating turns."""

import concurrent.futures
import statistics
import sys
import time

# PostgreSQL decides on a generic plan after five executions of a prepared statement.
WARM_UP_RUNS = 6


def _repeat(session, statement, deadline):
    runs = 0
    while runs == 0 or time.monotonic() < deadline:
        session.run(statement)
        runs += 1
    return runs


def _senders(sessions, statement):
    # Copies of a write would wait for each other's locks.
    return sessions[:1] if statement.is_write else sessions


def _cpu_us(pool, server, sessions, statement, seconds):
    before_s, deadline = server.cpu_s(), time.monotonic() + seconds
    runs = sum(pool.map(lambda session: _repeat(session, statement, deadline), _senders(sessions, statement)))
    return (server.cpu_s() - before_s) * 1e6 / runs


def measure(statements, sides, seconds, turns):
    """`sides` has a pair of a server and its sessions for each database. Returns for each statement a list with the
    median CPU microseconds of each database."""
    figures = {statement: [[] for _ in sides] for statement in statements}
    for statement in statements:
        for session in (session for _, sessions in sides for session in _senders(sessions, statement)):
            for _ in range(WARM_UP_RUNS):
                session.run(statement)
    with concurrent.futures.ThreadPoolExecutor(len(sides[0][1])) as pool:
        for turn in range(turns):
            for statement in statements:
                for side, found in zip(sides, figures[statement], strict=True):
                    found.append(_cpu_us(pool, *side, statement, seconds))
                latest = " ".join(f"{found[-1]:10.1f}" for found in figures[statement])
                print(f"turn {turn + 1} {latest}  {statement.name}", file=sys.stderr, flush=True)
    return {statement: list(map(statistics.median, found)) for statement, found in figures.items()}
