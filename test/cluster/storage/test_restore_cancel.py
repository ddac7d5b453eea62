"""`picodata cancel-restore` leaves nothing of a restore, and another one can follow."""

import concurrent.futures

import pytest

from harness import cli, programs, wait_until
from harness.backups import back_up, fail, held_restore, restore, succeed
from harness.errors import expect_error

SCHEMA = [
    "CREATE TABLE kinds (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY",
    "CREATE TABLE items (id SERIAL PRIMARY KEY, kind INT REFERENCES kinds)",
    "CREATE VIEW total AS SELECT count(*) AS n FROM items",
    "CREATE FUNCTION one() RETURNS INT RETURN 1",
    "INSERT INTO kinds VALUES (1)",
    "INSERT INTO items (kind) SELECT 1 FROM generate_series(1, 20)",
]
INSERT = "INSERT INTO items (kind) SELECT ? FROM generate_series(1, 20)"


@pytest.fixture(scope="module")
def source(shared_factory):
    """Of format 11, which cannot cancel a whole restore."""
    db = shared_factory.cluster(1, env={"PICODATA_FORMAT": "11"}).start()[0]
    for text in SCHEMA:
        db.sql(text)
    programs.deploy(db, "w", "function role.tasks.step() note('ran') end")
    db.call("task.pause", "held")
    db.call("task.submit", {"task": "w.step", "queue": "held"})
    return db


@pytest.fixture(scope="module")
def folder(source, shared_factory):
    back_up(source, shared_factory.folder / "backup")
    return shared_factory.folder / "backup"


def cancel(instance):
    return succeed("cancel-restore", cli.address(instance))[0]


@pytest.mark.parametrize("replication_factor", [1, 3])
def test_a_cancelled_restore_leaves_nothing_even_on_an_instance_that_was_down(folder, factory, replication_factor):
    cluster = factory.cluster(3, replication_factor=replication_factor).start().wait_balanced()
    db, other, absent = cluster
    with held_restore(db, folder) as await_failure:
        # These rows are not in the backup, so that the next restore would notice them.
        wait_until(lambda: all(one.eval("return box.space.kinds ~= nil")[0] for one in cluster), "the spaces")
        db.sql("INSERT INTO kinds VALUES (2)")
        db.sql(INSERT, 2)
        absent.stop()
        backup = db.status()["restore"]["backup"]
        assert cancel(other) == {"backup": backup}
        assert "the restore is cancelled" in await_failure()
    assert "restore" not in db.status()
    for name in ("kinds", "items", "total"):
        expect_error("NO_SUCH_TABLE", db.sql, f"SELECT * FROM {name}")
    expect_error("NO_SUCH_FUNCTION", db.sql, "SELECT one()")
    assert db.sql("SELECT * FROM _pico_sequence") == db.sql("SELECT * FROM _pico_task") == []
    assert f'"{absent.name}" is offline' in fail("restore", folder, cli.address(db))

    absent.start()
    cluster.wait_ready()
    restore(db, folder)
    assert "no unfinished restore" in fail("cancel-restore", cli.address(db))
    for instance in cluster:
        assert instance.sql("SELECT id, n, one() FROM kinds, total") == [[1, 20, 1]]
    # The numbers that `db` has leased before the cancellation now go to `other`.
    assert [instance.sql(INSERT, 1) for instance in (other, other, db)] == [20] * 3
    db.call("task.resume", "held")
    programs.wait_idle(db)
    assert [note for instance in cluster for note in programs.notes(instance, "w")] == ["ran"]


def test_a_cluster_cancels_after_its_upgrade_and_is_then_used_as_a_new_one(folder, factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "11"}).start()[0]
    with held_restore(db, folder):
        assert "upgraded" in fail("cancel-restore", cli.address(db))
    db.stop()
    db.env = {}
    db.start()
    wait_until(lambda: db.status()["format"] > 11, "the new format")
    cancel(db)
    for text in SCHEMA:
        db.sql(text)
    assert db.sql("SELECT min(id), count(*) FROM items") == [[1, 20]]
    programs.deploy(db, "w", "function role.tasks.step() note('new') end")
    db.call("task.submit", {"task": "w.step"})
    programs.wait_idle(db)
    assert programs.notes(db, "w") == ["new"]
    assert "has or had tables" in fail("restore", folder, cli.address(db))


def test_cancelling_the_restore_of_a_table_drops_only_that_table(source, folder):
    options = ["--table", "items", "--as", "old"]
    with held_restore(source, folder, *options) as await_failure:
        assert cancel(source)["table"] == "old"
        assert "the restore is cancelled" in await_failure()
    expect_error("NO_SUCH_TABLE", source.sql, "SELECT * FROM old")
    restore(source, folder, *options)
    assert source.sql("SELECT count(*) FROM old JOIN items USING (id)") == [[20]]


def test_a_table_that_takes_the_name_of_the_restored_one_is_not_dropped(folder, factory, tmp_path):
    failpoint = tmp_path / "failpoint"
    db = factory.cluster(1, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()[0]
    db.sql("CREATE TABLE live (id INT PRIMARY KEY, n INT)")
    db.sql("INSERT INTO live VALUES (7, 7)")
    swap = "ALTER TABLE old RENAME TO aside; CREATE INDEX ON live (n); ALTER TABLE live RENAME TO old"
    with held_restore(db, folder, "--table", "items", "--as", "old"), concurrent.futures.ThreadPoolExecutor() as pool:
        failpoint.write_text("schema.asked park 2000\n")
        swapped = pool.submit(db.connect().call, "picodata.sql", [swap])
        wait_until(lambda: not failpoint.exists(), "the schema change to begin")
        assert cancel(db)["table"] == "aside"
        swapped.result()
    assert db.sql("SELECT * FROM old") == [[7, 7]]
    expect_error("NO_SUCH_TABLE", db.sql, "SELECT * FROM aside")
