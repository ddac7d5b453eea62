"""A routine can declare a domain or a type of the catalog once all instances can read its definition."""

from harness import FORMAT, pg, wait_until
from harness.errors import error_of
from pg.comparison import outcome

SETUP = "CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE TABLE t (id int PRIMARY KEY)"
FUNCTIONS = [
    "CREATE FUNCTION less(n positive) RETURNS positive LANGUAGE sql AS 'SELECT n - 1'",
    "CREATE FUNCTION name_of(r regclass) RETURNS name LANGUAGE sql AS 'SELECT relname FROM pg_class WHERE oid = r'",
]


def test_signatures_wait_for_the_format_and_survive_a_restart(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "26"})
    instance = pg.start(cluster).wait_balanced()[0]
    with pg.connect(instance) as connection:
        connection.execute(SETUP)
        assert [outcome(connection, text) for text in FUNCTIONS] == ["57P03"] * 2

    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        connection.execute(";".join(FUNCTIONS))

    instance.kill()
    cluster.start()
    with pg.connect(instance) as connection:
        assert outcome(connection, "SELECT less(2), name_of('t')") == [[b"1", b"t"]]
        assert outcome(connection, "SELECT less(1)") == "23514"
    assert instance.sql("SELECT less(2)") == [[1]]
    assert "violates check constraint" in error_of(instance.sql, "SELECT less(0)").message
    assert "an object of the catalog" in error_of(instance.sql, "SELECT name_of(1)").message
