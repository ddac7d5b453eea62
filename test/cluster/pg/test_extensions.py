"""Extensions and unchecked routines: privileges, time zones, and dumps. test/sql/extensions.slt has the functions."""

import datetime
import subprocess

import psycopg
import pytest
from psycopg import errors

from harness import pg

PASSWORD = "the Passw0rd of a maker"


@pytest.fixture
def admin(pg_cluster):
    with pg.connect(pg_cluster[0]) as connection:
        connection.execute(f"CREATE USER maker PASSWORD '{PASSWORD}'")
        yield connection
        connection.execute("DROP TABLE IF EXISTS tokens; DROP FUNCTION IF EXISTS early, late")
        connection.execute('DROP EXTENSION IF EXISTS pgcrypto, "uuid-ossp"; DROP OWNED BY maker; DROP USER maker')


@pytest.fixture
def maker(admin, pg_cluster):
    with pg.connect(pg_cluster[1], user="maker", password=PASSWORD) as connection:
        yield connection


def test_an_extension_needs_create_on_the_schema_and_belongs_to_its_creator(admin, maker):
    with pytest.raises(errors.InsufficientPrivilege):
        maker.execute("CREATE EXTENSION pgcrypto")
    admin.execute('GRANT CREATE ON SCHEMA public TO maker; CREATE EXTENSION "uuid-ossp"')
    maker.execute("CREATE EXTENSION pgcrypto WITH SCHEMA public; COMMENT ON EXTENSION pgcrypto IS 'mine'")
    owners = admin.execute("SELECT extname, pg_get_userbyid(extowner) FROM pg_extension ORDER BY 1").fetchall()
    assert owners == [("pgcrypto", "maker"), ("plpgsql", "admin"), ("uuid-ossp", "admin")]
    assert maker.execute("SELECT public.uuid_generate_v4()").fetchone()[0].version == 4
    for text in [
        'DROP EXTENSION "uuid-ossp"',
        "COMMENT ON EXTENSION plpgsql IS 'x'",
        "COMMENT ON SCHEMA public IS 'x'",
    ]:
        with pytest.raises(errors.InsufficientPrivilege):
            maker.execute(text)
    maker.execute("DROP EXTENSION pgcrypto")


def test_a_uuid_of_version_1_has_the_time_in_any_zone(admin):
    admin.execute("""CREATE EXTENSION "uuid-ossp"; SET TIME ZONE 'Asia/Tokyo'""")
    admin.execute("CREATE TABLE tokens (id UUID PRIMARY KEY DEFAULT public.uuid_generate_v1())")
    with admin.transaction():
        (made,) = admin.execute("INSERT INTO tokens DEFAULT VALUES RETURNING id").fetchone()
        selected, now = admin.execute("SELECT uuid_generate_v1(), now()").fetchone()
    start = datetime.datetime(1582, 10, 15, tzinfo=datetime.UTC)
    assert [start + datetime.timedelta(microseconds=each.time // 10) for each in (made, selected)] == [now, now]


def test_postgresql_loads_a_dump_with_extensions(admin, pg_cluster, server):
    admin.execute('CREATE EXTENSION pgcrypto; CREATE EXTENSION "uuid-ossp"')
    admin.execute("CREATE TABLE tokens (id UUID DEFAULT uuid_generate_v4(), h BYTEA DEFAULT gen_random_bytes(4))")
    dump = subprocess.run(["pg_dump", "-w", "-O"], env=pg.environment(pg_cluster[0]), capture_output=True, check=True)
    with server.connect() as theirs:
        theirs.execute("CREATE DATABASE with_extensions")
        address = f"host={theirs.info.host} port={theirs.info.port} user={theirs.info.user} dbname=with_extensions"
    subprocess.run(["psql", "-Xq", "-v", "ON_ERROR_STOP=1", address], input=dump.stdout, check=True)
    with psycopg.connect(address) as loaded:
        made, secret = loaded.execute("INSERT INTO tokens DEFAULT VALUES RETURNING *").fetchone()
    assert (made.version, len(secret)) == (4, 4)


def test_an_unchecked_function_needs_the_privileges_on_objects_that_are_created_later(admin, maker):
    create = "CREATE FUNCTION early() RETURNS BIGINT LANGUAGE sql AS 'SELECT late() + count(*) FROM tokens'"
    with pytest.raises((errors.UndefinedFunction, errors.UndefinedTable)):
        admin.execute(create)
    admin.execute("SET check_function_bodies = off")
    admin.execute(create)
    admin.execute("CREATE TABLE tokens (id INT); CREATE FUNCTION late() RETURNS INT RETURN 7")
    admin.execute("GRANT EXECUTE ON FUNCTION early TO maker")
    for grant in ["SELECT ON tokens", "EXECUTE ON FUNCTION late"]:
        with pytest.raises(errors.InsufficientPrivilege):
            maker.execute("SELECT early()")
        admin.execute(f"GRANT {grant} TO maker")
    assert maker.execute("SELECT early()").fetchone() == (7,)
