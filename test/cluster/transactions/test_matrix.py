"""Everything that a transaction can hold, against each operation on its tables and each way to write.

A cell has a key of its own. Its *holder* takes something in an open transaction, and the operation runs. Then its
*rival* tries a write that conflicts with what is held, and the holder commits. Either may wait or fail, but the tables
must show exactly the writes that succeeded: no lost update, no orphan and no duplicate.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import re

import pytest

from harness import backups, wait_until
from harness.instance import ROOT
from harness.placement import add_tier, wait_settled
from harness.programs import deploy, task_spec
from harness.transactions import (
    READ_COMMITTED,
    REPEATABLE_READ,
    REPLICASETS,
    Session,
    is_error,
    outcome,
    wait_no_locks,
    waiting_transactions,
)
from harness.waiting import WAIT_S

PLACEMENTS = {"sharded": "", "global": "DISTRIBUTED GLOBALLY"}
COLUMNS = {
    "counter": "v INT, w INT DEFAULT 100",
    "parent": "v INT",
    "child": "v INT REFERENCES {placement}_parent",
    "code": "v INT UNIQUE",
}
TABLES = [f"{placement}_{kind}" for placement in PLACEMENTS for kind in COLUMNS]
COUNTERS = [f"{placement}_counter" for placement in PLACEMENTS]
# The tables counter and parent have the keys up to this one.
KEYS = 100
LONG = {"timeout": WAIT_S}

# The table that the rival writes, its verb, the holder's first statement, and its isolation level.
Hold = collections.namedtuple("Hold", "kind verb text level", defaults=[READ_COMMITTED])
HOLDS = {
    "row lock": Hold("counter", "update", "SELECT v FROM {}_counter WHERE id = $1 FOR UPDATE"),
    "own update": Hold("counter", "update", "UPDATE {}_counter SET v = v + 1 WHERE id = $1"),
    "own insert": Hold("counter", "insert", f"INSERT INTO {{}}_counter VALUES ($1 + {KEYS}, $1, 0)"),
    "snapshot": Hold("counter", "update", "SELECT v FROM {}_counter WHERE id = $1", REPEATABLE_READ),
    "parent of a child": Hold("parent", "delete", "INSERT INTO {}_child VALUES ($1, $1)"),
    "unique value": Hold("code", "insert", "INSERT INTO {}_code VALUES ($1, $1)"),
}


def by_sql(cell):
    texts = {
        "update": f"UPDATE {cell.table} SET v = v + 10 WHERE id = {cell.key}",
        "delete": f"DELETE FROM {cell.table} WHERE id = {cell.key}",
        "insert": f"INSERT INTO {cell.table} (id, v) VALUES ({cell.rival_key}, {cell.key})",
    }
    return cell.rival.sql(texts[cell.hold.verb], **LONG)


def by_crud(cell):
    return cell.rival.crud(cell.hold.verb, cell.table, *cell.arguments, **LONG)


def by_atomic(cell):
    code = "local verb, name, args = ... picodata.atomic(function() picodata.crud[verb](name, unpack(args)) end)"
    return cell.rival.lua(code, cell.hold.verb, cell.table, cell.arguments)


def by_box(cell):
    code = """local verb, name, key, args = ...
        local space, first = box.space[name], type(args[1]) == 'table' and args[1] or {key}
        table.insert(first, 1, picodata.bucket_id(name, key))
        space[verb](space, first, args[2])"""
    return cell.rival.lua(code, cell.hold.verb, cell.table, cell.rival_key, cell.arguments)


def by_task(cell):
    arguments = (cell.hold.verb, cell.table, cell.arguments)
    spec = task_spec("rival.write", cell.rival_key, *arguments, table=cell.table, attempts=1)
    task = cell.rival.call("task.run", spec, LONG)
    return task["state"] == "done" or next((code for code in REFUSALS if code in task["error"]), task["error"])


def by_import(cell):
    result = cell.rival.call("import_rows", cell.table, cell.arguments, LONG)
    return result["row_count"] or {20109: "DUPLICATE_KEY"}[result["errors"][0]["code"]]


WRITERS = {"sql": by_sql, "crud": by_crud, "atomic": by_atomic, "box": by_box, "task": by_task, "import": by_import}
# These write only the rows of their own master.
LOCAL_WRITERS = ("atomic", "box", "task")
REFUSALS = ("CONFLICT", "DUPLICATE_KEY", "FOREIGN_KEY_VIOLATION", "NEEDS_TRANSACTION")
CELLS = [
    (hold, placement, writer)
    for hold, placement, writer in itertools.product(HOLDS, PLACEMENTS, WRITERS)
    if (placement == "sharded" or writer not in LOCAL_WRITERS) and (writer != "import" or HOLDS[hold].verb == "insert")
]


class Cell:
    def __init__(self, key, hold, placement, writer):
        self.name, self.key, self.hold = f"{hold}, {placement}, {writer}", key, HOLDS[hold]
        self.placement, self.writer, self.table = placement, writer, f"{placement}_{self.hold.kind}"
        self.rival_key = key + KEYS * (self.hold.verb == "insert")
        row = [self.rival_key, key, key][: 3 if self.hold.kind == "counter" else 2]
        self.arguments = {"update": [key, [["+", "v", 10]]], "delete": [key], "insert": [row]}[self.hold.verb]

    def take(self, session):
        self.holder = session.begin(self.hold.level, idle_timeout=600)
        self.read = session.sql(self.hold.text.format(self.placement), self.key)

    def start_rival(self, session):
        self.rival = session
        self.written = session.thread.submit(outcome, WRITERS[self.writer], self)

    def commit(self):
        def write_back_and_commit():
            if isinstance(self.read, list):
                self.holder.sql(f"UPDATE {self.table} SET v = ? WHERE id = ?", self.read[0][0] + 1, self.key)
            return self.holder.sql("COMMIT")

        self.committed = outcome(write_back_and_commit)
        if self.holder.handle:
            self.holder.sql("ROLLBACK")

    def check(self, before, after):
        results = (self.committed, self.written.result())
        assert self.committed in (0, "CONFLICT", "DUPLICATE_KEY"), (self.name, results)
        assert not is_error(results[1]) or results[1] in REFUSALS, (self.name, results)
        (holder, rival), rows = (not is_error(result) for result in results), after[self.table]
        if self.hold.verb == "update" and self.key not in before[self.table]:
            assert (holder, self.key in rows) == (False, False), (self.name, results)
        elif self.hold.verb == "update":
            assert rows[self.key] == before[self.table][self.key] + holder + 10 * rival, (self.name, results)
        elif self.hold.verb == "delete":
            assert (self.key in after[f"{self.placement}_child"]) == holder, (self.name, results)
            assert not holder or (self.key in rows and not rival), (self.name, results)
        else:
            new = [key for key in (self.key, self.rival_key) if key in rows and key not in before[self.table]]
            assert len(new) == holder + rival <= 1, (self.name, results)


def fill(db, tables, value):
    for table in tables:
        db.sql(f"INSERT INTO {table} (id, v) SELECT n, {value} FROM generate_series(1, {KEYS}) n")


def create(db):
    texts = [
        f"CREATE TABLE {placement}_{kind} (id INT PRIMARY KEY, {columns.format(placement=placement)}) {clause}"
        for (placement, clause), (kind, columns) in itertools.product(PLACEMENTS.items(), COLUMNS.items())
    ]
    db.sql("; ".join(texts))


def alter(db, tables, *clauses):
    db.sql("; ".join(f"ALTER TABLE {table} {clause.format(table)}" for table in tables for clause in clauses))


def relocate(db, change):
    db.call("set_setting", "balance", True)
    db.sql(f"ALTER TABLE sharded_counter, sharded_parent, sharded_code {change} WAIT APPLIED GLOBALLY", **LONG)
    wait_settled(db)
    db.call("set_setting", "balance", False)


class Operations:
    """Those that replace the counters give them other values, so that a write from before them shows."""

    def __init__(self, cluster, folder):
        self.cluster, self.db, self.folder = cluster, cluster[-1], folder

    def nothing(self):
        pass

    def set_tier(self):
        relocate(self.db, "SET TIER eu")

    def rule(self):
        relocate(self.db, "ADD RULE every WHERE id > 0 IN TIER eu")

    def truncate(self):
        self.db.sql(f"TRUNCATE {', '.join(TABLES)}")

    def drop(self):
        self.db.sql(f"DROP TABLE {', '.join(TABLES)}")
        create(self.db)
        fill(self.db, COUNTERS, 100)

    def rename(self):
        alter(self.db, TABLES, "RENAME TO old_{}")
        create(self.db)
        fill(self.db, COUNTERS, 100)

    def swap_columns(self):
        alter(self.db, COUNTERS, "RENAME COLUMN v TO x", "RENAME COLUMN w TO v", "RENAME COLUMN x TO w")

    def conversion(self):
        alter(self.db, COUNTERS, "ALTER COLUMN v TYPE BIGINT USING v + 100")

    def primary_key(self):
        for clause in ("DROP CONSTRAINT {}_pkey", "ADD PRIMARY KEY (id)"):
            alter(self.db, ["sharded_counter"], clause)

    def trigger(self):
        """Its event is one that no rival causes, because only SQL could fire it."""
        self.db.sql("CREATE FUNCTION idle() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
        self.db.sql("; ".join(f"CREATE TRIGGER idle AFTER TRUNCATE ON {it} EXECUTE FUNCTION idle()" for it in TABLES))

    def restore(self):
        backups.back_up(self.db, self.folder / "backup")
        for table in COUNTERS:
            self.db.sql(f"DROP TABLE {table}")
            backups.restore(self.db, self.folder / "backup", "--table", table)

    def switchover(self):
        self.db.call("switchover", REPLICASETS[0])
        self.cluster.wait_ready().wait_in_sync()

    def stop(self):
        master = self.cluster.master_of(REPLICASETS[0])
        master.stop()
        master.start()
        self.cluster.wait_ready().wait_in_sync()

    def bucket_move(self):
        """This one is last, because it leaves a replicaset empty. The old copies stay for the holders' snapshots."""
        self.db.call("set_setting", "balance", True)
        self.db.call("set_weight", REPLICASETS[0], 0)
        wait_until(lambda: not self.db.replicaset(REPLICASETS[0])["buckets"], "the buckets to move", 400)


OPERATIONS = [name for name in vars(Operations) if not name.startswith("_")]
# Each move waits 10 s for its holders. test_sessions.py has a short test.
SLOW = ("bucket_move",)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Two replicasets of two instances. The last instance is alone in the tier eu, and coordinates the holders."""
    cluster = shared_factory.cluster(4, replication_factor=2).start().wait_balanced()
    add_tier(cluster, "eu", 1, "replication_factor = 1, bucket_count = 700")
    cluster[0].call("set_setting", "balance", False)
    deploy(cluster[0], "rival", "function role.tasks.write(tx, verb, name, args) tx[verb](name, unpack(args)) end")
    return cluster


def instance_of_rival(cluster, cell):
    if cell.writer not in LOCAL_WRITERS:
        return cluster[0]
    bucket = cluster[-1].call("bucket_id", cell.table, cell.rival_key)
    owner = "SELECT replicaset FROM _pico_bucket WHERE ? BETWEEN first_bucket AND last_bucket"
    return cluster.master_of(cluster[-1].sql(owner, bucket)[0][0])


def contents(db):
    return {table: dict(db.sql(f"SELECT id, v FROM {table}")) for table in TABLES}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("name", [pytest.param(it, marks=[pytest.mark.soak] * (it in SLOW)) for it in OPERATIONS])
def test_what_a_transaction_holds_survives_an_operation_or_fails_it(cluster, tmp_path, name):
    db, cells = cluster[-1], [Cell(key, *cell) for key, cell in enumerate(CELLS, 1)]
    db.sql(f"DROP TABLE IF EXISTS {', '.join(prefix + table for prefix in ('', 'old_') for table in TABLES)}")
    create(db)
    fill(db, [*COUNTERS, "sharded_parent", "global_parent"], 0)
    with contextlib.ExitStack() as sessions:
        for cell in cells:
            cell.take(sessions.enter_context(contextlib.closing(Session(db))))
        getattr(Operations(cluster, tmp_path), name)()
        before = contents(db)
        for cell in cells:
            cell.start_rival(sessions.enter_context(contextlib.closing(Session(instance_of_rival(cluster, cell)))))
        wait_until(
            lambda: sum(not cell.written.done() for cell in cells) <= len(waiting_transactions(db)),
            "each rival to end or to wait for a lock",
        )
        for cell in cells:
            cell.commit()
        concurrent.futures.wait([cell.written for cell in cells])
    after = contents(db)
    for cell in cells:
        cell.check(before, after)
    if name == "nothing":
        locking = [cell for cell in cells if cell.placement == "sharded" and cell.hold.level == READ_COMMITTED]
        assert [cell.name for cell in locking if is_error(cell.committed)] == []
    wait_no_locks(db)
    if name == "bucket_move":
        wait_settled(db)


# The kinds of schema changes and the public functions, by the operation or the writer that stands for them.
COVERED_BY = {
    "set_tier": "SetTier",
    "rule": "AddRule DropRule",
    "truncate": "Truncate crud.truncate",
    "drop": "DropTable Database drop_table",
    "rename": "RenameTable Namespace",
    "swap_columns": "AddColumn AddFilledColumn DropColumn RenameColumn",
    "conversion": "Convert SetType Type",
    "primary_key": "AddPrimaryKey DropPrimaryKey",
    "trigger": "Trigger",
    "restore": "restore_step",
    "switchover": "switchover",
    "stop": "recover",
    "bucket_move": "balance expel set_labels set_weight",
    "sql": "sql console_sql call role.call role.deploy role.rollback role.drop",
    "crud": r"crud.(insert|replace|upsert)(_object)?(_many)? crud.update crud.delete",
    "task": "task.(run|submit|retry|finish) schedule.(run|set)",
    "import": "import_rows",
}
# These leave the stored rows of users' tables as they are.
HARMLESS = """AlterTable Batch Comment SetComment Sequence Create(Table|Index|View|Sequence|Routine|Extension)
    Drop(Index|View|Sequence|Routine|Extension|NotNull|Check|ForeignKey) Rename(Routine|Index|Constraint|View)
    Set(Default|NotNull|Durability|Domain) Add(Check|ForeignKey|GlobalUnique|UniqueUsingIndex) RequestValidation
    MarkValid MarkNotValid Readers backup backup_step bucket_id cancel create_index create_table
    crud.(count|cut_rows|get|len|max|min|select)
    export_rows help load options plan queries reset_statements role.(configure|status) rotate_secret
    schedule.(drop|pause|resume) set_setting settings sizes start status
    task.(cancel|claim|extend|fail|get|pause|resume|set_queue|wait)"""


def test_each_schema_change_and_public_function_is_in_the_matrix_or_harmless():
    model = "".join((ROOT / "src/model/src" / file).read_text() for file in ("schema.rs", "location.rs"))
    enums = re.findall(r"pub enum (?:SchemaChange|Alteration|TieringChange) \{(.*?)\n\}", model, re.DOTALL)
    functions = re.findall(r'\("picodata\.(?!peer\.)([\w.]+)"', (ROOT / "src/module/src/functions.rs").read_text())
    names = {*re.findall(r"^    ([A-Z]\w+)", "".join(enums), re.MULTILINE), *functions}
    patterns = " ".join([*COVERED_BY.values(), HARMLESS]).split()
    assert [name for name in names if not any(re.fullmatch(pattern, name) for pattern in patterns)] == []
    assert [pattern for pattern in patterns if not any(re.fullmatch(pattern, name) for name in names)] == []
    assert set(COVERED_BY) <= {*OPERATIONS, *WRITERS}
