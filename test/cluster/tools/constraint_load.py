"""Writers that contend for a few parents, children and unique values, and a reader that looks for orphans and
duplicates. The writers use SQL, crud, procedures and tasks."""

import collections

from harness.programs import deploy, task_spec
from harness.transactions import LEVELS, outcome
from tools.transaction_client import CAUSED_BY_FAULTS, TransactionClient

PARENTS, CHILDREN, VALUES = 8, 16, 8
# Each table has an id and a reference, or in `parents` and `uniques` a value. `near` is in the bucket of its parent.
TABLES = {
    "parents": "(id INT PRIMARY KEY, ref INT)",
    "kinds": "(id INT PRIMARY KEY, ref INT) DISTRIBUTED GLOBALLY",
    "near": "(id INT, ref INT REFERENCES parents, PRIMARY KEY (ref, id)) DISTRIBUTED BY (ref)",
    "far": "(id INT PRIMARY KEY, ref INT REFERENCES parents DEFERRABLE INITIALLY DEFERRED)",
    "cascaded": "(id INT PRIMARY KEY, ref INT REFERENCES parents ON DELETE CASCADE)",
    "nulled": "(id INT PRIMARY KEY, ref INT REFERENCES parents ON DELETE SET NULL)",
    "of_kind": "(id INT PRIMARY KEY, ref INT REFERENCES kinds)",
    "uniques": "(id INT PRIMARY KEY, ref INT UNIQUE)",
}
PARENT_OF = {**dict.fromkeys(["near", "far", "cascaded", "nulled"], "parents"), "of_kind": "kinds"}
# Few children restrict the deletion of their parent, so that many deletions succeed.
RESTRICTING = ("near", "far", "of_kind")
STATEMENTS = {
    "insert": "INSERT INTO {} VALUES ($1, $2)",
    "update": "UPDATE {} SET ref = $2 WHERE id = $1",
    "delete": "DELETE FROM {} WHERE id = $1 AND $2 >= 0",
}
ALL_ROWS = " UNION ALL ".join(f"SELECT '{name}', id, ref FROM {name}" for name in TABLES)
# The write of a task's `tx` is refused on these tables, which must not leave anything behind either.
ROLE = """
role.tasks.computed = {attempts = 1, compute = function(task)
    return picodata.crud[task.args[1]](unpack(task.args, 2)) ~= nil
end}
role.tasks.direct = {attempts = 1, run = function(tx, verb, ...) return tx[verb](...) ~= nil end}
"""
LUA_PROCEDURE = """CREATE PROCEDURE in_lua(statement TEXT, a INT, b INT) LANGUAGE lua AS $$
    return picodata.transaction(function() return picodata.sql(statement, {a, b}).row_count end, {timeout = 5})
$$"""


def prepare(db):
    for name, definition in TABLES.items():
        db.sql(f"CREATE TABLE {name} {definition}")
        for verb, text in STATEMENTS.items():
            body = text.format(name).replace("$1", "a").replace("$2", "b")
            body = f"BEGIN PERFORM 1 FROM parents WHERE id = b; {body}; END"
            db.sql(f"CREATE PROCEDURE {verb}_{name}(a INT, b INT) LANGUAGE plpgsql AS $$ {body} $$")
    db.sql(LUA_PROCEDURE)
    deploy(db, "writer", ROLE)


class Change(collections.namedtuple("Change", "verb table id ref")):
    @classmethod
    def random(cls, rng):
        table = rng.choice([*TABLES, "parents", "parents", "uniques", "uniques"])
        verb = rng.choice(["insert", "delete"] if table in ("parents", "kinds", "near") else list(STATEMENTS))
        if table in ("parents", "kinds"):
            return cls(verb, table, rng.randrange(PARENTS), 0)
        ids = 1 if table == "near" else PARENTS // 2 if table in RESTRICTING else CHILDREN
        return cls(verb, table, rng.randrange(ids), rng.randrange(VALUES if table == "uniques" else PARENTS))

    def key(self):
        return [self.ref, self.id] if self.table == "near" else [self.id]

    def as_sql(self):
        return STATEMENTS[self.verb].format(self.table), self.id, self.ref

    def crud_arguments(self):
        rest = {"insert": [[self.id, self.ref]], "update": [self.key(), [["=", "ref", self.ref]]]}
        return [self.table, *rest.get(self.verb, [self.key()])]

    def as_crud(self):
        return f"crud.{self.verb}", self.crud_arguments()

    def as_procedure(self):
        return f"CALL {self.verb}_{self.table}($1, $2)", self.id, self.ref

    def as_lua_procedure(self):
        return "CALL in_lua($1, $2, $3)", *self.as_sql()

    def as_task(self, handler="computed"):
        table = "parents" if self.table == "kinds" else self.table
        spec = task_spec(f"writer.{handler}", self.key(), self.verb, *self.crud_arguments(), table=table)
        return "task.submit", [spec]


class Writer(TransactionClient):
    EXPECTED_ERRORS = CAUSED_BY_FAULTS | {"DUPLICATE_KEY", "FOREIGN_KEY_VIOLATION"}

    def work(self):
        change = Change.random(self.rng)
        requests = {
            "SQL": [change.as_sql()],
            "crud": [change.as_crud()],
            "procedures": [self.rng.choice([change.as_procedure, change.as_lua_procedure])()],
            "tasks": [change.as_task(self.rng.choices(["computed", "direct"], [4, 1])[0])],
            "transactions": self.transaction(),
        }
        way = self.rng.choice(list(requests))
        self.attempt(f"writes by {way}", (request for request in requests[way]))

    def transaction(self):
        yield (f"BEGIN ISOLATION LEVEL {self.rng.choice(LEVELS)}",)
        for _ in range(self.rng.randint(1, 3)):
            form = self.rng.choice([Change.as_sql, Change.as_crud, Change.as_procedure, Change.as_task])
            yield form(Change.random(self.rng))
        yield ("COMMIT",)


class Reader(TransactionClient):
    def work(self):
        self.chaos.is_over.wait(10 * self.chaos.pause_s)
        self.attempt("snapshots of constraints", self.check())

    def check(self):
        """Reads all tables in one statement, or one after the other in a transaction's snapshot."""
        if self.rng.random() < 0.5:
            rows = yield (ALL_ROWS,)
        else:
            rows = []
            yield ("BEGIN ISOLATION LEVEL REPEATABLE READ",)
            for text in ALL_ROWS.split(" UNION ALL "):
                rows += yield (text,)
            yield ("COMMIT",)
        for fault in faults_in(rows):
            self.violate(f"{self.instance.name}: {fault}, read by {self.sent[0][0][:20]}...: {rows}")


def faults_in(rows):
    ids = {(table, key) for table, key, _ in rows}
    for table, key, ref in rows:
        if table in PARENT_OF and ref is not None and (PARENT_OF[table], ref) not in ids:
            yield f"row {key} of {table} lacks its parent {ref}"
    keys = collections.Counter((table, key, ref if table == "near" else None) for table, key, ref in rows)
    values = collections.Counter(("unique value", ref) for table, _, ref in rows if table == "uniques")
    yield from (f"{what} exists {count} times" for what, count in (keys + values).items() if count > 1)


def check_at_rest(db):
    """Yields violations. The unique index must refuse exactly the values that the table has."""
    rows = db.sql(ALL_ROWS)
    yield from faults_in(rows)
    owners = {ref: key for table, key, ref in rows if table == "uniques"}
    for value in range(VALUES):
        found = db.sql("SELECT id FROM uniques WHERE ref = ?", value)
        inserted = outcome(db.sql, "INSERT INTO uniques VALUES (?, ?)", CHILDREN + value, value)
        if (found, inserted) != (([[owners[value]]], "DUPLICATE_KEY") if value in owners else ([], 1)):
            yield f"the unique value {value} of row {owners.get(value)}: a lookup found {found}, an insert {inserted}"
