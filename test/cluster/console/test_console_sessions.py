"""A console session commits only at COMMIT, runs a repeated request once, and can cancel any statement."""

import concurrent.futures
import itertools

import pytest
from playwright.sync_api import expect

from console.client import Api, code_of
from harness import transactions, wait_until
from harness.http import with_http

INCREMENT = "UPDATE t SET n = n + 1 WHERE id = 1"
UNCHANGED, INCREMENTED = [[0], [0]], [[1], [0]]


class Session:
    def __init__(self, instance):
        self.api = Api(instance).log_in()
        self.id = self.api.post("console/open")["id"]
        self.sequences = itertools.count(1)

    def send(self, sequence, text):
        return self.api.send("POST", "console/run", {"id": self.id, "sequence": sequence, "text": text})

    def cancel(self, sequence):
        self.api.post("console/cancel", id=self.id, sequence=sequence)

    def run(self, script):
        """Returns for each statement the code of its error, or else the state of the transaction."""
        replies = [self.send(next(self.sequences), text).json() for text in script.split(";")]
        return " ".join(it["error"]["code"] if "error" in it else it["transaction"] for it in replies)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = with_http(shared_factory.cluster(1)).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, n INT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 0), (2, 0)")
    cluster[0].sql("CREATE ROLE reader")
    return cluster


@pytest.fixture
def one(cluster):
    cluster[0].sql("UPDATE t SET n = 0")
    return cluster[0]


@pytest.fixture
def pool():
    with concurrent.futures.ThreadPoolExecutor() as executor:
        yield executor


@pytest.fixture
def holder(one, pool):
    """A session that has locked the first row. It ends before the pool, whose statements may wait for it."""
    session = Session(one)
    assert session.run("BEGIN; SELECT * FROM t WHERE id = 1 FOR UPDATE") == "open open"
    yield session
    session.api.send("DELETE", "session")


def values(instance):
    return instance.sql("SELECT n FROM t ORDER BY id")


def wait_for_waiter(instance):
    wait_until(lambda: instance.sql("SELECT 1 FROM _pico_lock WHERE NOT granted"), "a lock wait")


def wait_unlocked(instance):
    instance.call("sql", "SELECT * FROM t FOR UPDATE", [], {"lock_timeout": 30})


@pytest.mark.parametrize(
    ("script", "outcomes"),
    [
        ("DELETE FROM t; GRANT SELECT ON t TO reader; ROLLBACK", "open INVALID_STATEMENT none"),
        ("DELETE FROM t; CREATE TABLE u (id INT); COMMIT", "open INVALID_STATEMENT TRANSACTION_ABORTED"),
        ("TRUNCATE t; ROLLBACK", "open none"),
        ("/* first */ DROP TABLE t; ABORT", "open none"),
        ("TRUNCATE t; DROP TABLE missing; COMMIT", "open open NO_SUCH_TABLE"),
        ("COMMIT AND CHAIN; DELETE FROM t; ROLLBACK", "UNSUPPORTED TRANSACTION_ABORTED none"),
        ("SAVEPOINT s; DELETE FROM t; TRUNCATE t; ROLLBACK TO s; COMMIT", "open open INVALID_STATEMENT open none"),
    ],
)
def test_nothing_takes_effect_without_commit(one, script, outcomes):
    assert Session(one).run(f"BEGIN; {script}") == f"open {outcomes}"
    assert values(one) == UNCHANGED


def test_commit_applies_rows_or_schema_changes(one):
    session = Session(one)
    assert session.run("BEGIN; CREATE TABLE a (id INT) -- note; ALTER TABLE a ADD n INT; END") == "open open open none"
    assert session.run("BEGIN; GRANT SELECT ON a TO reader; COMMIT") == "open open none"
    assert session.run("BEGIN; INSERT INTO a VALUES (1, 2); COMMIT") == "open open none"
    assert one.sql("SELECT * FROM a") == [[1, 2]]


def test_the_grants_of_a_transaction_take_effect_in_order_and_together(one):
    one.sql("CREATE ROLE writer")
    session, grants = Session(one), "BEGIN; GRANT INSERT, DELETE ON t TO writer; REVOKE DELETE ON t FROM writer"
    held = "SELECT has_table_privilege('writer', 't', 'INSERT'), has_table_privilege('writer', 't', 'DELETE')"
    assert session.run(f"{grants}; GRANT missing TO writer; COMMIT") == "open open open open NO_SUCH_ROLE"
    assert session.run(f"{grants}; DROP TABLE t; COMMIT") == "open open open UNSUPPORTED TRANSACTION_ABORTED"
    assert one.sql(held) == [[False, False]]
    assert session.run(f"{grants}; COMMIT") == "open open open none"
    assert one.sql(held) == [[True, False]]


def test_a_repeated_request_runs_once(one, holder, pool):
    session = Session(one)
    copies = [pool.submit(session.send, 5, INCREMENT) for _ in range(3)]
    wait_for_waiter(one)
    assert code_of(session.send(6, "SELECT 1")) == "INVALID_STATEMENT"
    holder.run("ROLLBACK")
    for reply in [*(copy.result() for copy in copies), session.send(5, INCREMENT)]:
        assert reply.json() == {"transaction": "none", "result": {"row_count": 1}}
    assert code_of(session.send(5, "DELETE FROM t")) == code_of(session.send(4, INCREMENT)) == "ARGUMENT"
    assert values(one) == INCREMENTED

    large = "SELECT repeat('x', 100000)"
    assert session.send(6, large).json()["result"]["rows"] == [["x" * 100_000]]
    assert code_of(session.send(6, large)) == "LIMIT_EXCEEDED"


@pytest.mark.parametrize(
    "text", [INCREMENT, "DELETE FROM t WHERE id = 1", "UPDATE t SET n = (SELECT stddev(id) FROM t)"]
)
def test_a_lock_wait_is_listed_and_cancelled(one, holder, pool, text):
    session = Session(one)
    waiting = pool.submit(session.run, text)
    wait_for_waiter(one)
    [listed] = [it for it in session.api.get("queries")["queries"] if it["text"] == text]
    assert session.api.post("cancel", id=listed["id"]) is True
    assert waiting.result() == "CANCELLED"
    holder.run("ROLLBACK")
    assert values(one) == UNCHANGED


def test_a_cancel_request_reaches_only_its_statement(one, holder, pool):
    session = Session(one)
    session.cancel(1)
    assert session.run(INCREMENT) == "CANCELLED"
    waiting = pool.submit(session.run, INCREMENT)
    wait_for_waiter(one)
    session.cancel(1)
    holder.run("ROLLBACK")
    assert (waiting.result(), values(one)) == ("none", INCREMENTED)


def test_a_deadlock_of_a_row_and_an_advisory_lock_is_found(one, holder, pool):
    waiting = pool.submit(Session(one).run, f"BEGIN; SELECT pg_advisory_xact_lock(1); {INCREMENT}; COMMIT")
    wait_for_waiter(one)
    assert holder.run("SELECT pg_advisory_xact_lock(1)") == "DEADLOCK"
    assert waiting.result() == "open open open none"


@pytest.mark.parametrize("end", ["close", "logout", "terminate", "evict"])
def test_the_end_of_a_session_releases_its_locks(one, holder, end):
    if end == "close":
        holder.api.post("console/close", id=holder.id)
    elif end == "logout":
        holder.api.send("DELETE", "session")
    elif end == "terminate":
        [[pid]] = one.sql("SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction'")
        assert one.sql(f"SELECT pg_terminate_backend({pid}, 60000)") == [[True]]
    else:
        for _ in range(16):
            holder.api.post("console/open")
    wait_unlocked(one)
    assert holder.send(9, INCREMENT).status == (401 if end == "logout" else 410)


def test_the_editor_cancels_a_lock_wait_and_recovers_a_lost_response(one, holder, console):
    console.log_in(one).go("SQL")
    console.start(INCREMENT)
    wait_for_waiter(one)
    console.click("Cancel")
    expect(console.panel("Result")).to_contain_text("CANCELLED")
    holder.run("ROLLBACK")

    console.page.route("**/console/run", lambda route: (route.fetch(), route.fulfill(status=504)), times=1)
    expect(console.run(INCREMENT)).to_contain_text("1 row changed")
    assert values(one) == INCREMENTED


@pytest.mark.slow
def test_the_editor_refuses_the_rest_of_a_lost_transaction(one, console):
    def log_in_again():
        console.click("Log out")
        console.submit_login()

    questions = []
    console.page.on("dialog", lambda question: (questions.append(question.type), question.accept()))
    console.log_in(one).go("SQL")
    for lose in (console.page.reload, log_in_again):
        expect(console.run(f"BEGIN; {INCREMENT}")).to_contain_text("1 row changed")
        lose()
        expect(console.page.get_by_text("the transaction has lost its session")).to_be_visible()
        wait_unlocked(one)
        expect(console.run(INCREMENT)).to_contain_text("TRANSACTION_ABORTED")
        expect(console.run("ROLLBACK")).to_contain_text("Done")
    assert (questions, values(one)) == (["beforeunload"], UNCHANGED)


@pytest.mark.slow
def test_the_editor_asks_before_it_changes_all_rows(one, console):
    console.log_in(one).go("SQL")
    for text in [
        "delete FROM t -- WHERE id = 1",
        "UPDATE t SET n = (SELECT id FROM t WHERE id = 1)",
        "WITH gone AS (DELETE FROM t RETURNING id) SELECT * FROM gone WHERE id = 1",
    ]:
        console.start(f"SELECT * FROM t FOR UPDATE; {text}\n; {INCREMENT}")
        console.click("Back")
        expect(console.page.get_by_text("Not run: 2 more statements.")).to_be_visible()
    assert values(one) == UNCHANGED
    console.start("UPDATE t SET n = 1")
    console.click("Change all rows")
    expect(console.panel("Result")).to_contain_text("2 rows changed")


def test_activity_shows_the_statements_and_clients_of_a_lock_wait(one, holder, pool, console):
    console.log_in(one)
    pool.submit(Session(one).run, INCREMENT)
    wait_for_waiter(one)
    console.go("Activity")
    expect(console.panel("Running statements")).to_contain_text(INCREMENT)
    rows = console.panel("Busy sessions").get_by_role("row").filter(has_text="127.0.0.1:")
    expect(rows.filter(has_text="waiting for a lock")).to_contain_text(INCREMENT)
    expect(rows.filter(has_text="idle in transaction")).to_contain_text("FOR UPDATE")


def test_activity_shows_the_statements_and_clients_of_transactions_over_iproto(one, pool, console):
    console.log_in(one)
    holder = transactions.Session(one).begin()
    try:
        holder.sql("SELECT * FROM t WHERE id = 1 FOR SHARE")
        pool.submit(transactions.Session(one).sql, INCREMENT)
        wait_for_waiter(one)
        console.go("Activity")
        blocking = console.panel("Transactions").get_by_role("row").filter(has_text="blocking")
        expect(blocking.filter(has_text="127.0.0.1:")).to_contain_text("FOR SHARE")
        expect(console.panel("Lock waits").get_by_role("row").filter(has_text="127.0.0.1:")).to_contain_text(INCREMENT)
    finally:
        holder.sql("ROLLBACK")


@pytest.mark.slow
def test_the_header_chooses_the_database_of_the_editor_and_of_the_tables(one, console):
    name, chooser = "r&d/1 +", console.page.get_by_label("Database", exact=True)
    one.sql(f'CREATE DATABASE "{name}"')
    console.log_in(one).go("SQL")
    with console.page.expect_navigation():
        chooser.select_option(name)
    expect(console.run("CREATE TABLE plans AS SELECT current_database() AS d; TABLE plans")).to_contain_text(name)
    expect(chooser).to_have_value(name)
    console.go("Tables")
    expect(console.page.get_by_role("link", name="plans")).to_be_visible()
    expect(console.page.get_by_role("link", name="t", exact=True)).to_have_count(0)
    one.sql(f'DROP DATABASE "{name}" (FORCE)')
    console.page.reload()
    console.go("SQL")
    expect(console.run("TABLE t")).to_contain_text(f'database "{name}" does not exist')
    with console.page.expect_navigation():
        chooser.select_option(index=0)
    expect(console.run("SELECT 4000 + count(*) FROM t")).to_contain_text("4002")
