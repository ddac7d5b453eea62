"""Sessions on either database, through libpq's asynchronous calls, and the waits between them."""

import graphlib
import re
import select
import time

from psycopg import pq

from harness.transactions import SQLSTATES, is_error
from harness.waiting import WAIT_S

SESSIONS = "abc"
# The outcome of a statement that has not ended.
WAITS = "WAITS"
# The pause before the server is asked whether a session waits: if that is likely, and if not. No result depends on it.
SOON_S, LATE_S = 0.002, 0.1


def _outcome(result, text):
    """Returns rows, a number of rows, the name of an error, or None."""
    if result.status == pq.ExecStatus.FATAL_ERROR:
        state = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"").decode()
        return {**SQLSTATES, "57014": "CANCELLED"}.get(state) or result.error_message.decode()
    if result.status != pq.ExecStatus.TUPLES_OK:
        return result.command_tuples
    cells = ((result.get_value(row, column) for column in range(result.nfields)) for row in range(result.ntuples))
    rows = [tuple("NULL" if cell is None else cell.decode() for cell in row) for row in cells]
    return rows if "ORDER BY" in text else sorted(rows)


def cycle_of(waits):
    try:
        graphlib.TopologicalSorter(waits).prepare()
    except graphlib.CycleError as error:
        return set(error.args[1])
    return set()


class Database:
    """`connections` are those of psycopg: one for each session, and one that watches them."""

    def __init__(self, connections, worker):
        self.connections, self.worker = connections, str(worker)
        self.observer = connections[-1].pgconn
        self.sessions = {name: connection.pgconn for name, connection in zip(SESSIONS, connections, strict=False)}
        # The text of each running statement, and the outcome of each session's last one.
        self.running, self.outcomes = {}, {}

    def outcome(self, text):
        return _outcome(self.observer.exec_(text.replace("@", self.worker).encode()), text)

    def sql(self, text):
        result = self.outcome(text)
        assert not is_error(result), f"{text}: {result}"
        return result

    def send(self, name, text):
        self.running[name], self.outcomes[name] = text, WAITS
        self.sessions[name].send_query(text.replace("@", self.worker).encode())

    def _receive(self, timeout_s):
        """Returns whether anything has arrived."""
        names = {self.sessions[name].socket: name for name in self.running}
        ready = select.select(list(names), [], [], timeout_s)[0]
        for name in map(names.get, ready):
            session = self.sessions[name]
            session.consume_input()
            while name in self.running and not session.is_busy():
                if (result := session.get_result()) is None:
                    del self.running[name]
                else:
                    self.outcomes[name] = _outcome(result, self.running[name])
        return bool(ready)

    def _waits(self):
        # The locks of a transaction can be listed for a moment after it has ended.
        names = {str(self.sessions[name].backend_pid): name for name in self._open()}
        [row] = self.sql(
            "SELECT " + ", ".join(f"pg_blocking_pids({self.sessions[name].backend_pid})" for name in self.running)
        )
        blockers = ({names[pid] for pid in re.findall(r"\d+", cell) if pid in names} for cell in row)
        return dict(zip(self.running, blockers, strict=True))

    def settle(self, expected=SESSIONS, breaks_cycles=False):
        """Waits until each session is idle or blocked, and returns the blockers of each blocked one."""
        deadline = time.monotonic() + WAIT_S
        pause_s = SOON_S
        while self.running:
            assert time.monotonic() < deadline, f"neither ended nor blocked: {self.running}"
            if self._receive(pause_s if set(self.running) <= set(expected) else LATE_S):
                continue
            waits, pause_s = self._waits(), min(2 * pause_s, LATE_S)
            if all(waits.values()) and not (breaks_cycles and cycle_of(waits)) and not self._receive(0):
                return waits
        return {}

    def finish(self, name):
        while name in self.running:
            assert self._receive(WAIT_S), f"did not end: {self.running}"

    def cancel(self, name):
        self.sql(f"SELECT pg_cancel_backend({self.sessions[name].backend_pid})")
        self.finish(name)

    def _open(self):
        return [name for name, it in self.sessions.items() if it.transaction_status != pq.TransactionStatus.IDLE]

    def end_transactions(self, verb, but=None):
        """Cancels the statements that still wait when all idle transactions have ended."""
        while names := [name for name in self._open() if name != but]:
            if idle := [name for name in names if name not in self.running]:
                self.send(idle[0], verb)
                self.finish(idle[0])
            elif self.settle().keys() >= set(names):
                self.cancel(names[0])
