"""The tables and the random transactions. `@` in a name stands for the number of the worker that owns the table."""

import dataclasses
import operator

from harness.transactions import SERIALIZABLE, values

TABLES = {
    "plain@": "id INT PRIMARY KEY, v INT",
    "other@": "id INT PRIMARY KEY, v INT",
    "coded@": "id INT PRIMARY KEY, v INT, code INT UNIQUE",
    "parent@": "id INT PRIMARY KEY, v INT",
    "item@": "id INT PRIMARY KEY, v INT, ref INT REFERENCES parent@ ON DELETE CASCADE",
    "note@": "id INT PRIMARY KEY, v INT, ref INT REFERENCES parent@ ON DELETE SET NULL",
    "bill@": "id INT PRIMARY KEY, v INT, ref INT REFERENCES parent@",
}
CHILDREN = ("item@", "note@", "bill@")
# The tables of one interleaving. They are few, so that its transactions meet.
FAMILIES = [["plain@"], *[["plain@", "other@"]] * 2, *[["coded@"]] * 2]
FAMILIES += [["parent@", child] for child in ("item@", *CHILDREN)]
KEY_COUNT = 8

# Statements by their kinds. Each condition has a range of keys, so that PostgreSQL locks rows in their order too.
COMMON = [
    ("select", "SELECT * FROM {t} WHERE {rows} ORDER BY id"),
    ("select", "SELECT count(*), sum(a.v + b.v) FROM {t} a JOIN {u} b USING (id)"),
    ("lock", "SELECT * FROM {t} WHERE {rows} ORDER BY id {lock}"),
    ("lock", "SELECT * FROM {t} WHERE {rows} ORDER BY id DESC LIMIT 2 {lock}"),
    ("update", "UPDATE {t} SET v = v + {n} WHERE {rows}"),
    ("update", "UPDATE {t} SET v = v * 2 + 1 WHERE {rows} RETURNING *"),
    ("delete", "DELETE FROM {t} WHERE {rows} RETURNING *"),
    ("insert", "INSERT INTO {t} VALUES {new}"),
    ("skip", "INSERT INTO {t} VALUES {new} ON CONFLICT DO NOTHING"),
    ("upsert", "INSERT INTO {t} VALUES {new} ON CONFLICT (id) DO UPDATE SET v = {t}.v + excluded.v RETURNING *"),
]
OF_CHILD = [("refer", "UPDATE {t} SET ref = {parent} WHERE {rows}")] * 3
WITH_SUBQUERIES = [
    ("update", "UPDATE {t} SET v = v + (SELECT count(*) FROM {u} WHERE v > {n}) + 1 WHERE {rows} RETURNING *"),
    ("update", "UPDATE {t} a SET v = a.v + b.v + 1 FROM {u} b WHERE a.id = b.id AND a.{keys} RETURNING a.*"),
    ("delete", "DELETE FROM {t} a WHERE {keys} AND v > (SELECT v FROM {u} WHERE id = a.id)"),
    ("lock", "SELECT * FROM {t} a JOIN {u} b USING (id) WHERE a.{keys} ORDER BY id FOR UPDATE OF a"),
    ("lock", "SELECT * FROM {t} WHERE {keys} AND v <= (SELECT max(v) FROM {u}) ORDER BY id {lock}"),
]
SPECIAL = {
    "plain@": [("update", "UPDATE {t} SET v = v + 3 WHERE id = (SELECT max(id) FROM {t} WHERE v < {n}) RETURNING *")],
    "other@": [],
    "coded@": [
        *[("recode", "UPDATE {t} SET code = {code} WHERE id = {key}")] * 2,
        ("delete", "DELETE FROM {t} WHERE code = {code} RETURNING *"),
        ("upsert", "INSERT INTO {t} VALUES ({key}, 1, {code}) ON CONFLICT (code) DO UPDATE SET v = {t}.v + 1"),
    ],
    "parent@": [("delete", "DELETE FROM {t} WHERE id = {parent} RETURNING *")] * 4,
    **dict.fromkeys(CHILDREN, OF_CHILD),
}


@dataclasses.dataclass(frozen=True)
class Statement:
    text: str
    kind: str = "control"
    table: str = ""
    # The primary keys that it may write or lock in that table.
    keys: frozenset = frozenset()


COMMIT, ROLLBACK, SAVEPOINT, ROLLBACK_TO = map(Statement, ("COMMIT", "ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s"))


class Generator:
    """`keys` are ascending, and on alternating replicasets."""

    def __init__(self, rng, keys, level):
        self.rng, self.keys, self.level = rng, keys, level
        self.tables = rng.choice(FAMILIES)
        self.parents = rng.sample(keys, 2)

    def _rows(self, table, keys):
        codes = self.rng.sample(range(KEY_COUNT * 2), len(keys))
        third = codes if table == "coded@" else self.rng.choices(self.parents, (3, 1), k=len(keys))
        rows = [(key, self.rng.randint(1, 5), last) for key, last in zip(sorted(keys), third, strict=True)]
        return values(row[: TABLES[table].count(",") + 1] for row in rows)

    def first_rows(self):
        keys = {table: {*self.parents, *self.rng.sample(self.keys, self.rng.randint(2, 7))} for table in self.tables}
        return "; ".join(f"INSERT INTO {table} VALUES {self._rows(table, keys[table])}" for table in self.tables)

    def statement(self):
        rng, tables = self.rng, self.rng.sample(self.tables, len(self.tables))
        table, key = tables[0], rng.choice(self.keys + self.parents * 2)
        kind, text = rng.choice(COMMON + SPECIAL[table] + (WITH_SUBQUERIES if "other@" in tables else []))
        sign, compare = rng.choice([("=", operator.eq), (">=", operator.ge), ("<=", operator.le)])
        keys, in_range = f"id {sign} {key}", [other for other in self.keys if compare(other, key)]
        new, parent = (
            rng.sample(self.keys, 1 if kind == "insert" else rng.choice((1, 1, 3))),
            rng.choice([*self.parents, key]),
        )
        scopes = {"{new}": new, "{rows}": in_range, "{keys}": in_range, "= {key}": [key], "{parent}": [parent]}
        scope = next((scope for field, scope in scopes.items() if field in text), self.keys)
        # No serial order explains a row that was skipped.
        wait = rng.choice(["", "", "", " NOWAIT", "" if self.level == SERIALIZABLE else " SKIP LOCKED"])
        text = text.format(
            t=table,
            u=tables[-1],
            key=key,
            keys=keys,
            rows=keys + rng.choice(["", "", " AND v % 2 = 1", " AND v < 5"]),
            n=rng.randint(1, 5),
            code=rng.randrange(KEY_COUNT * 2),
            parent=parent,
            new=self._rows(table, new),
            lock=f"FOR {rng.choice(['UPDATE', 'UPDATE', 'NO KEY UPDATE', 'SHARE', 'KEY SHARE'])}{wait}",
        )
        return Statement(text, kind, table, frozenset(scope))

    def transaction(self):
        """Returns the statements that follow BEGIN."""
        statements = [self.statement() for _ in range(self.rng.randint(2, 4))]
        if self.rng.random() < 0.4:
            first, last = sorted(self.rng.sample(range(len(statements) + 1), 2))
            end = [ROLLBACK_TO] if self.rng.random() < 0.6 else []
            statements[first:last] = [SAVEPOINT, *statements[first:last], *end]
        return [*statements, COMMIT if self.rng.random() < 0.85 else ROLLBACK]
