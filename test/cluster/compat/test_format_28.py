"""The attributes of a function are stored, and a view can have EXCLUDE, once all instances can read them."""

from harness import FORMAT, pg, wait_until
from pg.comparison import outcome

FUNCTION = "CREATE OR REPLACE FUNCTION one() RETURNS int LANGUAGE sql PARALLEL SAFE COST 5 AS 'SELECT 1'"
ATTRIBUTES = "SELECT proparallel, procost, one() FROM pg_proc WHERE proname = 'one'"
QUERY = "SELECT sum(n) OVER (ORDER BY n ROWS 1 PRECEDING EXCLUDE CURRENT ROW) AS s FROM generate_series(1, 2) n"


def test_definitions_wait_for_the_format_and_survive_a_restart(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "27"})
    instance = pg.start(cluster).wait_balanced()[0]
    with pg.connect(instance) as connection:
        connection.execute(FUNCTION)
        assert outcome(connection, ATTRIBUTES) == [[b"u", b"100", b"1"]]
        assert outcome(connection, f"{QUERY} ORDER BY 1") == [[b"1"], [None]]
        assert outcome(connection, f"CREATE VIEW v AS {QUERY}") == "0A000"

    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        connection.execute(f"{FUNCTION}; CREATE VIEW v AS {QUERY}")

    instance.kill()
    cluster.start()
    with pg.connect(instance) as connection:
        assert outcome(connection, ATTRIBUTES) == [[b"s", b"5", b"1"]]
        assert outcome(connection, "SELECT s FROM v ORDER BY 1") == [[b"1"], [None]]
