"""The gate fails for each planted fault that a rerun would hide, and passes a stall that happens once."""

import re

import pytest

from gate.planted import PlantedSuite

TIMEOUT = 'fail_with("TIMEOUT")'
START = """
db = factory.cluster(1).start()[0]
db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
db.sql("INSERT INTO t VALUES (1, 10)")
"""

WRONG_DATA = {
    "lost write": START
    + """
db.sql("DELETE FROM t")
wait_until(lambda: db.sql("SELECT v FROM t"), "the planted row", timeout_s=0)
""",
    "wrong row": START
    + """
db.sql("UPDATE t SET v = 11")
assert db.sql("SELECT v FROM t") == [[10]], "planted"
""",
    "assertion": 'assert False, "planted"',
}

# The code of each fault, and a part of the error that the gate prints.
FAULTS = {
    "other_code": ('fail_with("CONFLICT")', "20300"),
    "timeout_in_place_of_another_code": ('expect_error("SYNTAX", fail_with, "TIMEOUT")', "AssertionError"),
    "serialization_failure": ("raise psycopg.errors.SerializationFailure()", "SerializationFailure"),
    "message_of_a_timeout": ('raise ValueError("TIMEOUT 20201: timed out")', "ValueError"),
    "refused_connection": ("factory.instance().connect()", "NetworkError"),
    "unfinished_future": ("concurrent.futures.Future().result(0)", "TimeoutError"),
    "assertion_before_a_timeout": (f"try: assert 1 == 2\nfinally: {TIMEOUT}", "assert 1 == 2"),
    "assertion_in_teardown": (f'request.addfinalizer(lambda: pytest.fail("late"))\n{TIMEOUT}', "late"),
    "assertion_in_a_thread": (
        'thread = threading.Thread(target=exec, args=["assert False"]); thread.start(); thread.join()',
        "AssertionError",
    ),
    "uncaught_error_of_a_thread": (
        'thread = threading.Thread(target=fail_with, args=["INTERNAL"]); thread.start(); thread.join()',
        "20000",
    ),
    "assertion_in_a_loop_beside_a_timeout": (
        f'run_together([lambda _: {TIMEOUT}, lambda _: pytest.fail("no")], 1)',
        "no",
    ),
    "error_of_a_worker_before_a_timeout": (
        f'worker = Worker(lambda _: fail_with("DUPLICATE_KEY")); worker.start(); worker.join(); {TIMEOUT}',
        "20109",
    ),
    "error_of_a_future_before_a_timeout": (
        f'concurrent.futures.ThreadPoolExecutor().submit(fail_with, "DUPLICATE_KEY").exception(); {TIMEOUT}',
        "20109",
    ),
    "panic": (START + """db.eval("require('log').error('panic: panicked at a.rs:1:1:')")""", "i1 panicked at a.rs"),
    "unplanned_exit": (START + "db.process.kill(); db.process.wait(); db.start()", "i1 exited with status -9"),
    "awaited_crash": (START + "db.process.send_signal(signal.SIGABRT); db.exit_code()", "i1 exited with status -6"),
}

STALLS = {
    **{
        code: f'fail_with("{code}")'
        for code in ["TIMEOUT", "UNKNOWN", "NOT_READY", "NO_LEADER", "NO_MASTER", "UNREACHABLE"]
    },
    "unknown_over_postgresql": "raise psycopg.errors.StatementCompletionUnknown()",
    "in_a_thread": 'thread = threading.Thread(target=fail_with, args=["TIMEOUT"]); thread.start(); thread.join()',
    "silent_server": 'server = socket.create_server(("127.0.0.1", 0)); connect(*server.getsockname(), timeout_s=0.01)',
    "cluster_not_ready": "cluster = factory.cluster(2); cluster[0].start(); cluster.wait_ready(timeout_s=0)",
}


@pytest.fixture
def suite(tmp_path):
    return PlantedSuite(tmp_path)


def verdicts(lines, word):
    """Returns the errors in the lines that begin with the word, by the name of the planted file."""
    return dict(re.findall(rf"^{word} planted/test_(\w+)\.py::\S+ - (.*)", "\n".join(lines), re.MULTILINE))


@pytest.mark.parametrize("fault", WRONG_DATA)
def test_wrong_data_fails_the_gate_and_is_not_run_again(suite, fault):
    suite.add_once("a", WRONG_DATA[fault])
    status, lines = suite.run("gate")
    assert (status, suite.runs("a"), lines[-1]) == (1, 1, "cluster: 0 passed, 1 failed, 0 skipped")
    assert re.match("AssertionError: .*planted", verdicts(lines, "FATAL")["a"])


def test_a_timeout_that_happens_once_passes_and_is_printed_as_flaky(suite):
    suite.add_once("other", "pass")
    code = """
        @pytest.fixture(scope="module")
        def db(shared_factory):
            return shared_factory.cluster(1).start()[0]

        def test_before(db):
            db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
            db.sql("INSERT INTO t VALUES (1, 10)")

        def test_stalls(db):
            if is_first_run():
                db.sql("DELETE FROM t", transaction=db.call("sql", "BEGIN")["transaction"])
                db.connect().call("picodata.sql", ["UPDATE t SET v = 0", [], {"timeout": 0.2}])
            db.sql("UPDATE t SET v = 11")

        def test_after(db):
            assert db.sql("SELECT v FROM t") == [[11]]

        def test_unselected():
            assert False
    """
    suite.add("a", code)
    status, lines = suite.run("gate", "-n", "1", "-k", "not unselected")
    assert (status, suite.runs("a"), suite.runs("other")) == (0, 2, 1)
    assert lines[-2].startswith("FLAKY planted/test_a.py::test_stalls - DatabaseError: (20201, ")
    assert lines[-1] == "cluster: 4 passed, 0 failed, 0 skipped"


def test_failures_are_fatal_unless_their_type_shows_a_stall(suite):
    for name, code in ({name: code for name, (code, _) in FAULTS.items()} | STALLS).items():
        suite.add_once(name, code)
    suite.add_once("no_errors", TIMEOUT, "@pytest.mark.no_errors")
    suite.add_once("hung", "threading.Event().wait()", "@pytest.mark.timeout(0.1, func_only=True)")
    status, lines = suite.run("gate")
    fatal = verdicts(lines, "FATAL")
    assert (status, set(fatal), set(verdicts(lines, "STALLED"))) == (1, {*FAULTS, "no_errors", "hung"}, set(STALLS))
    for name, (_, words) in FAULTS.items():
        assert words in fatal[name], name


@pytest.mark.parametrize("second", [TIMEOUT, "assert False", "pytest.skip()", "os._exit(0)"])
def test_a_stalled_test_must_pass_its_only_rerun(suite, second):
    suite.add("a", f"def test_it():\n    if is_first_run(): {TIMEOUT}\n    {second}")
    status, lines = suite.run("gate")
    assert (status, suite.runs("a"), verdicts(lines, "FLAKY")) == (1, 2, {})


@pytest.mark.parametrize(("files", "status", "flaky"), [(5, 0, 5), (6, 1, 0)])
def test_at_most_five_files_run_again(suite, files, status, flaky):
    for number in range(files):
        suite.add_once(number, TIMEOUT)
    found, lines = suite.run("gate")
    assert (found, len(verdicts(lines, "FLAKY"))) == (status, flaky)


@pytest.mark.parametrize(
    ("code", "arguments"),
    [
        pytest.param("def test_it(): assert not is_first_run()", [], id="assertion"),
        pytest.param("import nothing", ["-n", "1"], id="import error"),
        pytest.param("def test_it(): is_first_run() and os._exit(0)", ["-n", "1"], id="dead worker"),
        pytest.param("def test_it(): pass", ["-x"], id="test that did not run"),
    ],
)
def test_a_stall_does_not_hide_the_fault_of_another_file(suite, code, arguments):
    suite.add_once("a", TIMEOUT)
    suite.add("b", code)
    status, lines = suite.run("gate", *arguments)
    assert (status, verdicts(lines, "FLAKY")) == (1, {})


def test_a_thread_that_a_stalled_test_leaves_behind_does_not_fail_another_test(suite):
    code = f"""
        go = threading.Event()
        pytest.left = go, threading.Thread(target=lambda: go.wait() and pytest.fail("late"))
        pytest.left[1].start()
        {TIMEOUT}
    """
    suite.add_once("a", code)
    suite.add_once("b", "go, thread = pytest.left; go.set(); thread.join()")
    status, lines = suite.run("gate")
    assert (status, set(verdicts(lines, "FLAKY"))) == (0, {"a"})


@pytest.mark.parametrize(
    "code",
    [
        "with concurrent.futures.ThreadPoolExecutor() as pool: pool.submit(threading.Event().wait).result()",
        "threading.Thread(target=threading.Event().wait).start()",
    ],
    ids=["after the timeout", "at the exit"],
)
def test_a_thread_that_never_ends_fails_the_run(suite, code):
    suite.add_once("a", code)
    assert suite.run("gate", "--timeout=0.5", "-o", "hang_grace_s=0.5")[0] == 1


def test_a_run_that_ends_early_fails(suite):
    suite.add_once("a", 'pytest.exit("early", 0)')
    assert suite.run("gate")[0] == 1
