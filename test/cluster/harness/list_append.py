"""Records histories of transactions that append to lists and read them, and finds the anomalies in such a history.

Each appended element is unique, so the final lists give the order of each key's versions, and a read tells which
version it saw. That yields Adya's dependencies between committed transactions: write-write, write-read and read-write.
An anomaly is a cycle of them, or a read that no committed state explains.
"""

import collections
import dataclasses
import itertools
import math
import random

import tarantool

from harness.transactions import DISCONNECTED, READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE, is_error, outcome

TABLE = "CREATE TABLE lists (id INT PRIMARY KEY, items TEXT NOT NULL)"
COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"
ALLOWED = {
    READ_COMMITTED: {"G-single", "G-nonadjacent", "G2-item"},
    REPEATABLE_READ: {"G2-item"},
    SERIALIZABLE: set(),
}
KEYS_IN_USE = 6
# Old keys go out of use, so that lists stay short.
TRANSACTIONS_PER_KEY = 20


@dataclasses.dataclass(eq=False)
class Transaction:
    # ("append", key, element) and ("read", key, elements)
    operations: list = dataclasses.field(default_factory=list)
    state: str = COMMITTED
    # Positions in the order of all beginnings and acknowledgements.
    began: float = 0
    acknowledged: float = math.inf

    def appends(self):
        return [(key, value) for kind, key, value in self.operations if kind == "append"]


def _parse(items):
    return [int(word) for word in items.split()]


class History:
    def __init__(self, level):
        self.level, self.transactions, self.errors = level, [], collections.Counter()
        self._clock, self._elements = itertools.count(1), itertools.count(1)

    def committed_count(self):
        return sum(transaction.state == COMMITTED for transaction in self.transactions)

    def begin(self, session):
        transaction = Transaction(state=ABORTED, began=next(self._clock))
        self.transactions.append(transaction)
        session.begin(self.level)
        return transaction

    def read(self, session, transaction, key):
        rows = session.sql(f"SELECT items FROM lists WHERE id = {key}")
        transaction.operations.append(("read", key, _parse(rows[0][0]) if rows else []))

    def append(self, session, transaction, key):
        element = next(self._elements)
        transaction.operations.append(("append", key, element))
        if not session.sql(f"UPDATE lists SET items = items || ' {element}' WHERE id = {key}"):
            session.sql(
                f"INSERT INTO lists VALUES ({key}, ' {element}')"
                " ON CONFLICT (id) DO UPDATE SET items = lists.items || excluded.items"
            )

    def commit(self, session, transaction):
        result = outcome(session.sql, "COMMIT")
        if not is_error(result):
            transaction.state, transaction.acknowledged = COMMITTED, next(self._clock)
        elif result in ("UNKNOWN", DISCONNECTED):
            transaction.state = UNKNOWN
        return result

    def run_random(self, session, chance):
        """Runs one random transaction, and returns the name of its error, if any."""
        first = len(self.transactions) // TRANSACTIONS_PER_KEY
        keys = chance.choices(range(first, first + KEYS_IN_USE), k=chance.randint(2, 5))
        # Breaking a deadlock takes long, so most transactions lock in order.
        if chance.random() < 0.95:
            keys.sort()

        def run():
            transaction = self.begin(session)
            for key in keys:
                chance.choice((self.read, self.append))(session, transaction, key)
            return session.sql("ROLLBACK") if chance.random() < 0.05 else self.commit(session, transaction)

        result = outcome(run)
        if not is_error(result):
            return None
        self.errors[result] += 1
        return result

    def client(self, connect, seed):
        """Returns a step for a `Loop`. It runs random transactions, and calls `connect` again after a disconnect."""
        chance, session = random.Random(seed), None

        def step(_):
            nonlocal session
            try:
                session = session or connect()
            except (tarantool.error.Error, OSError):
                return
            error = self.run_random(session, chance)
            # After a failed COMMIT there is nothing left to roll back, and that error does not matter.
            if error and DISCONNECTED in (error, outcome(session.sql, "ROLLBACK")):
                session.close()
                session = None

        return step

    def anomalies(self, session):
        """Reads the final lists, and checks the history against them."""
        return anomalies(self.transactions, {key: _parse(items) for key, items in session.sql("SELECT * FROM lists")})


def anomalies(transactions, lists):
    """Returns an example of each kind of anomaly in a history that ended with these lists."""
    found = {}
    writers = {element: one for one in transactions for _, element in one.appends()}
    committed = _check_writes(transactions, lists, found)
    dependencies, anti_dependencies = {one: set() for one in transactions}, {one: set() for one in transactions}
    for elements in lists.values():
        for earlier, later in itertools.pairwise(elements):
            _add_edge(dependencies, writers[earlier], writers[later])
    if cycles := _cycles(dependencies):
        found["G0"] = cycles[0]
    for reader in committed:
        for key, seen in _checked_reads(reader, lists, writers, found):
            if seen:
                _add_edge(dependencies, writers[seen[-1]], reader)
            for element in lists.get(key, [])[len(seen) :][:1]:
                _add_edge(anti_dependencies, reader, writers[element])
    if "G0" not in found:
        found |= _classify_cycles(dependencies, anti_dependencies)
    return found


def _check_writes(transactions, lists, found):
    """Checks that exactly the committed transactions took effect, and returns them."""
    counts = collections.Counter((key, element) for key, elements in lists.items() for element in elements)
    committed = []
    for transaction in transactions:
        present = {counts[append] for append in transaction.appends()}
        if present - {0, 1}:
            found["duplicate write"] = transaction
        if transaction.state == ABORTED and any(present):
            found["G1a"] = transaction
        elif transaction.state == COMMITTED or any(present):
            committed.append(transaction)
            if 0 in present:
                found["lost write"] = transaction
    return committed


def _checked_reads(reader, lists, writers, found):
    """Checks each read by itself, and yields those that saw a version of the final list."""
    own = collections.defaultdict(list)
    for kind, key, seen in reader.operations:
        if kind == "append":
            own[key].append(seen)
            continue
        final = lists.get(key, [])
        if own[key] and seen[-len(own[key]) :] != own[key]:
            found["own write not seen"] = reader
        elif any(writers[element].state == ABORTED for element in seen):
            found["G1a"] = reader
        elif seen != final[: len(seen)]:
            found["incompatible order"] = reader
        elif seen and writers[seen[-1]] is not reader and dict(writers[seen[-1]].appends())[key] != seen[-1]:
            found["G1b"] = reader
        else:
            if any(writers[element].acknowledged < reader.began for element in final[len(seen) :]):
                found["stale read"] = reader
            yield key, seen


def _classify_cycles(dependencies, anti_dependencies):
    if cycles := _cycles(dependencies):
        return {"G1c": cycles[0]}
    found = {}
    for members in _cycles({one: dependencies[one] | anti_dependencies[one] for one in dependencies}):
        inner = {one: dependencies[one] & members for one in members}
        anti = {one: anti_dependencies[one] & members for one in members}
        # Snapshot isolation allows a cycle only if two read-write edges follow each other in it.
        nonadjacent = {one: inner[one].union(*(anti[other] for other in inner[one])) for one in members}
        if any(one in _reach(inner, anti[one], set()) for one in members):
            found["G-single"] = members
        else:
            found["G-nonadjacent" if _cycles(nonadjacent) else "G2-item"] = members
    return found


def _add_edge(graph, source, target):
    if source is not target:
        graph[source].add(target)


def _reach(graph, starts, excluded):
    reached, stack = set(starts), list(starts)
    while stack:
        new = graph[stack.pop()] - reached - excluded
        reached |= new
        stack.extend(new)
    return reached


def _cycles(graph):
    """Returns the strongly connected components of more than one node, by Kosaraju's algorithm."""
    finished, visited, stack = [], set(), [(node, False) for node in graph]
    while stack:
        node, is_finished = stack.pop()
        if is_finished:
            finished.append(node)
        elif node not in visited:
            visited.add(node)
            stack += [(node, True), *((target, False) for target in graph[node])]
    reverse = {node: set() for node in graph}
    for node, targets in graph.items():
        for target in targets:
            reverse[target].add(node)
    components, assigned = [], set()
    for node in reversed(finished):
        if node not in assigned:
            components.append(_reach(reverse, [node], assigned))
            assigned |= components[-1]
    return [component for component in components if len(component) > 1]
