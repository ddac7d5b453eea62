"""Definitions of an earlier format follow the renames of types and functions once all instances can apply them."""

from harness import FORMAT, pg, wait_until
from pg.comparison import outcome

SETUP = """CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n * 2';
CREATE TABLE t (id int PRIMARY KEY, m mood CHECK (m > 'sad'::mood));
CREATE VIEW v AS SELECT 'ok'::mood, twice(2);
CREATE VIEW named AS SELECT 't'::regclass::text, id FROM t"""
RENAMES = ["ALTER TYPE mood RENAME TO feeling", "ALTER FUNCTION twice RENAME TO doubled", "ALTER TABLE t RENAME TO u"]


def test_renames_wait_for_the_format_and_survive_a_restart(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "25"})
    instance = pg.start(cluster).wait_balanced()[0]
    with pg.connect(instance) as connection:
        connection.execute(SETUP)
        assert [outcome(connection, text) for text in RENAMES] == ["2BP01"] * 3

    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    for text in RENAMES:
        instance.sql(text)

    instance.kill()
    cluster.start()
    with pg.connect(instance) as connection:
        assert outcome(connection, "TABLE v") == [[b"ok", b"4"]]
        assert outcome(connection, "INSERT INTO u VALUES (1, 'sad')") == "23514"
        assert outcome(connection, "INSERT INTO u VALUES (1, 'ok') RETURNING id") == [[b"1"]]
        assert outcome(connection, "TABLE named") == [[b"u", b"1"]]
