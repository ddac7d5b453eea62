"""Runs cases on one instance of picodata and on PostgreSQL."""

import contextlib
import pathlib
import tempfile
from typing import NamedTuple

import tarantool

from expressions import places
from expressions.cases import ROWS, Case
from expressions.session import Outcome, Session, StatementError
from expressions.verdicts import Verdict, classify
from harness import pg, postgres
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory
from harness.side_by_side import Sessions


class Result(NamedTuple):
    """One row of a case in one place."""

    case: Case
    row: int
    place: str
    ours: Outcome
    theirs: Outcome
    verdict: Verdict


class Comparison:
    def __init__(self, instance, sessions):
        self.instance = instance
        self.ours, self.theirs = Session(sessions.ours), Session(sessions.theirs)

    def run(self, case, place_names):
        """Returns the results of a case in those of the places that apply to it."""
        by_row = [{} for _ in range(ROWS)]
        with contextlib.ExitStack() as stack:
            for session in self.ours, self.theirs:
                session.run(f"SET TIME ZONE '{case.zone}'")
                if not places.WITHOUT_TABLE.issuperset(place_names):
                    stack.enter_context(places.operands_table(session, case))
            expected = places.expected_values(self.theirs, case)
            for name in place_names:
                for row, (ours, theirs) in enumerate(self._outcomes(places.PLACES[name], case, expected)):
                    if not _needs_datafusion(name, ours):
                        by_row[row][name] = ours, theirs
        return [
            Result(case, row, name, *outcomes[name], verdict)
            for row, outcomes in enumerate(by_row)
            for name, verdict in classify(outcomes).items()
        ]

    def over_iproto(self, case):
        """Returns a text for each row of a query. IPROTO has its own dialect, so only another build can judge it."""
        with places.operands_table(self.ours, case):
            return [
                self._iproto_answer(f"SELECT {case.with_names()} FROM operands WHERE id = {it}") for it in places.IDS
            ]

    def _iproto_answer(self, query):
        try:
            answer = self.instance.call("sql", query, [])
        except tarantool.error.DatabaseError as error:
            return f"error {error.args[0]}"
        return f"{answer['rows'][0][0]!r} {answer['metadata'][0]['type']}"

    def _outcomes(self, place, case, expected):
        try:
            theirs = place(self.theirs, case, expected)
        except StatementError:
            # For example, PostgreSQL allows only immutable expressions in an index.
            return []
        try:
            ours = place(self.ours, case, expected)
        except StatementError as error:
            ours = [error.outcome] * ROWS
        return zip(ours, theirs, strict=True)


def _needs_datafusion(place, outcome):
    """The light executor may leave any statement to DataFusion. That is no refusal unless a user forces it."""
    return place == "light" and outcome.sqlstate == "0A000"


@contextlib.contextmanager
def connected(factory, server):
    """Starts an instance, and yields its comparison with a new PostgreSQL server."""
    [instance] = pg.start(factory.cluster(1, bucket_count=8, sql_threads=1), tls=False).wait_balanced()
    with Sessions(instance, server) as sessions:
        yield Comparison(instance, sessions)


@contextlib.contextmanager
def on_new_servers():
    """Like `connected`, without the fixtures of pytest."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-expressions-"))
        factory, server = ClusterFactory(pathlib.Path(folder), LONG_TIMERS), postgres.Server()
        stack.callback(factory.close)
        stack.callback(server.stop)
        yield stack.enter_context(connected(factory, server.start()))
