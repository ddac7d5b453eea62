"""A client of a chaos run that runs transactions, counts their outcomes, and reports errors that no fault explains."""

import contextlib
import traceback

from harness.errors import CODES
from tools.chaos import Client, OutcomeUnknown, Refused

NAMES = {code: name for name, code in CODES.items()}
DONE, UNKNOWN, DISCONNECTED = "done", "UNKNOWN", "disconnected"
CAUSED_BY_FAULTS = {
    *(DISCONNECTED, UNKNOWN, "TIMEOUT", "CANCELLED", "CONFLICT", "DEADLOCK", "NOT_READY", "NO_LEADER", "NO_MASTER"),
    *("UNREACHABLE", "TOO_FEW_IN_SYNC", "WRONG_BUCKET", "BUCKET_LOCKED"),
}


class TransactionClient(Client):
    """A program is a generator that yields `(text, *parameters)` or `(function, arguments)` with a function under
    `picodata`, and is sent the rows or the number of changed rows."""

    EXPECTED_ERRORS = CAUSED_BY_FAULTS

    def __init__(self, chaos, number):
        super().__init__(chaos, number)
        self.options = {}
        # The requests of the last program, including the one that failed.
        self.sent = []

    def run(self):
        try:
            super().run()
        except Exception:
            self.violate(traceback.format_exc())

    def violate(self, text):
        print(f"violation: {text}", flush=True)
        self.chaos.violations.append(text)

    def attempt(self, kind, program):
        """Runs a program, and returns DONE or the name of its error."""
        self.sent, answer, outcome = [], None, DONE
        try:
            with contextlib.suppress(StopIteration):
                while True:
                    self.sent.append(program.send(answer))
                    answer = self.send(*self.sent[-1])
        except (OutcomeUnknown, Refused) as failure:
            outcome = self.name_of(failure.__cause__)
            if outcome not in self.EXPECTED_ERRORS:
                self.violate(f"{self.instance.name}: {self.sent[-1]} failed with {failure.__cause__!r}")
            self.roll_back()
        except (IndexError, ValueError):
            outcome = "missing row"
            self.violate(f"{self.instance.name}: {self.sent} found {answer}")
            self.roll_back()
        with self.chaos.lock:
            self.chaos.outcomes[kind][outcome] += 1
        return outcome

    def name_of(self, error):
        return DISCONNECTED if self.connection is None else NAMES.get(error.args[0], repr(error))

    def send(self, text, *params):
        # Pausing inside transactions keeps some of them open at every fault, however light the load is.
        self.chaos.is_over.wait(self.rng.uniform(0, 2 * self.chaos.pause_s))
        options = self.options
        if text in ("COMMIT", "ROLLBACK"):
            self.options = {}
        function, arguments = (text, params[0]) if text.islower() else ("sql", (text, params))
        result = self.call(function, *arguments, options)
        if "transaction" in result:
            self.options = {"transaction": result["transaction"]}
        return result.get("rows", result.get("row_count"))

    def roll_back(self):
        """Ends the open transaction, if any, sometimes by closing the connection."""
        if self.options and self.connection and self.rng.random() < 0.8:
            with contextlib.suppress(OutcomeUnknown, Refused):
                self.send("ROLLBACK")
                return
        if self.options:
            self.disconnect()
        self.options = {}
