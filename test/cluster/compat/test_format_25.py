"""The views that the engine's passes have stored keep working beside those of the binder."""

from harness import FORMAT, pg, wait_until
from pg.comparison import outcome

QUERY = "SELECT id, to_jsonb(t) FROM t JOIN (SELECT 1 AS id) s USING (id) GROUP BY 1"
DEFAULT = "ALTER TABLE t ALTER who SET DEFAULT current_user"
SUM = "SELECT sum(x) FROM (VALUES (16777216::real), (1), (1)) v (x)"


def test_only_new_views_follow_added_columns(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "24"})
    instance = pg.start(cluster).wait_balanced()[0]
    with pg.connect(instance) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, who text); INSERT INTO t VALUES (1)")
        connection.execute(f"CREATE VIEW earlier AS {QUERY}")
        assert outcome(connection, DEFAULT) == "0A000"
        assert outcome(connection, SUM) == [[b"1.6777218e+07"]]

    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        connection.execute(f"CREATE VIEW later AS {QUERY}; {DEFAULT}")
        connection.execute("ALTER TABLE t ADD n int DEFAULT 5; ALTER TABLE t RENAME TO u")
        assert outcome(connection, "TABLE earlier") == [[b"1", b'{"id": 1, "who": null}']]
        assert outcome(connection, "TABLE later") == [[b"1", b'{"n": 5, "id": 1, "who": null}']]
        connection.execute(f"CREATE OR REPLACE VIEW earlier AS {QUERY.replace('FROM t', 'FROM u t')}")
        assert outcome(connection, "TABLE earlier") == outcome(connection, "TABLE later")
        assert outcome(connection, SUM) == [[b"1.6777216e+07"]]
