"""`picodata backup --cluster`, `backup --check` and `restore`. faults/test_backup_chaos.py adds load and faults."""

import hashlib
import json
import os
import shutil
import signal

import pytest
import tarantool

from harness import backups, cli, placement, programs, wait_until
from harness.backups import Snapshot, back_up, fail, restore, succeed
from harness.errors import expect_error
from harness.http import wait_health, with_http
from harness.programs import Client

# A value of each type that a sharding key can have.
KEY = {
    "BOOLEAN": "true", "SMALLINT": "-2", "INT": "70000", "BIGINT": "-5000000000", "UNSIGNED": "7", "REAL": "0.1",
    "DOUBLE PRECISION": "3", "DECIMAL(30, 5)": "1.5", "CHAR(5)": "a ", "VARCHAR(9)": "ё", "TEXT": "", "BYTEA": "b",
    "UUID": "0f07fabf-7a07-4ba8-b9a2-91626c5486ed", "DATE": "1960-01-02", "TIME": "01:02:03.5",
    "TIMESTAMP": "1900-01-01 01:02:03", "TIMESTAMPTZ": "2100-01-01 01:02:03+04",
}  # fmt: skip
KEY_COLUMNS = ", ".join(f"c{n} {name}" for n, name in enumerate(KEY))
INSERT_KEY = "INSERT INTO typed VALUES (" + ", ".join(f"CAST('{text}' AS {name})" for name, text in KEY.items()) + ")"
SCHEMA = [
    "CREATE TABLE countries (code TEXT PRIMARY KEY, name TEXT UNIQUE) DISTRIBUTED GLOBALLY",
    """CREATE TABLE customers (country TEXT REFERENCES countries, id INT, mail TEXT UNIQUE, PRIMARY KEY (country, id))
        DISTRIBUTED BY (country, id)""",
    "ALTER TABLE customers ADD RULE germans WHERE country IN ('DE') IN TIER eu WAIT APPLIED GLOBALLY",
    f"CREATE TABLE typed ({KEY_COLUMNS}, PRIMARY KEY ({', '.join(f'c{n}' for n in range(len(KEY)))}))",
    INSERT_KEY,
    "CREATE SEQUENCE numbers",
    """CREATE TABLE orders (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, country TEXT, customer INT, gone INT,
        price INT CHECK (price > 0), number BIGINT DEFAULT nextval('numbers'),
        FOREIGN KEY (country, customer) REFERENCES customers)""",
    'CREATE TABLE "a/b ё" (at TIMESTAMP, what JSON, amount DECIMAL(9, 2), u UUID) USING vinyl',
    "CREATE TABLE done (country TEXT, id INT, times INT, PRIMARY KEY (country, id)) DISTRIBUTED BY (country, id)",
    "ALTER TABLE done ADD RULE germans WHERE country IN ('DE') IN TIER eu WAIT APPLIED GLOBALLY",
    "INSERT INTO countries VALUES ('DE', 'Germany'), ('US', 'United States')",
    "INSERT INTO customers SELECT code, n, code || n FROM countries, generate_series(1, 50) AS s(n)",
    "INSERT INTO orders (country, customer, price) SELECT country, id, id FROM customers",
    """INSERT INTO "a/b ё" VALUES ('2020-01-02 03:04:05', '{"a": [1]}', 1.50, gen_random_uuid())""",
    "ALTER TABLE orders DROP COLUMN gone",
    "ALTER TABLE orders ALTER COLUMN price TYPE DECIMAL(9, 2)",
    "ALTER TABLE orders ADD COLUMN state TEXT DEFAULT 'new'",
    "ALTER TABLE countries ADD COLUMN rank INT DEFAULT 1",
    "COMMENT ON TABLE orders IS 'all orders'",
    "CREATE VIEW totals AS SELECT country, sum(price) AS total FROM orders GROUP BY country",
    "CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql AS $$ SELECT n * 2 $$",
    "COMMENT ON VIEW totals IS 'by country'",
    'CREATE EXTENSION "uuid-ossp"',
]
ROLE = """
function role.tasks.mark(tx, country, id) tx.upsert('done', {country, id, 1}, {{'+', 'times', 1}}) end
function role.start() note('start') end"""
QUERIES = [
    *(f"SELECT * FROM {name} ORDER BY 1, 2" for name in ("countries", "customers", "orders", "totals", "typed")),
    'SELECT at, what, amount, u FROM "a/b ё"',
    "SELECT twice(21)",
    "SELECT uuid_nil()",
    "SELECT description FROM pg_description ORDER BY 1",
    "SELECT table_name, column_name, data_type FROM information_schema.columns ORDER BY 1, ordinal_position",
    "SELECT id, task, state, idempotency_key FROM _pico_task WHERE queue = 'held' ORDER BY 1",
    "SELECT name FROM _pico_schedule",
]
ROWS = 2 + 100 + 100 + 1 + 1
COUNTRIES = ["DE", "US"]
EFFECTS = [["DE", 1, 1], ["DE", 2, 1], ["US", 1, 1]]


def submit(db, country):
    options = {"table": "done", "queue": "held", "idempotency_key": country}
    return programs.submit(db, "shop.mark", [country, 1], country, 1, **options)


def run_schedule(db, name):
    wait_until(lambda: db.call("schedule.run", name), "the schedule's master to know it")


@pytest.fixture(scope="module")
def members(shared_factory):
    """Two replicasets, and a third in the tier `eu`."""
    return placement.start_with_tier(shared_factory.cluster(3), 1)


@pytest.fixture(scope="module")
def source(members):
    db = members[0]
    for text in SCHEMA:
        db.sql(text)
    programs.deploy(db, "shop", ROLE)
    programs.user(db, "reader", "SELECT ON orders")
    db.call("task.pause", "held")
    for country in COUNTRIES:
        submit(db, country)
    schedule = {"task": "shop.mark", "table": "done", "key": ["DE", 2], "args": ["DE", 2], "cron": "0 0 29 2 *"}
    db.call("schedule.set", "rare", {**schedule, "queue": "held"})
    run_schedule(db, "rare")
    db.call("set_setting", "sql_rows_max", 777)
    return db


@pytest.fixture(scope="module")
def folder(source, shared_factory):
    summary = back_up(source, shared_factory.folder / "monday")
    assert (summary["tables"], summary["rows"]) == (6, ROWS)
    return shared_factory.folder / "monday"


def test_everything_is_restored_into_a_cluster_of_another_shape(source, folder, factory):
    cluster = factory.cluster(2, replication_factor=2, bucket_count=17).start()
    db = cluster[1]
    refusal = fail("restore", folder, cli.address(db))
    assert "CREATE TIER eu WITH (replication_factor = 1, bucket_count = 700)" in refusal
    assert "--tier eu=default" in refusal
    assert 'did you mean "eu"' in fail("restore", folder, cli.address(db), "--tier", "eo=default")
    master = cluster.master_of("default_1")
    for name, options, words in [("orders", {}, "is taken by a space"), ("own", {"id": 1024}, "needs id 1024")]:
        master.eval("box.schema.space.create(...)", name, options)
        assert words in fail("restore", folder, cli.address(master), "--tier", "eu=default")
        master.eval("box.space[...]:drop()", name)
    assert "restore" not in master.status()

    assert restore(master, folder, "--tier", "eu=default")["rows"] == ROWS
    for text in QUERIES:
        assert db.sql(text) == source.sql(text), text
    assert db.sql("SELECT mail FROM customers WHERE country = 'DE' AND id = 7") == [["DE7"]]
    assert next(one["value"] for one in db.call("settings") if one["name"] == "sql_rows_max") == 777
    assert programs.notes(db, "shop") == ["start"]
    reader = Client(db, "reader", "long enough")
    assert reader.sql("SELECT count(*) FROM orders") == [[100]]
    expect_error("ACCESS_DENIED", reader.sql, "SELECT * FROM customers")

    insert = "INSERT INTO orders (country, customer, price) VALUES ('DE', ?, ?) RETURNING id, number"
    assert min(db.sql(insert, 1, 1)[0]) > 100
    expect_error("FOREIGN_KEY_VIOLATION", db.sql, insert, 51, 1)
    expect_error("CHECK_VIOLATION", db.sql, insert, 1, 0)
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO customers VALUES ('US', 99, 'DE1')")
    expect_error("DUPLICATE_KEY", db.sql, INSERT_KEY)
    assert "already" in fail("restore", folder, cli.address(db), "--tier", "eu=default")

    db.call("task.resume", "held")
    for country in COUNTRIES:
        submit(db, country)
    programs.wait_idle(db)
    assert db.sql("SELECT * FROM done ORDER BY 1, 2") == EFFECTS


@pytest.mark.parametrize("point", ["restore.loaded", "restore.finishing"])
def test_an_interrupted_restore_is_visible_holds_tasks_back_and_resumes(source, folder, factory, tmp_path, point):
    failpoints = tmp_path / "failpoints"
    cluster = placement.start_with_tier(with_http(factory.cluster(2, env={"PICODATA_FAILPOINTS": str(failpoints)})), 1)
    db, eu = cluster
    failpoints.write_text(f"{point} exit")
    command = backups.start("restore", folder, cli.address(db))
    db.exit_code()
    command.kill()
    command.communicate()
    db.start()
    cluster.wait_ready()

    status, out, _ = cli.run("status", cli.address(db))
    assert status == 3 and "is not finished" in out
    assert db.status()["restore"]["files_loaded"] == 1
    assert db.call("role.status") == []
    wait_health(db, "restoring")
    assert "is not finished" in expect_error("IN_USE", db.sql, "DROP TABLE done")
    assert "is not finished" in fail("backup", "--cluster", tmp_path / "half", cli.address(db))
    assert not list(tmp_path.glob("half*"))

    db.sql("INSERT INTO done VALUES ('FR', 1, 1)")
    db.sql("UPDATE orders SET price = 1000 WHERE price = 1")
    refusal = fail("restore", folder, cli.address(db))
    assert "files loaded already: 1 of 1" in refusal
    assert 'table "done" has 1 row' in refusal and 'table "orders" has 100 rows with digest' in refusal
    db.sql("DELETE FROM done")
    restore(db, folder)
    assert "restore" not in db.status()
    wait_health(db, "ok")
    assert db.sql(QUERIES[2]) == source.sql(QUERIES[2])

    assert {row[0] for row in placement.local_rows(eu, "customers")} == {"DE"}
    # Tasks, and the cursors of schedules, are in the tiers of their keys.
    names = [sorted(row[3] for row in placement.local_rows(one, backups.TASK_TABLE)) for one in (db, eu)]
    assert names == [["shop.mark"], ["rare", "shop.mark", "shop.mark"]]
    db.call("task.resume", "held")
    programs.wait_idle(db)
    assert db.sql("SELECT * FROM done ORDER BY 1, 2") == EFFECTS


def test_one_table_is_restored_beside_its_original(source, folder):
    address = cli.address(source)
    assert "has or had tables" in fail("restore", folder, address)
    assert "--as" in fail("restore", folder, address, "--table", "orders")
    assert 'did you mean "orders"' in fail("restore", folder, address, "--table", '"Orders"')
    assert "reserved" in fail("restore", folder, address, "--table", "orders", "--as", "_pico_instance")
    fail("restore", folder, address, "--as", "other", status=2)
    for table in ("orders", "customers", "countries"):
        restore(source, folder, "--table", table, "--as", "old")
        assert source.sql("SELECT * FROM old ORDER BY 1, 2") == source.sql(f"SELECT * FROM {table} ORDER BY 1, 2")
        if table == "orders":
            # The copy has no foreign keys, and its own sequence.
            assert source.sql("INSERT INTO old (country, customer) VALUES ('FR', 1) RETURNING id")[0][0] > 100
        source.sql("DROP TABLE old")


def test_dropping_its_table_ends_a_running_restore(source, folder, tmp_path):
    # A pipe holds the command up each time it reads the file: to check it, and to load it.
    pipe = shutil.copytree(folder, tmp_path / "copy") / "rows-000001.bin"
    rows = pipe.read_bytes()
    pipe.unlink()
    os.mkfifo(pipe)
    command = backups.start("restore", pipe.parent, cli.address(source), "--table", "orders", "--as", "dropped")
    try:
        wait_until(lambda: backups.write_to_pipe(pipe, rows), "the command to check")
        wait_until(lambda: source.status()["restore"], "the restore to begin")
        source.sql("DROP TABLE dropped")
        wait_until(lambda: command.poll() is not None or backups.write_to_pipe(pipe, rows), "the command to load")
        assert "its table was dropped" in command.communicate(timeout=60)[1]
    finally:
        command.kill()
    assert command.returncode == 1
    expect_error("NO_SUCH_TABLE", source.sql, "SELECT * FROM dropped")


@pytest.mark.parametrize("distribution", ["BY (id)", "GLOBALLY"])
def test_a_row_that_a_later_column_would_make_too_large_is_restored(source, folder, tmp_path, distribution):
    source.sql(f"CREATE TABLE large (id INT PRIMARY KEY, body TEXT) DISTRIBUTED {distribution}")
    source.sql("INSERT INTO large VALUES (1, repeat('x', 1040000))")
    source.sql(f"ALTER TABLE large ADD COLUMN later TEXT DEFAULT '{'y' * 9000}'")
    back_up(source, tmp_path / "backup")
    source.sql("DROP TABLE large")
    restore(source, tmp_path / "backup", "--table", "large")
    assert source.sql("SELECT length(body), length(later) FROM large") == [[1040000, 9000]]
    source.sql("DROP TABLE large")


def test_a_backup_has_one_cursor_of_a_schedule_that_has_changed_its_tier(members, source, folder):
    def cursors(rows):
        return [row for row in rows if row[3] == "moved"]

    source.sql("CREATE TABLE recreated (id INT PRIMARY KEY) DISTRIBUTED BY (id) IN TIER eu")
    source.call("task.pause", "never")
    schedule = {"task": "shop.mark", "table": "recreated", "key": 1, "cron": "0 0 29 2 *", "queue": "never"}
    source.call("schedule.set", "moved", schedule)
    run_schedule(source, "moved")
    source.sql("DROP TABLE recreated")
    source.sql("CREATE TABLE recreated (id INT PRIMARY KEY)")
    run_schedule(source, "moved")
    assert len(cursors(row for one in members for row in placement.local_rows(one, backups.TASK_TABLE))) == 2
    assert len(cursors(Snapshot(source).read()[backups.TASK_TABLE])) == 1
    source.call("schedule.drop", "moved")
    source.sql("DROP TABLE recreated")


def flip_a_byte(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def edit_manifest(folder, copy, **fields):
    path = shutil.copytree(folder, copy) / "manifest.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), **fields}))
    path.with_suffix(".sha256").write_text(hashlib.sha256(path.read_bytes()).hexdigest())
    return copy


DAMAGE = {
    "truncated": lambda path: path.write_bytes(path.read_bytes()[:-2]),
    "longer": lambda path: path.write_bytes(path.read_bytes() + b"\0"),
    "changed": flip_a_byte,
    "missing": lambda path: path.unlink(),
}


@pytest.mark.parametrize("name", ["manifest.json", "catalog.bin", "rows-000001.bin"])
def test_a_damaged_backup_is_refused_before_anything_is_restored(source, folder, tmp_path, name):
    for kind, damage in DAMAGE.items():
        copy = shutil.copytree(folder, tmp_path / kind)
        damage(copy / name)
        assert name in fail("backup", "--check", copy), kind
    assert name in fail("restore", tmp_path / "changed", cli.address(source), "--table", "orders", "--as", "damaged")
    expect_error("NO_SUCH_TABLE", source.sql, "SELECT * FROM damaged")


def test_a_global_row_that_has_outgrown_a_log_entry_is_restored(source, folder, tmp_path):
    source.sql("CREATE TABLE large (a TEXT UNIQUE, id INT PRIMARY KEY, b BYTEA) DISTRIBUTED GLOBALLY")
    source.sql("INSERT INTO large VALUES (repeat('ё', 262000), 1, NULL), ('', 2, NULL)")
    source.sql("UPDATE large SET b = CAST(repeat('b', 523000) AS BYTEA) WHERE id = 1")
    source.sql("ALTER TABLE large ADD COLUMN later INT DEFAULT 5")
    query = "SELECT id, md5(a), length(b), later FROM large ORDER BY id"
    rows = source.sql(query)
    back_up(source, tmp_path / "backup")
    source.sql("DROP TABLE large")
    restore(source, tmp_path / "backup", "--table", "large")
    assert source.sql(query) == rows
    source.sql("DROP TABLE large")


def test_an_interrupted_backup_leaves_no_folder(factory, tmp_path):
    failpoints = tmp_path / "failpoints"
    db = factory.cluster(1, env={"PICODATA_FAILPOINTS": str(failpoints)}).start()[0]
    for number in (signal.SIGINT, signal.SIGTERM):
        failpoints.write_text("export.reading park 10000")
        command = backups.start("backup", "--cluster", tmp_path / "interrupted", cli.address(db))
        try:
            wait_until(lambda: not failpoints.exists(), "the backup to read")
            assert list(tmp_path.glob("interrupted.partial-*"))
            command.send_signal(number)
            assert command.wait(60) == -number
        finally:
            command.kill()
        assert not list(tmp_path.glob("interrupted*"))


def test_the_folder_is_private_checked_and_never_overwritten(source, folder, tmp_path):
    assert {path.stat().st_mode & 0o077 for path in [folder, *folder.iterdir()]} == {0}
    assert succeed("backup", "--check", folder)[0]["rows"] == ROWS
    assert "already exists" in fail("backup", "--cluster", folder, cli.address(source))
    assert "No such file" in fail("backup", "--cluster", tmp_path / "a" / "b", cli.address(source))
    assert "not a complete backup" in fail("backup", "--check", tmp_path)
    assert "has format 2" in fail("backup", "--check", edit_manifest(folder, tmp_path / "newer", format=2))
    for field, value in {"catalog": None, "tables": [{"name": "t"}]}.items():
        assert "wrong type" in fail("backup", "--check", edit_manifest(folder, tmp_path / field, **{field: value}))
    assert "admin" in fail("backup", "--cluster", tmp_path / "denied", f"reader:long enough@{source.address}")
    assert not list(tmp_path.glob("denied*"))


def test_a_snapshot_outlasts_writes_schema_changes_and_moves(source, folder):
    source.sql("CREATE TABLE t (id INT PRIMARY KEY, body TEXT)")
    placement.fill(source, 3000, 100)
    snapshot, owned = Snapshot(source), source.replicaset("default_1")["buckets"]
    try:
        source.sql("UPDATE t SET body = 'changed' WHERE id % 3 = 0")
        source.sql("ALTER TABLE t ADD COLUMN more INT DEFAULT 5")
        source.sql("CREATE INDEX t_more ON t (more)")
        source.sql("UPDATE countries SET rank = 2")
        source.call("set_weight", "default_1", 0)
        wait_until(lambda: source.replicaset("default_1")["buckets"] < owned, "a move")
        source.sql("DELETE FROM t WHERE id % 2 = 0")
        source.sql("INSERT INTO t VALUES (5000, 'new', 1)")
        tables = snapshot.read()
    finally:
        source.call("set_weight", "default_1", "auto")
        source.sql("UPDATE countries SET rank = 1")
    assert sorted(tables["t"]) == [[n, "x" * 100] for n in range(1, 3001)]
    assert sorted(tables["countries"]) == [["DE", "Germany"], ["US", "United States"]]

    for text in ("TRUNCATE t", "DROP TABLE t"):
        source.sql("INSERT INTO t VALUES (6000, 'last', 1)")
        snapshot = Snapshot(source)
        source.sql(text)
        expect_error("SCHEMA_CHANGED", snapshot.read)
        snapshot.close()


def test_a_task_that_was_running_in_the_backup_runs_again(factory, tmp_path):
    """The restored cluster has an instance with the name and the incarnation of the task's worker."""
    code = "role.tasks.wait = {compute = function() while not rawget(outside, 'may_end') do fiber.sleep(0.01) end end}"
    old, new = factory.cluster(1).start()[0], factory.cluster(1).start()[0]
    programs.deploy(old, "slow", code)
    task = programs.submit(old, "slow.wait", timeout=3600)
    programs.wait_for_state(old, task, "running")
    back_up(old, tmp_path / "backup")
    new.eval("rawset(_G, 'may_end', true)")
    restore(new, tmp_path / "backup")
    assert programs.wait_finished(new, task)["state"] == "done"


def test_waiting_follow_ups_and_an_unchecked_unique_key_survive_a_change_of_shape(factory, tmp_path):
    cluster, new = factory.cluster(2), factory.cluster(1, bucket_count=77).start()[0]
    old, failpoints = cluster[0], tmp_path / "failpoints"
    old.env = {"PICODATA_FAILPOINTS": str(failpoints)}
    cluster.start().wait_balanced()
    old.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    old.sql("INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) AS s(n)")
    programs.deploy(old, "w", "function role.tasks.step(tx, n) tx.update('t', tx.key, {{'=', 'v', n}}) note(n) end")
    old.call("task.set_queue", "steps", {"ordered": True, "waiting_max": 3})
    old.call("task.pause", "steps")
    rows = ", ".join(f"('w.step', 't', '[1]', '[{n}]', 'steps')" for n in range(12))
    insert = f"INSERT INTO _pico_task (task, on_table, key, args, queue) VALUES {rows}"
    old.sql(f"BEGIN; UPDATE t SET v = 0 WHERE id = 2; {insert}; COMMIT")
    failpoints.write_text("schema.finished exit")
    with pytest.raises(tarantool.NetworkError):
        old.sql("CREATE UNIQUE INDEX t_v ON t (v)")
    old.exit_code()
    old.start()
    cluster.wait_ready()
    back_up(old, tmp_path / "backup")

    restore(new, tmp_path / "backup")
    assert new.sql("SELECT count(*) FROM t WHERE v = 0") == [[20]]
    assert new.sql("SELECT is_valid FROM _pico_index WHERE name = 't_v'") == [[False]]
    new.sql("DROP INDEX t_v")
    new.call("task.resume", "steps")
    programs.wait_idle(new)
    assert programs.notes(new, "w") == list(range(12))
