"""A statement stays within its time and memory, whatever its input, and keeps no other session from working.

Work is measured in CPU time, which a busy machine does not stretch.
"""

import concurrent.futures
import contextlib
import itertools
import pathlib
import re

import psycopg
import pytest

from harness import pg
from harness.errors import code_or_none
from harness.soak import short_and_long
from pg import huge_inputs
from pg.waits import Background, value

MEMORY_MIB = 256
LIMIT_EXCEEDED = 20200
# A timeout, and the CPU time that may follow it. The short forms allow for slow processors.
SHORT_TIMES_S, LONG_TIMES_S = (0.04, 3), (0.15, 0.5)
# A call with one of these errors has not reached its function.
WRONG_CALL = ("42601", "42804", "42883", "0A000")
ENDLESS = "SELECT levenshtein(repeat('a', 3000000), repeat('b', 3000000))"


@pytest.fixture(scope="module")
def instance(shared_factory):
    """An instance with one worker thread and one query slot."""
    cluster = shared_factory.cluster(1, sql_threads=1)
    instance = pg.start(cluster)[0]
    instance.call("set_setting", "sql_memory_max_mb", MEMORY_MIB)
    instance.call("set_setting", "sql_concurrent_max", 1)
    with pg.connect(instance) as connection:
        connection.execute(huge_inputs.TABLES)
        connection.execute("CREATE TABLE series (id INT PRIMARY KEY, points BIGINT[])")
        connection.execute("INSERT INTO series SELECT 1, array_agg(g) FROM generate_series(1, 10000) g")
    return instance


@pytest.fixture
def db(instance):
    with pg.connect(instance, prepare_threshold=None) as connection:
        yield connection


@contextlib.contextmanager
def bounded_memory(instance, what):
    process = pathlib.Path(f"/proc/{instance.process.pid}")
    (process / "clear_refs").write_text("5")
    before = instance.resident_bytes()
    yield
    peak = int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) << 10
    assert (peak - before) >> 20 <= 1.5 * MEMORY_MIB, what


def check_budget(instance, db, statements, times_s, wrong_states=()):
    (timeout_s, grace_s), faults = times_s, []
    with pg.connect(instance, prepare_threshold=None) as timed:
        timed.execute(f"SET statement_timeout = {int(timeout_s * 1000)}")
        for name, text in statements:
            began_s = instance.cpu_s()
            with bounded_memory(instance, name):
                try:
                    timed.execute(text)
                except psycopg.Error as error:
                    if error.sqlstate in (None, "XX000", *wrong_states):
                        faults.append(f"{name}: {error}")
                # It waits for the only worker.
                assert value(db, "SELECT count(*) FROM generate_series(1, 3)") == 3
            if (used_s := instance.cpu_s() - began_s) > timeout_s + grace_s:
                faults.append(f"{name}: {used_s:.2f} s")
    assert not faults, "\n".join(faults)


@short_and_long("form", ([1500], [35], SHORT_TIMES_S), ([25, 300, 1500, 8000, 30000], [14, 20, 35, 100], LONG_TIMES_S))
def test_each_repeatable_construct_obeys_the_budget(instance, db, form):
    lengths, depths, times_s = form
    check_budget(instance, db, huge_inputs.constructs(lengths, depths), times_s)


@short_and_long("form", (12, [2], SHORT_TIMES_S), (1, [2, 40, 8000], LONG_TIMES_S))
def test_each_function_obeys_the_budget(instance, db, form):
    (step, rows, times_s), calls = form, list(huge_inputs.function_calls())
    assert len(calls) > 400
    check_budget(instance, db, huge_inputs.over_rows(huge_inputs.OPERATORS + calls[::step], rows), times_s, WRONG_CALL)
    check_budget(instance, db, huge_inputs.over_rows(huge_inputs.LONG_VALUES, [1]), times_s, WRONG_CALL)


@pytest.mark.parametrize(
    ("expression", "rows"),
    [
        ("string_agg(repeat('a', 1000 + g % 2), '')", 150_000),
        ("lpad('a', 200000000 + g)", 1),
        ("sum(g) OVER ()", 100_000_000),
        ("first_value(CASE g WHEN 1 THEN repeat('a', 1000000) END) OVER (ORDER BY g)", 2000),
    ],
)
def test_copies_and_kept_rows_count_toward_the_memory_limit(instance, db, expression, rows):
    with bounded_memory(instance, expression), pytest.raises(psycopg.errors.ProgramLimitExceeded):
        db.execute(f"SELECT max(x) IS NULL FROM (SELECT {expression} x FROM generate_series(1, {rows}) g) r")


def test_a_huge_number_of_centroids_takes_no_memory(instance, db):
    query = "SELECT approx_percentile_cont(0.5, 20000000000000) WITHIN GROUP (ORDER BY g) FROM generate_series(1, 10) g"
    with bounded_memory(instance, query):
        assert value(db, query) == 5.5
        assert code_or_none(instance.sql, query) == LIMIT_EXCEEDED


def test_planning_stops_at_the_memory_limit(instance, db):
    with bounded_memory(instance, "planning"), pytest.raises(psycopg.errors.ProgramLimitExceeded, match="memory"):
        db.execute(huge_inputs.repeated(huge_inputs.LISTS["WITH RECURSIVE"], 30))


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    "query",
    [
        "SELECT sum(x) FROM series, unnest(points) x",
        "SELECT sum(n) FROM series LEFT JOIN unnest(points) WITH ORDINALITY u (x, n) ON true",
        "SELECT sum(x) FROM series LEFT JOIN unnest(points) x ON x >= id",
        "SELECT (SELECT sum(x) FROM unnest(points) x) FROM series",
        "SELECT sum(points[i]) FROM series, generate_subscripts(points, 1) i",
        "SELECT sum(g) FROM series, generate_series(1, 10000) g WHERE g = ANY (points)",
        "SELECT sum(points[g]) FROM series JOIN generate_series(1, 10000) g ON id = sign(g)",
    ],
)
def test_a_long_array_beside_many_rows_takes_little_memory(instance, db, query):
    with bounded_memory(instance, query):
        assert value(db, query) == sum(range(10001))


def test_lead_skips_a_long_run_of_nulls(db):
    rows = "SELECT lead(CASE WHEN g = 2 THEN g END) IGNORE NULLS OVER (ORDER BY g) x FROM generate_series(1, 900000) g"
    assert value(db, f"SELECT sum(x) FROM ({rows}) r") == 2


@pytest.mark.parametrize(("construct", "count"), [("AND", 9000), ("UNION", 500)])
def test_the_deepest_plans_fit_the_stack(db, construct, count):
    assert (1,) in db.execute(huge_inputs.repeated(huge_inputs.LISTS[construct], count)).fetchall()


def test_a_case_may_have_thousands_of_branches(db):
    assert value(db, huge_inputs.repeated(huge_inputs.LISTS["branches"], 3000)) == 0


def test_an_administrator_cancels_the_statement_that_has_the_only_thread_and_slot(instance, db):
    with pg.connect(instance) as busy:
        running = Background(busy, ENDLESS, db)
        assert value(db, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query = %s", ENDLESS)
        assert running.sqlstate() == "57014"
    assert value(db, "SELECT count(*) FROM generate_series(1, 3)") == 3


def beside_reads(instance, db, write, *args):
    """Returns the result of a write, which must not hold the main thread for half of its time."""
    read = "SELECT s FROM t WHERE a = 1"
    # Its plan must be cached, because the write may have the only worker.
    db.execute(read)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        written, moments_s = pool.submit(write, *args), [instance.tx_cpu_s()]
        while not written.done():
            assert value(db, read) == "a"
            moments_s.append(instance.tx_cpu_s())
    result = written.result()
    assert max(b - a for a, b in itertools.pairwise(moments_s)) < (moments_s[-1] - moments_s[0]) / 2
    return result


@pytest.mark.slow
def test_costly_checks_let_other_requests_run(instance, db):
    db.execute("CREATE TABLE costly (id INT PRIMARY KEY, s TEXT CHECK (md5(repeat(s, 800000)) <> ''))")
    db.execute("CREATE TABLE filled (id INT PRIMARY KEY, s TEXT DEFAULT md5(repeat(random()::text, 250000)))")
    writes = [
        "INSERT INTO costly SELECT g, 'abcde' FROM generate_series(1, 80) g",
        "UPDATE costly SET s = s || 'f'",
        huge_inputs.repeated("INSERT INTO costly VALUES (0, 'abcde')«, (-#, 'abcde')»", 79),
        huge_inputs.repeated("INSERT INTO filled (id) VALUES (0)«, (#)»", 79),
    ]
    with pg.connect(instance) as writer:
        for write in writes:
            assert beside_reads(instance, db, writer.execute, write).rowcount == 80
    assert value(db, "SELECT count(*) FROM costly WHERE s = 'abcdef'") == 80


def test_costly_checks_of_a_global_table_let_other_requests_run(instance, db):
    db.execute("""CREATE TABLE everywhere (id INT PRIMARY KEY, s TEXT CHECK (md5(repeat(s, 800000)) > s))
        DISTRIBUTED GLOBALLY""")
    beside_reads(instance, db, instance.call, "crud.insert_many", "everywhere", [[n, "00000"] for n in range(120)])
    with pg.connect(instance) as writer:
        assert beside_reads(instance, db, writer.execute, "UPDATE everywhere SET s = '00001'").rowcount == 120
    with pytest.raises(psycopg.errors.CheckViolation):
        db.execute(
            "INSERT INTO everywhere SELECT g, CASE g WHEN -1 THEN 'z' ELSE '00001' END FROM generate_series(-80, -1) g"
        )
    assert value(db, "SELECT count(*) FROM everywhere WHERE s = '00001'") == 120


def test_costly_checks_do_not_limit_the_size_of_updated_global_rows(db):
    db.execute("CREATE TABLE bulky (id INT PRIMARY KEY, n INT UNIQUE, s TEXT) DISTRIBUTED GLOBALLY")
    for key in range(60):
        db.execute("INSERT INTO bulky VALUES (%s, %s, repeat('x', 40000))", [key, key])
    db.execute("ALTER TABLE bulky ADD a INT DEFAULT 7, ADD b INT, ADD CHECK (md5(repeat(s, 100)) <> n::text)")
    assert db.execute("UPDATE bulky SET n = n + 100").rowcount == 60
    with db.transaction():
        for key, n in (0, -1), (1, 100), (0, 101):
            db.execute("UPDATE bulky SET n = %s WHERE id = %s", [n, key])
    rows = db.execute("SELECT n, length(s), a, b FROM bulky ORDER BY id").fetchall()
    assert rows == [(n, 40000, 7, None) for n in [101, 100, *range(102, 160)]]


def test_costly_checks_in_a_procedure_let_other_requests_run(instance, db):
    db.execute("CREATE TABLE stored (id INT PRIMARY KEY, s TEXT CHECK (md5(repeat(s, 800000)) <> ''))")
    inserts = huge_inputs.repeated("« INSERT INTO stored VALUES (#, 'abcde');»", 80)
    db.execute(f"CREATE PROCEDURE store() LANGUAGE plpgsql AS $$ BEGIN{inserts} END $$")
    beside_reads(instance, db, instance.sql, "CALL store()")
    assert value(db, "SELECT count(*) FROM stored") == 80


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("call", ["lag(g, {}) OVER ()", "lead(g, {}) OVER ()", "count(g) OVER (ROWS {} PRECEDING)"])
def test_a_moving_frame_counts_toward_the_memory_limit(instance, db, call):
    rows = "SELECT g«, g | # c#» FROM generate_series(1, 700000) g"
    query = huge_inputs.repeated(f"SELECT count(x)«, max(c#)» FROM (SELECT {call} x, * FROM ({rows}) r) w", 60)
    with bounded_memory(instance, call):
        assert value(db, query.format(10)) == (700_000 if "count" in call else 699_990)
        with pytest.raises(psycopg.errors.ProgramLimitExceeded):
            db.execute(query.format(600_000))


def test_computed_flags_of_a_pattern_apply_over_iproto(instance):
    query = "SELECT regexp_like('A', 'a', f) FROM (VALUES (1, ''), (2, 'i'), (3, 'ui')) t (n, f) ORDER BY n"
    assert instance.sql(query) == [[False], [True], [True]]
