"""Checks exactly-once tasks under faults: `python -m tools.ledger --tasks 100000`. A short run is part of the tests.

Each task adds to a balance, writes an entry on its key, and submits a follow-up on another key. Meanwhile masters
are killed, paused and partitioned, buckets move, the tables change tier, the role is upgraded, handlers raise, spin,
hang and crash their processes, and clients retry requests that got no response. At the end all effects are counted.
"""

import argparse
import collections
import itertools
import time

from harness import network, wait_until
from harness.programs import CRASH, deploy, task_spec, wait_idle
from tools.chaos import Chaos, Client, OutcomeUnknown, Refused
from tools.faults import KINDS, SETTLE_S, kept_on_failure, running_cluster

ACCOUNTS, CLIENTS = 1000, 6
FAULTS = ["kill_master", "kill_leader", "pause_master", "hand_over", "move", "set_tier", "upgrade", "crash", "hang"]
TABLES = """CREATE TABLE balances (account INT PRIMARY KEY, total BIGINT);
CREATE TABLE entries (account INT, n INT, times INT, PRIMARY KEY (account, n)) DISTRIBUTED BY (account);"""
# A follow-up's entry has the negated number of its parent task. Files record events that a rollback must not erase.
ROLE = """
local function book(tx, n)
    tx.upsert('balances', {tx.key, n}, {{'+', 'total', n}})
    tx.upsert('entries', {tx.key, n, 1}, {{'+', 'times', 1}})
end
local function mark(name, line)
    local file = assert(io.open('FOLDER/' .. name, 'a')) file:write(line, '\\n') file:close()
end
local function pay(tx, n, other)
    book(tx, n)
    tx.submit{task = 'ledger.book', table = 'balances', key = other, args = {-n}}
    if tx.attempt == 1 and n % 97 == 0 then error('bad luck') end
    while tx.attempt == 1 and n % 4999 == 0 do end
end
local function fatal_once(deed)
    return function(tx, n, other)
        pay(tx, n, other)
        if not io.open('FOLDER/' .. n) then mark(n, '') deed() end
    end
end
role.tasks.book, role.tasks.pay = book, pay
role.tasks.compute = {compute = function() fiber.sleep(0.005) end, apply = function(tx) pay(tx, unpack(tx.args)) end}
role.tasks.once = {semantics = 'at_most_once', run = function(tx, n, other) mark('begun', n) pay(tx, n, other) end}
role.tasks.crash = fatal_once(function() CRASH end)
role.tasks.hang = fatal_once(function() return ('a'):rep(30000):find('.-.-.-b') end)
"""


def accounts_of(n):
    return n % ACCOUNTS, (n * 7 + 1) % ACCOUNTS


class Payer(Client):
    def work(self):
        self.submit(self.rng.choices(["pay", "compute", "once"], [7, 2, 1])[0])
        time.sleep(CLIENTS / self.chaos.rate)

    def submit(self, handler):
        n = next(self.chaos.values)
        account, other = accounts_of(n)
        task = task_spec(f"ledger.{handler}", account, n, other, table="balances", idempotency_key=str(n))
        while n not in self.chaos.submitted:
            try:
                self.call("task.submit", task)
                self.chaos.submitted[n] = handler
            except OutcomeUnknown:
                self.count("unknown")
            except Refused:
                self.count("refused")


class Ledger(Chaos):
    def __init__(self, cluster, net, seed, folder, rate):
        super().__init__(cluster, net, seed)
        self.folder, self.rate, self.submitted, self.versions = folder, rate, {}, itertools.count(1)

    def upgrade(self):
        code, more = ROLE.replace("FOLDER", str(self.folder)).replace("CRASH", CRASH), {"migrations/1.sql": TABLES}
        version = str(next(self.versions))
        wait_until(lambda: deploy(self.cluster[0], "ledger", code, version, more=more), "the upgrade", SETTLE_S)

    def move(self):
        """Starts a move without waiting for it, so that the next fault hits the moving buckets."""
        gateway, weight = self.cluster[0], [1, 3][self.report.faults["move"] % 2]
        gateway.call("set_weight", gateway.status()["replicasets"][0]["name"], weight)

    def set_tier(self):
        text = f"ALTER TABLE balances, entries SET TIER {['default', 'eu'][self.report.faults['set_tier'] % 2]}"
        wait_until(lambda: self.cluster[0].call("sql", text), "the last change of tier to end", SETTLE_S)

    def crash(self, handler="crash"):
        Payer(self, -1).submit(handler)
        for victim in wait_until(lambda: [i for i in self.cluster if not i.is_running()], "a process to end", 120):
            victim.exit_code()
            victim.start()

    def hang(self):
        self.crash("hang")

    def run(self, tasks):
        """Cycles through all faults until `tasks` tasks are submitted. Returns a summary line."""
        self.upgrade()
        payers, faults = [Payer(self, n) for n in range(CLIENTS)], FAULTS + (KINDS["partitions"] if self.net else [])
        for payer in payers:
            payer.start()
        try:
            while len(self.submitted) < tasks:
                for name in self.rng.sample(faults, len(faults)):
                    self.report.faults[name] += 1
                    getattr(self, name)()
                    self.cluster.wait_ready(SETTLE_S)
                    self.cluster.wait_in_sync(SETTLE_S)
        finally:
            # Also after a timeout, which must not hide a lost task.
            self.is_over.set()
            for payer in payers:
                payer.join(SETTLE_S)
            states, report = dict(self.audit(self.cluster[0])), self.report
        return f"{states}; calls repeated: {report.unknown + report.refused}; faults: {dict(report.faults)}"

    def audit(self, db):
        # Masters are counted one by one, so a follow-up that moves between two of them can be missed once.
        for _ in range(2):
            wait_idle(db, 180)
        db.call("set_setting", "sql_rows_max", 10_000_000)
        text = "SELECT CAST(idempotency_key AS INT), state, error FROM _pico_task WHERE idempotency_key IS NOT NULL"
        tasks, entries, balances = db.sql(text), set(), collections.Counter()
        assert sorted(n for n, *_ in tasks) == sorted(self.submitted), "tasks are missing, or there twice"
        for n, state, error in tasks:
            if state != "done":
                assert self.submitted[n] == "once" and state in ("dead", "lost"), (n, state, error)
                continue
            for account, amount in zip(accounts_of(n), (n, -n), strict=True):
                entries.add((account, amount, 1))
                balances[account] += amount
        wrong = entries ^ {tuple(row) for row in db.sql("SELECT account, n, times FROM entries")}
        assert not wrong, sorted(wrong)[:20]
        assert dict(db.sql("SELECT account, total FROM balances")) == dict(balances)
        ((n, times),) = collections.Counter((self.folder / "begun").read_text().split()).most_common(1)
        assert times == 1, f"task {n} began {times} times"
        return collections.Counter(state for _, state, _ in tasks)


def run(folder, tasks, seed, rate):
    with running_cluster(folder, not network.unavailable_reason(), has_tiers=True, memtx_memory=1 << 30) as (
        cluster,
        net,
    ):
        return Ledger(cluster, net, seed, folder, rate).run(tasks)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=3000, help="the maximum number of tasks per second")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args()
    print(f"seed {options.seed}")
    with kept_on_failure("picodata-ledger-") as folder:
        print(run(folder, options.tasks, options.seed, options.rate))


if __name__ == "__main__":
    main()
