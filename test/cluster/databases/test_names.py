"""A name may begin with the session's own database, and with no other."""

import pytest

from databases.shop import rows
from migrations.sessions import sqlstate

OBJECTS = """CREATE TYPE e AS ENUM ('x'); CREATE TABLE t AS SELECT 1 AS id; CREATE TABLE sink (id bigint);
    CREATE SEQUENCE s; CREATE FUNCTION f(n bigint) RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN n; END'"""
TEXTS = [
    "TABLE @.public.t",
    "INSERT INTO @.public.sink TABLE @.public.t",
    "SELECT @.public.f(1), @.pg_catalog.lower('A')",
    "SELECT 'x'::@.public.e, CAST('{x}' AS @.public.e[]), 1::@.pg_catalog.int8",
    "SELECT nextval('@.public.s')",
    "SELECT setval('@.public.s', 7)",
    "SELECT setval('@.public' || '.s', 7)",
    "INSERT INTO sink VALUES (nextval('@.public.s'))",
    "DO $$ BEGIN PERFORM nextval('@.public.s') FROM @.public.t; END $$",
    "CREATE VIEW v AS SELECT @.public.f(id) FROM t; TABLE v",
    "CREATE TABLE a (id int DEFAULT nextval('@.public.s'), e @.public.e); INSERT INTO a DEFAULT VALUES",
    "CREATE TABLE b (id int DEFAULT f(nextval('@.public.s'))); INSERT INTO b DEFAULT VALUES",
    "CREATE FUNCTION g() RETURNS bigint RETURN (SELECT count(*) FROM @.public.t); SELECT g()",
    "CREATE FUNCTION h(n bigint DEFAULT nextval('@.public.s')) RETURNS bigint RETURN n; SELECT h()",
    "CREATE PROCEDURE p() LANGUAGE sql AS $$ INSERT INTO @.public.sink VALUES (nextval('@.public.s')) $$; CALL p()",
]


@pytest.mark.parametrize(("own", "other"), [("two", "postgres"), ("postgres", "two")])
def test_every_kind_of_name_checks_its_database(admin, connect, own, other):
    admin.execute("CREATE DATABASE two")
    admin.execute("CREATE SCHEMA sales")
    db = connect(own)
    db.execute(OBJECTS)
    found = {text: [sqlstate(db, text.replace("@", name)) for name in (other, own)] for text in TEXTS}
    assert {text: states for text, states in found.items() if states != ["0A000", None]} == {}
    assert rows(db, f"SELECT '{own}.public.t'::regclass::text, to_regclass('{other}.public.t')") == [("t", None)]


def test_a_renamed_database_loses_its_name(admin, connect):
    admin.execute("CREATE DATABASE two")
    with connect("two") as db:
        db.execute("CREATE SCHEMA sales; CREATE TABLE t (id int)")
        db.execute("TABLE two.public.t")
    admin.execute("ALTER DATABASE two RENAME TO three")
    assert sqlstate(connect("three"), "TABLE two.public.t") == "0A000"


def test_a_handle_stays_in_the_database_of_its_begin(cluster, admin):
    admin.execute("CREATE DATABASE two")
    script = """local sql, text = require('picodata').sql, 'SELECT current_database()'
        local options = {transaction = sql('BEGIN', {}, {database = 'two'}).transaction}
        local names = {sql(text, {}, options).rows[1][1], sql(text).rows[1][1]}
        sql('COMMIT', {}, options)
        return names"""
    assert cluster[1].eval(script)[0] == ["two", admin.info.dbname]
    assert sqlstate(admin, "CREATE TABLE t (name text CHECK (name = current_database()))") == "0A000"
