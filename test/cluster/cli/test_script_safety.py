"""`picodata sql` runs exactly the statements of its input, with their values, and none after Ctrl-C."""

import signal
import subprocess

import pytest

from harness import environment
from harness.cli import PROGRAM, address, run, sql_prompt
from harness.transactions import Session, wait_blocked
from harness.waiting import WAIT_S

LOCKING = "UPDATE locked SET n = 1 WHERE id = 1"


@pytest.fixture(scope="module")
def instance(shared_factory):
    instance = shared_factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (v TEXT)")
    instance.sql("CREATE TABLE locked (id INT PRIMARY KEY, n INT)")
    instance.sql("INSERT INTO locked VALUES (1, 0)")
    return instance


@pytest.fixture
def db(instance):
    instance.sql("DELETE FROM t")
    return instance


@pytest.fixture
def holder(db):
    session = Session(db).begin()
    session.sql("SELECT * FROM locked FOR UPDATE")
    yield session
    session.sql("ROLLBACK")


def start_script(db, file, *flags):
    with open(file) as text:
        words = [PROGRAM, "sql", address(db), *flags]
        return subprocess.Popen(words, stdin=text, stdout=subprocess.PIPE, env=environment())


@pytest.mark.parametrize("flags", [(), ("--force",)])
def test_ctrl_c_stops_a_script_of_short_statements(db, tmp_path, flags):
    # The output exceeds the buffer of a pipe, so the script cannot end before the signal is sent.
    queries = "SELECT repeat('x', 1000) AS x;\n" * 1000
    (tmp_path / "s.sql").write_text(f"BEGIN; INSERT INTO t VALUES ('a');\n{queries}COMMIT; INSERT INTO t VALUES ('b');")
    with start_script(db, tmp_path / "s.sql", *flags) as process:
        process.stdout.readline()
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=WAIT_S)
    assert (process.returncode, db.sql("SELECT v FROM t")) == (130, [])


def test_a_script_whose_statement_is_cancelled_by_ctrl_c_exits_with_130(db, holder, tmp_path):
    (tmp_path / "s.sql").write_text(f"{LOCKING}; INSERT INTO t VALUES ('a');")
    with start_script(db, tmp_path / "s.sql", "--force") as process:
        wait_blocked(db)
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=WAIT_S)
    assert (process.returncode, db.sql("SELECT v FROM t")) == (130, [])


def test_ctrl_c_discards_the_rest_of_the_typed_line(db, holder, tmp_path):
    (tmp_path / "s.sql").write_text("SET timezone = 'UTC'; SELECT 'go' || 'es on';")
    with sql_prompt(db, tmp_path) as prompt:
        prompt.shows("picodata> ")
        prompt.type(f"{LOCKING}; INSERT INTO t VALUES ('a'); SELECT 'unclosed\n")
        wait_blocked(db)
        prompt.type("\x03")
        prompt.shows("ERROR")
        prompt.shows("> ")
        assert db.sql("SELECT v FROM t") == []
        prompt.type("\\i s.sql\n")
        prompt.shows("goes on")


@pytest.mark.parametrize("command", ["\\copy t FROM 'rows.csv'", "\\i /nonexistent/rows.sql"])
def test_a_transaction_is_not_committed_without_a_command_that_could_not_run(db, command):
    db.sql("INSERT INTO t VALUES ('old')")
    script = f"BEGIN; DELETE FROM t;\n{command}\nCOMMIT; SELECT v FROM t"
    assert run("sql", address(db), "--force", "--csv", text=script)[:2] == (1, "v\nold\n")


@pytest.mark.parametrize("before", ["", "SELECT 1;\n"])
@pytest.mark.parametrize("source", ["pipe", "file", "\\i", "-c"])
def test_a_carriage_return_in_a_string_is_kept(db, tmp_path, source, before):
    script, file = f"{before}INSERT INTO t VALUES ('a\rb');", tmp_path / "s.sql"
    file.write_bytes(script.encode())
    if source == "file":
        with start_script(db, file) as process:
            process.communicate(timeout=WAIT_S)
    else:
        words = {"pipe": [], "\\i": ["-c", f"\\i {file}"], "-c": ["-c", script]}[source]
        run("sql", address(db), *words, text=script)
    assert db.sql("SELECT v FROM t") == [["a\rb"]]


def test_the_csv_of_a_query_keeps_a_string_that_an_import_would_take_for_null(db, tmp_path):
    (tmp_path / "rows.csv").write_text(run("sql", address(db), "--csv", "-c", "SELECT '\\N' AS v")[1])
    status, _, err = run("import", "t", tmp_path / "rows.csv", address(db), "--journal", tmp_path / "journal")
    assert (status, db.sql("SELECT v FROM t")) == (0, [["\\N"]]), err


def test_a_query_that_begins_and_ends_with_set_config_is_not_skipped(db):
    call = "set_config('application_name', 'a), (b', false)"
    assert run("sql", address(db), "-c", f"SELECT {call}")[:2] == (0, "SET\n")
    status, out, err = run("sql", address(db), "-c", f"SELECT {call}, 1, {call}")
    assert (status, out) == (1, "") and "set_config" in err
