"""What `picodata restore` keeps of the new cluster, and what it tells the operator."""

import pytest

from harness import cli, programs
from harness.backups import back_up, fail, succeed
from harness.errors import expect_error

SCHEMA = """
CREATE TABLE "People" (id INT PRIMARY KEY)
CREATE TABLE orders (id INT PRIMARY KEY, person INT CONSTRAINT buyer REFERENCES "People" ON DELETE CASCADE)
CREATE TABLE items (id INT PRIMARY KEY CONSTRAINT part REFERENCES orders)
CREATE VIEW buyers (who) AS SELECT person FROM orders
CREATE ROLE keeper
CREATE ROLE "Clerk"
ALTER TABLE orders OWNER TO keeper
GRANT SELECT ON orders TO PUBLIC
GRANT INSERT, UPDATE ON orders TO "Clerk" WITH GRANT OPTION
INSERT INTO "People" VALUES (7)
INSERT INTO orders VALUES (1, 7)
"""


@pytest.fixture(scope="module")
def source(shared_factory):
    db = shared_factory.cluster(1).start()[0]
    for statement in SCHEMA.strip().splitlines():
        db.sql(statement)
    db.call("set_labels", db.name, {"kind": "compute"})
    db.eval("rawset(_G, 'is_original', true)")
    programs.deploy(db, "labelled", place={"labels": {"kind": "compute"}})
    programs.deploy(db, "picky", "function role.start() assert(rawget(outside, 'is_original')) end")
    programs.deploy(db, "shop", "role.tasks.render = {}")
    db.call("set_setting", "balance", False)
    return db


@pytest.fixture(scope="module")
def token(source):
    """The token of one of two tasks. The other one waits."""
    programs.submit(source, "shop.render", queue="video")
    claimed = source.call("task.claim", {"queue": "video", "wait": 20, "lease": 3000})
    programs.submit(source, "shop.render", queue="video")
    return claimed[0]["token"]


@pytest.fixture(scope="module")
def folder(source, token, shared_factory):
    back_up(source, shared_factory.folder / "backup")
    return shared_factory.folder / "backup"


def test_a_whole_restore_keeps_a_pause_and_names_what_needs_attention(folder, token, factory):
    db = factory.cluster(2, tier="main").start()[0]
    db.call("task.pause", "video")
    remarks = succeed("restore", folder, cli.address(db))[1]
    assert "no rows move until `picodata balance on`" in remarks
    assert 'queue "video" is paused' in remarks
    assert 'tier "main" has the rows of tier "default"' in remarks
    assert 'role "labelled" is unplaced' in remarks and 'role "picky" is unhealthy' in remarks
    assert "shop" not in remarks

    assert db.call("task.claim", {"queue": "video", "wait": 0.2}) == []
    db.call("task.resume", "video")
    assert len(db.call("task.claim", {"queue": "video", "wait": 20})) == 1
    expect_error("FOREIGN_CLUSTER", db.call, "task.finish", token)
    assert "IN TIER main" in expect_error("CONFIG", db.sql, "CREATE TABLE later (id INT PRIMARY KEY)")


def test_the_restore_of_a_table_prints_statements_for_what_it_leaves_out(source, folder):
    source.sql("DROP TABLE orders CASCADE")
    command = ["restore", folder, cli.address(source), "--table", "orders"]
    statements = [line.strip() for line in succeed(*command)[1].splitlines() if line.endswith(";")]
    assert statements == [
        "ALTER TABLE orders OWNER TO keeper;",
        "GRANT SELECT ON orders TO public;",
        'GRANT INSERT, UPDATE ON orders TO "Clerk" WITH GRANT OPTION;',
        "ALTER TABLE items ADD CONSTRAINT part FOREIGN KEY (id) REFERENCES orders(id);",
        'ALTER TABLE orders ADD CONSTRAINT buyer FOREIGN KEY (person) REFERENCES "People"(id) ON DELETE CASCADE;',
        'CREATE VIEW buyers (who) AS SELECT "orders"."person" FROM orders;',
    ]
    for statement in statements:
        source.sql(statement)
    assert source.sql("SELECT who FROM buyers") == [[7]]
    assert "drop the table" in fail(*command)


@pytest.mark.parametrize("table, name", [("Orders", "Old"), ("public.orders", "public.old"), ("People", '"Old"')])
def test_names_mean_what_they_do_in_sql(source, folder, table, name):
    succeed("restore", folder, cli.address(source), "--table", table, "--as", name)
    assert source.sql(f"SELECT count(*) FROM {name}") == [[1]]
    source.sql(f"DROP TABLE {name}")


def test_the_copy_of_one_instance_is_not_taken_for_a_backup_of_the_cluster(source, tmp_path):
    assert "not consistent" in succeed("backup", tmp_path / "copy", cli.address(source))[1]
    assert "without --cluster" in fail("backup", "--check", tmp_path / "copy")
    assert "without --cluster" in fail("restore", tmp_path / "copy", cli.address(source))
