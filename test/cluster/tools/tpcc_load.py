"""Clients that run TPC-C under faults and record what they have committed, and a reader that checks its snapshots."""

import collections
import time

from harness import tpcc
from tools.transaction_client import DISCONNECTED, DONE, UNKNOWN, TransactionClient

WORKLOAD = tpcc.Workload()
# The beginning of the statement that makes an effect, and the query that lists such effects as its parameters.
EFFECTS = {
    "INSERT INTO orders": "SELECT o_w_id, o_d_id, o_id, o_c_id, o_ol_cnt FROM orders",
    "INSERT INTO history": "SELECT h_w_id, h_d_id, h_c_w_id, h_c_d_id, h_c_id, h_amount FROM history",
    "UPDATE orders": "SELECT o_w_id, o_d_id, o_id, o_carrier_id FROM orders WHERE o_carrier_id IS NOT NULL",
}
# Conditions 1 to 4 each concern one warehouse. These sums are equal only if commits on two replicasets are atomic.
SUMS = f"""SELECT (SELECT sum(w_ytd) FROM warehouse) - {WORKLOAD.warehouses * tpcc.DISTRICTS * 3_000_000},
    (SELECT sum(c_ytd_payment) - 1000 * count(*) FROM customer),
    (SELECT sum(s_ytd) FROM stock),
    (SELECT coalesce(sum(ol_quantity), 0) FROM order_line WHERE ol_o_id > {WORKLOAD.customers})"""


def stored_effects(db):
    return collections.Counter((kind, *row) for kind, query in EFFECTS.items() for row in db.sql(query))


class Terminal(TransactionClient):
    def __init__(self, chaos, number):
        super().__init__(chaos, number)
        self.acknowledged, self.in_doubt = collections.Counter(), collections.Counter()

    def work(self):
        outcome = self.attempt("TPC-C transactions", WORKLOAD.transaction(self.rng))
        if self.sent[-1] == ("COMMIT",) and outcome in (DONE, UNKNOWN, DISCONNECTED):
            effects = [(kind, *params) for text, *params in self.sent for kind in EFFECTS if text.startswith(kind)]
            (self.acknowledged if outcome == DONE else self.in_doubt).update(effects)


class Auditor(TransactionClient):
    def work(self):
        began = time.monotonic()
        self.audit()
        # The tables grow, and reading them must not become most of the load.
        self.chaos.is_over.wait(min(5 * (time.monotonic() - began), 3))

    def audit(self):
        """Returns whether both checks were completed."""
        found = []
        outcomes = {
            self.attempt("snapshots of conditions 1 to 4", tpcc.check(found)),
            self.attempt("snapshots of sums over replicasets", self.check_sums(found)),
        }
        for violation in found[:5]:
            self.violate(f"{self.instance.name}: {violation}")
        return outcomes == {DONE}

    @staticmethod
    def check_sums(found):
        ((received, paid, taken, ordered),) = yield (SUMS,)
        if received != paid or taken != ordered:
            found.append(f"received {received} and paid {paid}; taken from stock {taken} and ordered {ordered}")


def check_effects(db, loaded, terminals):
    """Yields violations. The tables must have every acknowledged effect, and no other unless its COMMIT is in doubt."""
    required = sum((terminal.acknowledged for terminal in terminals), loaded)
    allowed, stored = sum((terminal.in_doubt for terminal in terminals), required), stored_effects(db)
    yield from (f"acknowledged and lost: {effect}" for effect in required - stored)
    yield from (f"not committed and there: {effect}" for effect in stored - allowed)
