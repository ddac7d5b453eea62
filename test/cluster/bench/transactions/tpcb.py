"""TPC-B's transaction as pgbench runs it: four tables, and five statements in separate calls."""

import dataclasses
import re

TELLERS_PER_BRANCH = 10
BATCH_ROWS = 50_000
SUMS = {"accounts": "abalance", "tellers": "tbalance", "branches": "bbalance", "history": "delta"}
STATEMENTS = [
    "UPDATE pgbench_accounts SET abalance = abalance + $4 WHERE aid = $1",
    "SELECT abalance FROM pgbench_accounts WHERE aid = $1",
    "UPDATE pgbench_tellers SET tbalance = tbalance + $4 WHERE tid = $2",
    "UPDATE pgbench_branches SET bbalance = bbalance + $4 WHERE bid = $3",
    "INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES ($2, $3, $1, $4, CURRENT_TIMESTAMP)",
]


def with_own_parameters(statement):
    """Returns the text with its parameters as question marks, and their positions among those of the transaction."""
    return re.sub(r"\$\d", "?", statement), [int(number) - 1 for number in re.findall(r"\$(\d)", statement)]


@dataclasses.dataclass(frozen=True)
class Workload:
    branches: int
    accounts: int

    def setup(self):
        """Returns the statements that create and fill the tables."""

        def series(first, end):
            return f"FROM generate_series({first}, {end - 1}) AS series(n)"

        branch = f"n % {self.branches}"
        return [
            "CREATE TABLE pgbench_branches (bid INT PRIMARY KEY, bbalance INT, filler TEXT)",
            "CREATE TABLE pgbench_tellers (tid INT PRIMARY KEY, bid INT, tbalance INT, filler TEXT)",
            "CREATE TABLE pgbench_accounts (aid INT PRIMARY KEY, bid INT, abalance INT, filler TEXT)",
            "CREATE TABLE pgbench_history (tid INT, bid INT, aid INT, delta INT, mtime TIMESTAMP, filler TEXT)",
            f"INSERT INTO pgbench_branches (bid, bbalance) SELECT n, 0 {series(0, self.branches)}",
            f"INSERT INTO pgbench_tellers (tid, bid, tbalance) SELECT n, {branch}, 0 {series(0, self.tellers())}",
            *(
                f"INSERT INTO pgbench_accounts SELECT n, {branch}, 0, repeat(' ', 84)"
                f" {series(first, min(first + BATCH_ROWS, self.accounts))}"
                for first in range(0, self.accounts, BATCH_ROWS)
            ),
        ]

    def tellers(self):
        return self.branches * TELLERS_PER_BRANCH

    def values(self):
        """The parameters of `STATEMENTS` are random numbers below these."""
        return self.accounts, self.tellers(), self.branches, 1000


def check(database):
    """Raises unless each table has the same sum."""
    sums = {name: database.sql(f"SELECT sum({column}) FROM pgbench_{name}")[0][0] for name, column in SUMS.items()}
    if len(set(sums.values())) != 1:
        raise RuntimeError(f"the sums differ: {sums}")
