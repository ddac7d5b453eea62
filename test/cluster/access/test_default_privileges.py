"""ALTER DEFAULT PRIVILEGES, compared with PostgreSQL, and through dumps, backups and restarts."""

import subprocess

import psycopg
import pytest

from harness import backups, pg
from harness.errors import expect_error
from harness.programs import Client

PASSWORD = "the Passw0rd of a clerk"
ALTER = "ALTER DEFAULT PRIVILEGES"
USERS = [f"CREATE USER {name} PASSWORD '{PASSWORD}'" for name in ("maker", "reader", "writer")]
SCRIPT = f"""CREATE TABLE earlier (id INT PRIMARY KEY)
CREATE VIEW replaced AS SELECT 1 AS a
{ALTER} GRANT SELECT ON TABLES TO reader, maker
{ALTER} IN SCHEMA public FOR USER maker GRANT INSERT, UPDATE ON TABLES TO writer, GROUP reader WITH GRANT OPTION
{ALTER} FOR ROLE CURRENT_USER GRANT ALL PRIVILEGES ON SEQUENCES TO writer
{ALTER} GRANT USAGE ON SEQUENCES TO PUBLIC
CREATE TABLE first (id SERIAL PRIMARY KEY)
CREATE OR REPLACE VIEW replaced AS SELECT 2 AS a
ALTER TABLE earlier ALTER id ADD GENERATED ALWAYS AS IDENTITY
REVOKE ALL ON SEQUENCE first_id_seq FROM writer
ALTER TABLE first ADD v INT
{ALTER} IN SCHEMA public REVOKE SELECT, UPDATE ON TABLES FROM reader CASCADE
{ALTER} IN SCHEMA public REVOKE GRANT OPTION FOR INSERT ON TABLES FROM writer
CREATE VIEW second AS SELECT id FROM first
CREATE TABLE third AS SELECT 1 AS a
ALTER TABLE third ADD PRIMARY KEY (a)
CREATE TABLE fourth (id SERIAL PRIMARY KEY, parent INT REFERENCES first)
CREATE SEQUENCE numbers OWNED BY third.a
{ALTER} REVOKE ALL ON TABLES FROM reader
CREATE TABLE fifth (id INT PRIMARY KEY)"""
# PostgreSQL's owners also have REFERENCES and TRIGGER, `xt`.
DEFAULTS = """SELECT pg_get_userbyid(defaclrole)::text, defaclnamespace::int, defaclobjtype::text,
    replace(defaclacl::text, 'xt/', '/') FROM pg_default_acl ORDER BY 1, 2, 3"""
GRANTS = """SELECT relname::text, replace(item::text, 'xt/', '/') FROM pg_class, unnest(relacl) item
    WHERE relnamespace = 2200 ORDER BY 1, 2"""


@pytest.mark.slow
@pytest.mark.long_timers
def test_new_objects_get_the_same_privileges_as_in_postgresql(factory, server):
    db = pg.start(factory.cluster(2)).wait_balanced()[0]
    with server.connect() as theirs:
        for statement in [*USERS, "GRANT CREATE ON SCHEMA public TO maker"]:
            db.sql(statement)
            theirs.execute(statement)
        theirs.execute("SET ROLE maker")
        with pg.connect(db, user="maker", password=PASSWORD) as ours:
            for statement in SCRIPT.splitlines():
                assert ours.execute(statement).statusmessage == theirs.execute(statement).statusmessage
                for query in (DEFAULTS, GRANTS):
                    assert ours.execute(query).fetchall() == theirs.execute(query).fetchall(), statement
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                ours.execute(f"{ALTER} FOR ROLE admin GRANT ALL ON TABLES TO maker")

    def dumped(*arguments):
        text = subprocess.check_output(["pg_dump", "-w", "-s", *arguments], env=pg.environment(db), text=True)
        return [line for line in text.splitlines() if line.startswith(ALTER)]

    statements, before = dumped(), db.sql(DEFAULTS)
    assert statements == dumped(f"host={server.folder} port={server.port} user=postgres dbname=postgres")
    assert "writer=aw*/maker" in pg.psql(db, "-c", "\\ddp").stdout
    db.sql("DROP OWNED BY maker CASCADE")
    assert db.sql(DEFAULTS) == []
    for statement in statements:
        db.sql(statement)
    assert db.sql(DEFAULTS) == before


def test_default_privileges_survive_a_restart_and_a_restore_and_end_with_their_role(factory, tmp_path):
    source = factory.cluster(1, cluster="source").start()
    grants = [f"{ALTER} GRANT SELECT ON TABLES TO reader", f"{ALTER} GRANT EXECUTE ON FUNCTIONS TO reader"]
    for statement in USERS + grants:
        source[0].sql(statement)
    backups.back_up(source[0], tmp_path / "backup")
    source.stop()
    source.start()
    restored = factory.cluster(1).start()[0]
    backups.restore(restored, tmp_path / "backup")
    for db in (source[0], restored):
        db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
        db.sql("CREATE FUNCTION one() RETURNS INT LANGUAGE SQL AS 'SELECT 1'")
        reader, writer = Client(db, "reader", PASSWORD), Client(db, "writer", PASSWORD)
        assert reader.sql("SELECT count(*), one() FROM t") == [[0, 1]]
        expect_error("ACCESS_DENIED", reader.sql, "INSERT INTO t VALUES (1)")
        expect_error("ACCESS_DENIED", writer.sql, "SELECT * FROM t")
        expect_error("ACCESS_DENIED", writer.sql, "SELECT one()")
        db.sql("DROP USER reader")
        assert db.sql(DEFAULTS) == []


def test_invalid_default_privileges_change_nothing(factory):
    db, many = factory.cluster(1).start()[0], ", ".join(["pg_monitor"] * 101)
    for code, rest in [
        ("INVALID_STATEMENT", "GRANT EXECUTE ON TABLES TO PUBLIC"),
        ("INVALID_STATEMENT", "GRANT SELECT ON TABLES TO PUBLIC WITH GRANT OPTION"),
        ("NO_SUCH_ROLE", "FOR ROLE admin, public GRANT SELECT ON TABLES TO PUBLIC"),
        ("NO_SUCH_ROLE", "GRANT SELECT ON TABLES TO nobody"),
        ("UNSUPPORTED", "REVOKE DELETE ON TABLES FROM admin"),
        ("UNSUPPORTED", "GRANT USAGE ON SCHEMAS TO PUBLIC"),
        ("LIMIT_EXCEEDED", f"FOR ROLE {many} GRANT SELECT ON TABLES TO {many}"),
    ]:
        expect_error(code, db.sql, f"{ALTER} {rest}")
    assert db.sql(DEFAULTS) == []


def test_default_privileges_need_format_11(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start()[0]
    expect_error("NOT_READY", db.sql, f"{ALTER} GRANT SELECT ON TABLES TO PUBLIC")
