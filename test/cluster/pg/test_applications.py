"""The tool that compares the schemas of applications, and changes that their migrations make on the PostgreSQL port."""

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error
from tools.applications.comparison import BY_NAME, DEPENDENT, FAILS_IN_BOTH, OTHER, SAME, compare
from tools.applications.databases import beside_postgres, reference_servers
from tools.applications.script import split

PASSWORD = "the Passw0rd of an owner"
SCHEMA = r"""
CREATE TABLE note (id INT PRIMARY KEY, body TEXT, at TIMESTAMPTZ DEFAULT now(), token UUID DEFAULT gen_random_uuid());
COPY note (id, body) FROM stdin;
1	it's; here
2	\N
\.
CREATE MATERIALIZED VIEW bodies AS SELECT body FROM note;
CREATE INDEX ON bodies (body);
DROP TABLE missing;
-- The two servers differ in this value.
CREATE TABLE server AS SELECT version()
"""
QUERIES = r"""
UPDATE note SET body = $1 WHERE id = $2 RETURNING * \bind 'o''clock' 2 \g
SELECT * FROM bodies;
SELECT * FROM server;
"""


@pytest.fixture(scope="module")
def instance(shared_factory):
    return pg.start(shared_factory.cluster(2), tls=False).wait_balanced()[0]


def test_each_difference_gets_its_cause(instance, tmp_path):
    (tmp_path / "schema.sql").write_text(SCHEMA)
    (tmp_path / "queries.sql").write_text(QUERIES)
    with reference_servers() as references, beside_postgres(instance, references) as servers:
        report = compare(tmp_path, servers)
    assert [finding.verdict for finding in report.schema] == [SAME, SAME, BY_NAME, DEPENDENT, FAILS_IN_BOTH, SAME]
    assert [finding.verdict for finding in report.queries] == [SAME, DEPENDENT, OTHER]
    for tables in report.loaded, report.afterwards:
        assert (tables.count, tables.rows_count, list(tables.differences)) == (2, 3, ['"public"."server"'])
    assert instance.sql("SELECT body FROM note WHERE id = 2") == [["o'clock"]]


def test_only_a_semicolon_outside_quotes_and_comments_ends_a_statement():
    texts = ["DO $a$ ; $$ ; $a$", r"SELECT E'\';', /* ; */ a$b$", 'SELECT ";" -- ;']
    assert [(it.line, it.text) for it in split("\n;".join(texts))] == list(enumerate(texts, 1))
    with pytest.raises(ValueError, match="line 2: remove the command"):
        split("SELECT 1;\n\\connect other")


def test_an_owner_numbers_rows_within_a_transaction_and_a_block(instance):
    with pg.connect(instance) as admin:
        admin.execute(f"CREATE USER ann PASSWORD '{PASSWORD}'; CREATE SCHEMA ann AUTHORIZATION ann")
        with pg.connect(instance, user="ann", password=PASSWORD) as ann:
            ann.execute("CREATE TABLE ann.tag (name TEXT)")
            with ann.transaction():
                ann.execute("INSERT INTO tag SELECT 'n' || n FROM generate_series(1, 20) AS g (n)")
                ann.execute("ALTER TABLE tag ADD id SERIAL PRIMARY KEY")
                ann.execute("INSERT INTO tag VALUES ('c')")
            ann.execute("DO $$ BEGIN ALTER TABLE tag ADD a INT GENERATED ALWAYS AS IDENTITY; END $$")
            admin.execute("ALTER TABLE ann.tag ADD b SERIAL")
            ann.execute("INSERT INTO tag VALUES ('d')")
            counts = "SELECT count(DISTINCT id), count(DISTINCT a), count(DISTINCT b) FROM tag"
            assert ann.execute(counts).fetchall() == [(22, 22, 22)]
            default = (
                "SELECT column_default FROM information_schema.columns WHERE table_name = 'tag' AND column_name = 'b'"
            )
            assert "tag_b_seq" in ann.execute(default).fetchone()[0]


def test_a_renamed_view_keeps_its_privileges_and_comments(instance):
    with pg.connect(instance) as admin:
        admin.execute(f"CREATE USER bob PASSWORD '{PASSWORD}'; CREATE SCHEMA old; GRANT USAGE ON SCHEMA old TO bob")
        admin.execute("CREATE VIEW one AS SELECT 1 AS n; COMMENT ON VIEW one IS 'kept'; GRANT SELECT ON one TO bob")
        with pg.connect(instance, user="bob", password=PASSWORD) as bob:
            assert bob.execute("SELECT n FROM one").fetchall() == [(1,)]
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                bob.execute("ALTER VIEW one RENAME TO mine")
            admin.execute("ALTER VIEW one RENAME TO unit; ALTER VIEW unit SET SCHEMA old")
            admin.execute("CREATE VIEW one AS SELECT 2 AS n")
            assert bob.execute("SELECT n, obj_description('old.unit'::regclass) FROM old.unit").fetchall() == [
                (1, "kept")
            ]
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                bob.execute("SELECT n FROM one")


def test_a_definition_names_its_table_without_the_schema(instance):
    with pg.connect(instance) as admin:
        admin.execute("CREATE SCHEMA auth; CREATE TABLE auth.users (a INT CHECK (users.a > 0))")
        admin.execute("ALTER TABLE auth.users ADD b INT GENERATED ALWAYS AS (users.a + 1) STORED")
        assert admin.execute("INSERT INTO auth.users VALUES (1) RETURNING b").fetchall() == [(2,)]
        with pytest.raises(psycopg.errors.CheckViolation):
            admin.execute("INSERT INTO auth.users VALUES (0)")


def test_renaming_a_view_waits_for_format_14(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start()[0]
    instance.sql("CREATE VIEW one AS SELECT 1 AS n")
    assert "upgraded" in expect_error("NOT_READY", instance.sql, "ALTER VIEW one RENAME TO unit")
