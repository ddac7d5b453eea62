"""Runs the queries on both databases in alternating turns, compares their results, and measures their times."""

import dataclasses
import statistics
import time
from typing import NamedTuple

import psycopg

from bench.operations import progress
from bench.pg import Server


class Failure(Exception):
    """The reason why a query has no figures."""


class Run(NamedTuple):
    rows: list[tuple]
    elapsed_ms: float
    cpu_ms: float


class Session:
    """A connection that sends one query at a time, and never prepares it: planning is part of the time."""

    def __init__(self, name: str, server: Server, connection: psycopg.Connection, timeout_s: float) -> None:
        self.name, self.server, self.connection, self.timeout_s = name, server, connection, timeout_s
        connection.execute(f"SET statement_timeout = {round(timeout_s * 1000)}")

    def run(self, text: str) -> Run:
        """Raises `Failure`."""
        before_s, started = self.server.cpu_s(), time.monotonic()
        try:
            rows = self.connection.execute(text).fetchall()
        except psycopg.errors.QueryCanceled as error:
            raise Failure(f"{self.name} times out after {self.timeout_s:g} s") from error
        except psycopg.Error as error:
            raise Failure(f"{self.name} fails: {' '.join(str(error).split())}") from error
        return Run(rows, (time.monotonic() - started) * 1000, (self.server.cpu_s() - before_s) * 1000)

    def plan(self, text: str) -> str:
        """Returns EXPLAIN ANALYZE, or the plan alone if the query does not finish."""
        lines = []
        for command in ("EXPLAIN ANALYZE", "EXPLAIN"):
            try:
                lines += [row[0] for row in self.run(f"{command} {text}").rows]
                break
            except Failure as failure:
                lines.append(f"{command}: {failure}")
        return "\n".join(lines)


@dataclasses.dataclass
class Outcome:
    """One query's runs on each database, of which the first is the warm-up. They are incomplete if it has a fault."""

    ours: list[Run] = dataclasses.field(default_factory=list)
    theirs: list[Run] = dataclasses.field(default_factory=list)
    fault: str | None = None

    @property
    def matches_rows(self) -> bool:
        """Each query returns one row of minimums, which are NULL if its join is empty."""
        return bool(self.theirs) and any(value is not None for value in self.theirs[0].rows[0])

    def medians_ms(self, field: str) -> list[float]:
        """Returns picodata's and PostgreSQL's median of a field of `Run`, without the warm-up."""
        return [statistics.median(getattr(run, field) for run in runs[1:]) for runs in (self.ours, self.theirs)]


def _take_turn(outcome: Outcome, text: str, ours: Session, theirs: Session) -> str:
    """Adds a run of each database to `outcome`, or its fault. Returns a line of progress."""
    try:
        outcome.theirs.append(expected := theirs.run(text))
        outcome.ours.append(found := ours.run(text))
        if found.rows != expected.rows:
            raise Failure(f"picodata returns {found.rows}, and PostgreSQL {expected.rows}")
    except Failure as failure:
        outcome.fault = str(failure)
        return outcome.fault
    return f"{found.elapsed_ms:9.1f} ms, PostgreSQL {expected.elapsed_ms:9.1f} ms"


def measure(queries: dict[str, str], ours: Session, theirs: Session, turns: int) -> dict[str, Outcome]:
    """Runs a warm-up turn and then `turns`. A query with a fault does not run again."""
    outcomes = {name: Outcome() for name in queries}
    for turn in range(1 + turns):
        for name, text in queries.items():
            if not outcomes[name].fault:
                line = _take_turn(outcomes[name], text, ours, theirs)
                progress(f"{f'turn {turn}' if turn else 'warm-up'} {name:>3} {line}")
    return outcomes
