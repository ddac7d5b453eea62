"""Role migrations run once, in order, and are undone automatically only if no existing data can be lost."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.programs import deploy

FAILS = "CREATE INDEX never ON no_such_table (a)"


@pytest.fixture(scope="module")
def db(shared_factory):
    return shared_factory.cluster(1).start()[0]


def numbered(*texts):
    return {f"migrations/{number:03}_step.sql": text for number, text in enumerate(texts, 1)}


def applied(db, role):
    return [name.removeprefix("migrations/")[:3] for name in db.call("role.status", role)["migrations"]]


def columns(db, table):
    return [column["name"] for column in db.call("sql", f"SELECT * FROM {table}")["metadata"]]


# The up statements, the down statements, and words that the error must contain.
ADOPTIONS = {
    "table": ("CREATE TABLE IF NOT EXISTS @ (id INT PRIMARY KEY, v TEXT)", "DROP TABLE @", 'drop table "@"'),
    "column": ("ALTER TABLE @ ADD COLUMN IF NOT EXISTS v TEXT", "ALTER TABLE @ DROP COLUMN v", 'drop column "v"'),
    "index": ("CREATE INDEX IF NOT EXISTS @_i ON @ (v)", "DROP INDEX @_i", "drop index"),
    "view": ("CREATE OR REPLACE VIEW @_v AS SELECT * FROM @", "DROP VIEW @_v", "drop view"),
    "user": ("CREATE ROLE IF NOT EXISTS @_r", "DROP ROLE @_r", "drop user or role"),
    "rows": ("INSERT INTO @ VALUES (1, 'seed') ON CONFLICT DO NOTHING", "DELETE FROM @ WHERE id = 1", "delete rows"),
    "update_first": ("SELECT 1", "UPDATE @ SET v = v || '!'; TRUNCATE @", "delete rows"),
    "null": ("UPDATE @ SET v = coalesce(v, 'filled')", "UPDATE @ SET v = NULL", 'overwrite column "v"'),
    "default": ("UPDATE @ SET v = coalesce(v, 'filled')", "UPDATE @ SET v = DEFAULT", "overwrite"),
    "constant": ("UPDATE @ SET v = trim(v)", "UPDATE @ SET v = ''", "overwrite"),
    "cascade": (
        "CREATE TABLE @_n (id INT PRIMARY KEY, v TEXT); INSERT INTO @_n SELECT * FROM @;"
        " CREATE OR REPLACE VIEW @_v AS SELECT * FROM @_n",
        "DROP TABLE @_n CASCADE",
        "drop view",
    ),
    "rename": ("SELECT 1", "ALTER TABLE @ RENAME TO @_n; DROP TABLE @_n", "drop table"),
    "empty": ("UPDATE @ SET v = v", "", "no statements"),
}


@pytest.mark.parametrize("case", ADOPTIONS)
def test_a_failed_deploy_removes_nothing_that_it_did_not_create(db, case):
    name = f"older_{case}"
    up, down, words = (text.replace("@", name) for text in ADOPTIONS[case])
    db.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, v TEXT); CREATE INDEX {name}_i ON {name} (v)")
    db.sql(f"CREATE VIEW {name}_v AS SELECT * FROM {name}")
    db.sql(f"CREATE ROLE {name}_r")
    db.sql(f"INSERT INTO {name} VALUES (1, 'kept')")
    own = f"CREATE TABLE {name}_own (id INT PRIMARY KEY);\n-- down\nDELETE FROM {name}_own; DROP TABLE {name}_own"
    files = numbered(f"{up};\n-- down\n{down}", own, FAILS)
    message = expect_error("ROLE_FAILED", deploy, db, name, more=files)
    assert words in message and "stays applied" in message, message
    assert applied(db, name) == ["001"] and db.sql(f"SELECT * FROM {name}_v") == [[1, "kept"]]
    # The second file was undone, so it can run again.
    deploy(db, name, more={**files, "migrations/003_step.sql": f"DROP INDEX {name}_i; DROP ROLE {name}_r"})
    assert db.sql(f"SELECT * FROM {name}") == [[1, "kept"]]


def test_a_failed_migration_keeps_the_only_copy_of_rows_that_it_moved(db):
    db.sql("CREATE TABLE source (id INT PRIMARY KEY)")
    db.sql("INSERT INTO source VALUES (1)")
    text = """CREATE TABLE target (id INT PRIMARY KEY); INSERT INTO target SELECT * FROM source; DROP TABLE source;
        INSERT INTO no_such_table VALUES (1);
        -- down
        CREATE TABLE source (id INT PRIMARY KEY); INSERT INTO source SELECT * FROM target; DROP TABLE target"""
    assert 'drop table "target"' in expect_error("ROLE_FAILED", deploy, db, "mover", more=numbered(text))
    assert db.sql("SELECT * FROM target") == [[1]]


def test_a_failed_deploy_keeps_the_only_copy_of_a_column_that_it_cleared(db):
    db.sql("CREATE TABLE people (id INT PRIMARY KEY, mail TEXT)")
    db.sql("INSERT INTO people VALUES (1, 'kept')")
    text = """ALTER TABLE people ADD email TEXT; UPDATE people SET email = mail, mail = NULL;
        -- down
        ALTER TABLE people DROP COLUMN email"""
    assert 'drop column "email"' in expect_error("ROLE_FAILED", deploy, db, "people", more=numbered(text, FAILS))
    assert db.sql("SELECT email FROM people") == [["kept"]]


def test_a_migration_does_not_wait_for_locks_on_other_tables(db):
    db.sql("CREATE TABLE held (id INT PRIMARY KEY); CREATE TABLE seeded (id INT PRIMARY KEY)")
    handle = {"transaction": db.call("sql", "BEGIN", [], {"idle_timeout": 600})["transaction"]}
    # Rows with equal keys are in one bucket.
    db.call("sql", "INSERT INTO held VALUES (1)", [], handle)
    deploy(db, "seeder", more=numbered("INSERT INTO seeded VALUES (1)"))
    db.call("sql", "COMMIT", [], handle)
    assert db.sql("SELECT * FROM seeded") == [[1]]


def test_unnumbered_files_run_in_a_new_cluster(db):
    texts = {"init": "CREATE TABLE trail (id INT PRIMARY KEY, v TEXT)", "seed": "INSERT INTO trail VALUES (1, '')"}
    texts |= {name: f"UPDATE trail SET v = v || ' {name}'" for name in ["v1_step2", "v1_step10", "V2__a"]}
    files = {f"migrations/{name}.sql": text for name, text in texts.items()}
    for name, text in [
        ("U2__a", "DELETE FROM trail"),
        ("V2__a.rollback", "DELETE FROM trail"),
        ("teardown", "DROP TABLE trail"),
        ("again", texts["V2__a"]),
    ]:
        assert name in expect_error("CONFIG", deploy, db, "trail", more={**files, f"migrations/{name}.sql": text})
    deploy(db, "trail", more=files)
    assert db.sql("SELECT v FROM trail") == [[" v1_step2 v1_step10 V2__a"]]
    late = {**files, "migrations/V2__b.sql": "SELECT 1"}
    assert "same number" in expect_error("ALREADY_EXISTS", deploy, db, "trail", version="2", more=late)


def test_files_in_unnumbered_folders_run_in_the_order_of_their_numbers(db):
    texts = {
        "schema/001_a": "CREATE TABLE sorted (id INT PRIMARY KEY, v TEXT); INSERT INTO sorted VALUES (1, '')",
        **{name: f"UPDATE sorted SET v = v || ' {name}'" for name in ["data/002_a", "003_a", "a/010_a", "b/c/010_a"]},
    }
    files = {f"migrations/{name}.sql": text for name, text in texts.items()}
    for name, code, words in [
        ("rollbacks/002_a", "CONFIG", '"rollbacks"'),
        ("Archive/000_a", "CONFIG", '"Archive"'),
        ("more/003_a", "ALREADY_EXISTS", "same number"),
    ]:
        assert words in expect_error(
            code, deploy, db, "sorted", more={**files, f"migrations/{name}.sql": texts["003_a"]}
        )
    assert deploy(db, "sorted", more=files)["migrations"][1] == "migrations/002_a.sql (in data)"
    moved = {name.replace("data/", "seed/"): text for name, text in files.items()}
    assert "has run already" in expect_error("ALREADY_EXISTS", deploy, db, "sorted", version="2", more=moved)
    late = {**files, "migrations/data/004_a.sql": "SELECT 1"}
    assert "lower number" in expect_error("CONFIG", deploy, db, "sorted", version="2", more=late)
    files["migrations/schema/011_a.sql"] = "ALTER TABLE sorted ADD w INT"
    files["migrations/schema/011_a.down.sql"] = "ALTER TABLE sorted DROP COLUMN w"
    deploy(db, "sorted", version="2", more=files)
    assert columns(db, "sorted") == ["id", "v", "w"]
    db.call("role.rollback", "sorted", {"down": True})
    assert db.sql("SELECT * FROM sorted") == [[1, " data/002_a 003_a a/010_a b/c/010_a"]]


@pytest.mark.parametrize(
    "rest, code, place",
    [
        ("\n\n  CREAT x", "SYNTAX", "line 6, column 3"),
        (" CREAT x", "SYNTAX", "line 4, column 4"),
        ("\n-- down\n\nDRUP x", "SYNTAX", "line 7, column 1"),
        ("\n\n\n\nALTER TABLE\n nowhere ADD v INT", "ROLE_FAILED", "line 9, column 2"),
        (" DELETE FROM nowhere", "ROLE_FAILED", "line 4, column 16"),
    ],
)
def test_errors_count_lines_from_the_beginning_of_the_file(db, rest, code, place):
    text = "-- A table.\nCREATE TABLE IF NOT EXISTS placed (\n  id INT PRIMARY KEY\n);" + rest
    assert f"at {place}\n" in expect_error(code, deploy, db, "placed", more=numbered(text))


def test_a_renamed_migration_does_not_run_again(db):
    first = numbered("CREATE TABLE price (id INT PRIMARY KEY, n INT); INSERT INTO price VALUES (1, 5)")
    cents = "UPDATE price SET n = n * 100"
    deploy(db, "prices", more={**first, "migrations/005_cnets.sql": cents})
    for names, code, words in [
        (["005_cents"], "ALREADY_EXISTS", "as migrations/005_cnets.sql"),
        (["006_cents"], "ALREADY_EXISTS", "as migrations/005_cnets.sql"),
        (["005_cnets", "005_cnets copy"], "ALREADY_EXISTS", "same number"),
        (["005_cnets", "old/005_cnets"], "CONFIG", "no number"),
        (["005_cnets", "cents"], "CONFIG", "no number"),
        (["005_cnets", "003_cents"], "CONFIG", "lower number"),
    ]:
        files = {**first, **{f"migrations/{name}.sql": cents for name in names}}
        assert words in expect_error(code, deploy, db, "prices", version="2", more=files), names
    assert db.sql("SELECT n FROM price") == [[500]]


def test_line_ends_comments_and_layout_do_not_change_a_migration(db):
    text = "CREATE TABLE layout (\n  id INT PRIMARY KEY, -- the kye\n  v TEXT DEFAULT 'a b'\n);\n"
    deploy(db, "layout", more=numbered(text))
    same = text.replace("\n", "\r\n").replace("kye", "key").replace("  ", "\t")
    assert deploy(db, "layout", version="2", more=numbered(same))["version"] == "2"
    other = numbered(text.replace("a b", "a  b"))
    assert "other statements" in expect_error("ALREADY_EXISTS", deploy, db, "layout", version="3", more=other)


def test_an_empty_migration_is_not_recorded_until_it_has_statements(db):
    for text in ["", "-- up\n\n-- down\n"]:
        assert deploy(db, "draft", more=numbered(text), options={"draft": True})["migrations"] == []
    deploy(db, "draft", more=numbered("CREATE TABLE draft (id INT PRIMARY KEY)"), options={"draft": True})
    assert columns(db, "draft") == ["id"]
    expect_error("ALREADY_EXISTS", deploy, db, "draft", more=numbered(""), options={"draft": True})


@pytest.mark.parametrize(
    "text, words",
    [
        ("CREATE TABLE a (id INT PRIMARY KEY);\n-- undo\nDROP TABLE a", '"-- undo" may begin the down section'),
        ("CREATE TABLE a (id INT PRIMARY KEY); INSERT INTO a VALUES (1);\n-- zurück\nDROP TABLE a", "drops it again"),
        ("-- down\nCREATE TABLE a (id INT PRIMARY KEY)", "all its statements"),
        ("SET search_path = shop; CREATE TABLE a (id INT PRIMARY KEY)", "search_path"),
    ],
)
def test_an_ambiguous_migration_is_refused_before_any_migration_runs(db, text, words):
    files = numbered("CREATE TABLE early (id INT PRIMARY KEY)", text)
    assert words in expect_error("CONFIG", deploy, db, "misread", more=files)
    assert db.sql("SELECT name FROM _pico_table WHERE name IN ('early', 'a')") == []


def test_ordinary_comments_a_staging_table_and_a_dump_header_are_accepted(db):
    text = """SET statement_timeout = 0; SET client_encoding = 'UTF8';
        CREATE TABLE paid (id INT PRIMARY KEY); CREATE TABLE staging (id INT PRIMARY KEY);
        -- Down payments come first
        INSERT INTO staging VALUES (1); INSERT INTO paid SELECT * FROM staging;
        -- Rollback is not possible
        DROP TABLE staging"""
    deploy(db, "prose", more=numbered(text))
    assert db.sql("SELECT * FROM paid") == [[1]]


def test_rollback_with_down_undoes_migrations_of_failed_or_rolled_back_versions(db):
    texts = ["CREATE TABLE wide (id INT PRIMARY KEY)"]
    texts += [f"ALTER TABLE wide ADD {name} TEXT;\n-- down\nALTER TABLE wide DROP COLUMN {name}" for name in "ab"]
    deploy(db, "wide", more=numbered(*texts[:1]))
    deploy(db, "wide", version="2", more=numbered(*texts[:2]))
    expect_error("ROLE_FAILED", deploy, db, "wide", "function role.start() error('no') end", "3", more=numbered(*texts))
    assert db.call("role.status", "wide")["extra_migrations"] == ["migrations/003_step.sql"]
    assert db.call("role.rollback", "wide", {"down": True})["version"] == "2"
    assert columns(db, "wide") == ["id", "a"]
    assert db.call("role.rollback", "wide")["extra_migrations"] == ["migrations/002_step.sql"]
    status = db.call("role.rollback", "wide", {"down": True})
    assert status["version"] == "1" and "extra_migrations" not in status and columns(db, "wide") == ["id"]


def test_migrations_that_were_recorded_before_format_7_are_recognised(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "6"}).start()[0]
    table = "CREATE TABLE old (\r\n  id INT PRIMARY KEY, -- the kye\r\n  n INT\r\n); INSERT INTO old VALUES (1, 5)"
    files = numbered(table, "UPDATE old\n  SET n = n * 100")
    for role, more in [("old", files), ("dropped", numbered("SELECT\r\n1"))]:
        deploy(db, role, more=more)
    db.call("role.drop", "dropped")
    new_marker = {**files, "migrations/003.sql": "SELECT 1;\n-- !Downs\nDROP TABLE old"}
    assert "older build" in expect_error("CONFIG", deploy, db, "old", version="2", more=new_marker)
    db.stop()
    db.env = {}
    db.start()
    wait_until(lambda: db.status()["format"] >= 7, "the new format")
    deploy(db, "dropped", more=numbered("SELECT\n1"))
    files["migrations/001_step.sql"] = table.replace("\r\n", "\n").replace("kye", "key")
    deploy(db, "old", version="2", more=files)
    files["migrations/003_renamed.sql"] = files.pop("migrations/002_step.sql")
    assert "has run already" in expect_error("ALREADY_EXISTS", deploy, db, "old", version="3", more=files)
    assert db.sql("SELECT n FROM old") == [[500]]
