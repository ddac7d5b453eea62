"""What a cluster of format 10 refuses, and what changes when it reaches format 11."""

from harness import backups, wait_until
from harness.errors import expect_error
from harness.programs import Client

OLDER = {"PICODATA_FORMAT": "10"}
PASSWORD = "the Passw0rd of a clerk"


def upgrade(instance):
    instance.stop()
    instance.env = {}
    instance.start()


def test_expressions_that_older_builds_cannot_evaluate_are_not_stored(factory):
    db = factory.cluster(1, env=OLDER).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP, note TEXT) DISTRIBUTED GLOBALLY")
    statements = [
        "CREATE TABLE u (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT current_timestamp(3))",
        "ALTER TABLE t ADD CHECK (at::timestamp(0) = at)",
        "ALTER TABLE t ADD CHECK (note ~ similar_to_escape('a%'))",
        "ALTER TABLE t ADD CHECK (jsonb_exists(note::jsonb, 'a'))",
    ]
    for statement in statements:
        assert "format 11" in expect_error("UNSUPPORTED", db.sql, statement)
    upgrade(db)
    wait_until(lambda: db.status()["format"] > 10, "the new format")
    for statement in statements:
        db.sql(statement)


def test_an_instance_that_was_upgraded_first_drops_its_cached_plans(factory):
    cluster = factory.cluster(3, env=OLDER).start().wait_balanced()
    db, query = cluster[0], "SELECT note::jsonb FROM t"
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, note TEXT) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO t VALUES (1, '[1,2]')")
    upgrade(db)
    cluster.wait_ready()
    # A repeated statement is planned once.
    assert [db.sql(query) for _ in range(5)] == [[["[1,2]"]]] * 5
    for instance in (cluster[1], cluster[2]):
        upgrade(instance)
        cluster.wait_ready()
    wait_until(lambda: db.status()["format"] > 10, "the new format")
    assert db.sql(query) == [["[1, 2]"]]


def assert_sequence_is_named(db):
    """The default name was taken, and the first hundred values were leased at format 10."""
    assert db.sql("SELECT pg_get_serial_sequence('t', 'id')") == [["public.t_id_seq1"]]
    clerk, insert = Client(db, "clerk", PASSWORD), "INSERT INTO t DEFAULT VALUES RETURNING id"
    assert clerk.sql(insert) == [[101]]
    clerk.sql("SELECT setval('t_id_seq1', 5000)")
    assert clerk.sql(insert) == [[5001]]
    clerk.sql("DROP TABLE t")
    assert db.sql("SELECT sequencename FROM pg_sequences") == [["t_id_seq"]]


def test_the_sequences_of_columns_get_names_and_owners_in_an_upgrade_and_in_a_restore(factory, tmp_path):
    db = factory.cluster(1, cluster="source", env=OLDER).start()[0]
    db.sql(f"CREATE USER clerk PASSWORD '{PASSWORD}'")
    db.sql("CREATE SEQUENCE t_id_seq; CREATE TABLE t (id SERIAL PRIMARY KEY); CREATE TABLE keyless (v INT)")
    db.sql("ALTER TABLE t OWNER TO clerk")
    assert db.sql("INSERT INTO t DEFAULT VALUES RETURNING id") == [[1]]
    expect_error("NOT_READY", db.sql, "ALTER SEQUENCE t_id_seq RESTART")
    backups.back_up(db, tmp_path / "backup")

    upgrade(db)
    wait_until(lambda: db.status()["format"] > 10, "the new format")
    assert_sequence_is_named(db)

    target = factory.cluster(1, cluster="target").start()[0]
    backups.restore(target, tmp_path / "backup")
    assert_sequence_is_named(target)
