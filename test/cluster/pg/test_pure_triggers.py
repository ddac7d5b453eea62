"""Triggers that only compute or test their row run on the light executor, with the results of PostgreSQL."""

import concurrent.futures
import itertools

import pytest

from harness import pg, wait_until
from pg.comparison import assert_same, execute_in_both, outcome

TABLE = """CREATE TABLE t (id int PRIMARY KEY, n int, dropped int, m int NOT NULL DEFAULT 0, s varchar(8), c char(4),
    x numeric, price numeric(6,2), day date, at timestamptz(0), j jsonb, a int[], u uuid, f float8,
    twice int GENERATED ALWAYS AS (n * 2 + m) STORED, CHECK (n <> 13));
ALTER TABLE t DROP dropped;
CREATE TABLE log (id int, note text)"""
ROWS = "INSERT INTO t (id, n, s, c, x, j, a) SELECT i, i, 's', 'c', 1.50, '{}', '{1}' FROM generate_series(1, 6) i"
WRITES = [
    "INSERT INTO t (id, n, s) VALUES (7, 1, 'Ab'), (8, NULL, NULL) RETURNING *",
    "INSERT INTO t (id, n) SELECT id + 10, n + 1 FROM t WHERE id = 2 RETURNING twice",
    "INSERT INTO t (id, n) VALUES (1, 5), (9, 2) ON CONFLICT (id) DO UPDATE SET n = t.n + excluded.n RETURNING *",
    "INSERT INTO t (id, n) VALUES (1, 5), (10, 2) ON CONFLICT DO NOTHING",
    "UPDATE t SET n = n + 1 WHERE id = 2 RETURNING *",
    "UPDATE t SET s = 'Z' WHERE id = 3 RETURNING twice + 1",
    "UPDATE t SET n = 4 WHERE id IN (4, 5)",
    "UPDATE t SET n = o.n FROM t o WHERE o.id = 2 AND t.id = 6",
    "DELETE FROM t WHERE id = 5 RETURNING *",
]
FAILING_WRITES = [
    "UPDATE t SET n = -1 WHERE id = 4",
    "UPDATE t SET n = 0 WHERE id = 4",
    "UPDATE t SET n = 12 WHERE id = 4",
    "UPDATE t SET m = NULL WHERE id = 4",
    "UPDATE t SET s = 'eight ch' WHERE id = 4",
    "INSERT INTO t (id, n, m) VALUES (20, -1, NULL)",
    "INSERT INTO t (id, n) VALUES (1, -3) ON CONFLICT (id) DO UPDATE SET m = NULL, n = excluded.n",
]
STATE = ["SELECT * FROM t ORDER BY id", "SELECT * FROM log ORDER BY id, note"]

PURE = [
    "NEW.m := coalesce(OLD.m, 0) + 1",
    "NEW.n := NEW.n + 1; NEW.m := coalesce(NEW.n, 0) * 2",
    "NEW.s := lower(NEW.s) || '!'; NEW.c := NEW.c || 'x'",
    "NEW.s := TG_OP; NEW.c := TG_TABLE_NAME; NEW.m := TG_NARGS + TG_ARGV[0]::int",
    "NEW.x := NEW.x * 1.10; NEW.price := NEW.n / 3.0; NEW.f := NEW.price",
    "NEW.at := '2024-03-10 02:30:00.7'; NEW.day := NEW.at + interval '22 hours'",
    "NEW.j := jsonb_build_object('was', OLD.n, 'c', OLD.c); NEW.a := NEW.a || NEW.n",
    "NEW.u := md5(NEW.id::text)::uuid; NEW.s := left(NEW.u::text, 8)",
    "NEW.m := coalesce(100 / NEW.n, 0)",
    "NEW.m := nullif(coalesce(NEW.n, 1), -1)",
    "IF NEW.n IS DISTINCT FROM OLD.n THEN NEW.m := 1; ELSIF NEW.s = 'Z' THEN NEW.m := 2; ELSE NEW.m := 3; END IF",
    "CASE WHEN TG_OP = 'INSERT' THEN NEW.id := NEW.id + 100; ELSE NEW.s := NULL; END CASE",
    "IF NEW.n < 0 THEN RAISE 'negative' USING ERRCODE = '22023'; END IF",
    "IF NEW.n < 0 THEN INSERT INTO log VALUES (NEW.id, TG_OP); END IF; NEW.m := 7",
    "IF NEW.n < 0 THEN RETURN NULL; ELSIF NEW.n = 0 THEN RETURN OLD; END IF",
]
IMPURE = [
    "NEW.id := NEW.id + 100",
    "NEW.m := coalesce(NEW.twice, -1) + coalesce(OLD.twice, -1)",
    "NEW.j := to_jsonb(OLD) - 'j'",
    "OLD.n := 1; NEW.m := OLD.n",
    "NEW.m := length(current_user) * 0",
]


def create_trigger(pair, body, name="compute", head="BEFORE INSERT OR UPDATE OR DELETE", when=""):
    function = f"BEGIN IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; {body}; RETURN NEW; END"
    for session in pair:
        session.execute(f"CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ {function} $$")
        session.execute(f"CREATE OR REPLACE TRIGGER {name} {head} ON t FOR EACH ROW {when} EXECUTE FUNCTION {name}(5)")


def assert_same_writes(pair, writes, executor):
    """Runs the writes in a transaction that is rolled back."""
    for write in writes:
        execute_in_both(pair, "BEGIN")
        pair[0].execute(f"SET LOCAL picodata.executor = {executor}")
        ours, theirs = (outcome(session, write) for session in pair)
        assert (sorted(ours, key=str), type(ours)) == (sorted(theirs, key=str), type(theirs)), (write, ours, theirs)
        if not isinstance(ours, str):
            assert_same(pair, STATE)
        execute_in_both(pair, "ROLLBACK")


@pytest.fixture
def filled(pair):
    execute_in_both(pair, f"{TABLE};\n{ROWS};\nSET TIME ZONE 'America/New_York'")
    return pair


def test_each_body_with_each_write(filled):
    for body in PURE:
        create_trigger(filled, body)
        assert_same_writes(filled, WRITES, "light")
        assert_same_writes(filled, FAILING_WRITES, "auto")
    for body in IMPURE:
        create_trigger(filled, body)
        assert_same_writes(filled, WRITES, "auto")


def test_several_triggers_with_conditions(filled):
    create_trigger(filled, "NEW.m := NEW.m * 2", "second", when="", head="BEFORE UPDATE OF n")
    create_trigger(filled, "NEW.m := NEW.m + 3", "first", "BEFORE UPDATE", "WHEN (OLD.n IS DISTINCT FROM NEW.n)")
    audit = "INSERT INTO log VALUES (NEW.id, NEW.m)"
    create_trigger(filled, audit, "after", "AFTER INSERT OR UPDATE", "WHEN (NEW.m > 100)")
    assert_same_writes(filled, WRITES, "light")
    logged = ["UPDATE t SET m = 48, n = n + 1 WHERE id < 3", "INSERT INTO t (id, m) VALUES (30, 1), (31, 200)"]
    assert_same_writes(filled, logged + FAILING_WRITES, "auto")


def test_times_and_random_values(filled):
    create_trigger(filled, "NEW.j := to_jsonb(now()); NEW.u := gen_random_uuid(); NEW.at := clock_timestamp()")
    with filled[0].transaction():
        filled[0].execute("SET LOCAL picodata.executor = light")
        rows = filled[0].execute("UPDATE t SET n = 1 RETURNING u, j = to_jsonb(now()), at > now() - interval '1 s'")
        uuids, *are_current = zip(*rows, strict=True)
    assert len(set(uuids)) == 6
    assert all(itertools.chain(*are_current))


def test_a_write_that_starts_again_takes_each_number_once(pair):
    execute_in_both(
        pair,
        """CREATE TABLE t (id serial PRIMARY KEY, n int NOT NULL, code int UNIQUE, other serial);
        CREATE TABLE log (id int, note text)""",
    )
    bodies = [
        "IF NEW.n < 0 THEN INSERT INTO log VALUES (NEW.id, TG_OP); END IF",
        "IF NEW.n * NEW.n THEN NEW.n := 2; END IF",
        "NEW.n := length(repeat('a', 20000000 + NEW.n))",
        "NEW.n := 100 / coalesce(NEW.n, 1)",
    ]
    sources = [
        "(n) VALUES (-1)",
        "(n) VALUES (0)",
        "VALUES (DEFAULT, 1), (DEFAULT, -1)",
        "(id, n) VALUES (nextval('t_id_seq'), -1)",
        "(n, code) VALUES (1, 1) ON CONFLICT (code) DO UPDATE SET n = NULL",
    ]
    for body in bodies:
        create_trigger(pair, body)
        writes = [f"INSERT INTO t {source} RETURNING id, other" for source in sources]
        assert_same(pair, [*writes, "SELECT currval('t_id_seq')", *STATE])


def test_assigned_columns_meet_their_constraints(pair):
    execute_in_both(
        pair,
        """CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE t (id int PRIMARY KEY, n int, code int UNIQUE, parent int REFERENCES parent);
        CREATE TABLE log (id int PRIMARY KEY, note int REFERENCES t (code) ON UPDATE CASCADE, changes int DEFAULT 0);
        INSERT INTO parent VALUES (1), (2), (3);
        INSERT INTO t VALUES (1, 1, 1, 1), (2, 2, 2, 2);
        INSERT INTO log VALUES (1, 1)""",
    )
    writes = [f"UPDATE t SET n = {n} WHERE id = 1" for n in (2, 3, 4)]
    create_trigger(pair, "NEW.parent := NEW.n")
    assert_same_writes(pair, writes, "light")
    create_trigger(pair, "NEW.code := NEW.n")
    for session in pair:
        body = "BEGIN NEW.changes := OLD.changes + 1; RETURN NEW; END"
        session.execute(f"CREATE FUNCTION counted() RETURNS trigger LANGUAGE plpgsql AS $$ {body} $$")
        session.execute("CREATE TRIGGER counted BEFORE UPDATE ON log FOR EACH ROW EXECUTE FUNCTION counted()")
    assert_same_writes(pair, writes, "auto")


def test_concurrent_writers_lose_no_change_of_a_trigger(filled, pg_cluster):
    create_trigger(filled, "NEW.m := OLD.m + 1")

    def write(instance):
        with pg.connect(instance) as session:
            session.execute("SET picodata.executor = light")
            for round_number in range(100):
                session.execute("UPDATE compared.t SET s = 'w' WHERE id = %s", [round_number % 2 + 1])

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(write, [pg_cluster[0], pg_cluster[1]] * 2))
    assert filled[0].execute("SELECT m FROM t WHERE id < 3").fetchall() == [(200,), (200,)]


def test_a_trigger_sees_the_row_that_its_statement_has_waited_for(filled, pg_cluster):
    create_trigger(filled, "NEW.m := OLD.m + NEW.n")
    with pg.connect(pg_cluster[1]) as other, concurrent.futures.ThreadPoolExecutor() as pool:
        with other.transaction():
            other.execute("UPDATE compared.t SET n = 50 WHERE id = 1")
            waiting = pool.submit(outcome, filled[0], "UPDATE t SET s = 'w' WHERE id = 1 RETURNING m")
            blocked = f"SELECT cardinality(pg_blocking_pids({filled[0].info.backend_pid})) > 0"
            wait_until(lambda: other.execute(blocked).fetchone()[0], "the second UPDATE waits")
        assert waiting.result() == [[b"100"]]


def test_the_work_of_triggers_on_the_light_executor_is_limited(filled):
    create_trigger(filled, "NEW.m := length(repeat(NEW.s, 20000000))")
    assert_same(filled, ["UPDATE t SET n = 1 WHERE id = 1 RETURNING m"])
    filled[0].execute("SET picodata.executor = light")
    assert isinstance(outcome(filled[0], "UPDATE t SET n = 1 WHERE id = 1"), str)
