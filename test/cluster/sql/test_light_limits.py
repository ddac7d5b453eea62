"""Which executor runs a statement, and what the light one does with large statements, bad values and options."""

from decimal import Decimal

import pytest

from harness.errors import expect_error
from harness.light import REFUSAL, expect_outcome, expect_refusal, outcomes

# The rows of tenant 0, which lie on one replicaset. This is far more than the light executor reads there.
LARGE = 36_000
TENANTS = 50
LIST_LENGTH = 60_000


@pytest.fixture(scope="module")
def loaded(shared_factory):
    """Two replicasets. In `events`, the tag 0 has very many rows on one and few on the other; other tags have one."""
    cluster = shared_factory.cluster(2).start().wait_balanced()
    db = cluster[0]
    db.sql(
        "CREATE TABLE events (tenant INT, id INT, tag INT, n INT, PRIMARY KEY (tenant, id)) DISTRIBUTED BY (tenant);"
        "CREATE INDEX events_tag ON events (tag);"
        "CREATE TABLE small (id INT PRIMARY KEY, n INT, day DATE); CREATE INDEX small_n ON small (n);"
        "CREATE TABLE everywhere (id INT PRIMARY KEY, n INT) DISTRIBUTED GLOBALLY"
    )
    db.call("crud.insert_many", "events", [[0, i, 0, 0] for i in range(LARGE)], {"noreturn": True, "timeout": 60})
    tenants = range(1, TENANTS + 1)
    db.call("crud.insert_many", "events", [row for t in tenants for row in ([t, -t, 0, 0], [t, LARGE + t, t, 0])])
    db.call("crud.insert_many", "small", [[i, i, f"2024-01-{i % 28 + 1:02}"] for i in range(100)])
    return cluster


@pytest.fixture
def db(loaded):
    return loaded[0]


# The choice of the executor


@pytest.mark.parametrize("value", ["fast", "", 1, True, ["light"]])
def test_an_unknown_executor_is_refused(db, value):
    message = expect_error("ARGUMENT", db.sql, "DELETE FROM small WHERE id = 1", executor=value)
    assert "executor" in message
    assert db.sql("SELECT n FROM small WHERE id = 1") == [[1]]


def first_line(db, text, *params, **options):
    return db.sql(f"EXPLAIN {text}", *params, **options)[0][0]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT n FROM small WHERE id = $1",
        "SELECT id FROM small WHERE n > $1 ORDER BY n LIMIT 5",
        "SELECT e.id FROM small s JOIN events e ON e.tenant = s.n WHERE s.id = $1",
        "INSERT INTO small (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET n = -1",
        "UPDATE small SET n = n + 1 WHERE n = $1",
        "DELETE FROM small WHERE n = $1",
    ],
)
def test_explain_names_the_executor_of_a_short_statement(db, text):
    assert first_line(db, text, 7) == first_line(db, text, 7, executor="light") == "executor: light"
    assert first_line(db, text, 7, executor="datafusion").startswith("executor: DataFusion")
    assert db.sql("SELECT n FROM small WHERE id = 7") == [[7]]


@pytest.mark.parametrize(
    "text, steps",
    [
        ("SELECT id FROM small WHERE n < $1 ORDER BY n DESC LIMIT 5", ['by index "small_n" (n), descending']),
        ("SELECT id FROM small WHERE id > $1 ORDER BY id LIMIT 5", ["by the primary key (id), ascending, key by key"]),
        ("SELECT max(n) FROM small WHERE n < $1", ["first rows", 'by index "small_n" (n), descending']),
        (
            "SELECT e.id FROM events e JOIN small s ON e.tenant = s.n WHERE s.id = $1",
            ["lookups batched", 'lookup in "small" by the primary key (id)', 'lookup in "events" by the primary key'],
        ),
        (
            "SELECT count(*) FROM events WHERE tenant = $1 GROUP BY tag",
            ["gather from the owners of the sharding keys", "aggregate by groups", 'lookup in "events"'],
        ),
    ],
    ids=["index order", "order of the primary key", "max", "join order", "aggregate on the storage"],
)
def test_the_planner_chooses_indexes_and_locations(db, text, steps):
    lines = (row[0] for row in db.sql(f"EXPLAIN {text}", 7, executor="light"))
    for step in steps:
        assert any(step in line for line in lines), step


@pytest.mark.parametrize(
    "text, result",
    [
        ("SELECT ntile(2) OVER (ORDER BY n) FROM small WHERE id = 1", [[1]]),
        ("SELECT id FROM small WHERE id = 1 INTERSECT SELECT n FROM small", [[1]]),
        ("INSERT INTO everywhere VALUES (1, 1)", 1),
    ],
)
def test_a_statement_that_the_light_executor_refuses_runs_on_datafusion(db, text, result):
    assert first_line(db, text).startswith("executor: DataFusion")
    expect_refusal("UNSUPPORTED", db, text)
    assert db.sql(text) == result


def test_the_option_does_not_affect_other_statements(db):
    for text in [
        "CREATE TABLE other (id INT PRIMARY KEY)",
        "CREATE PROCEDURE add_one() LANGUAGE sql AS 'INSERT INTO other VALUES (1)'",
        "CALL add_one()",
        "BEGIN; DELETE FROM other WHERE id = 1; COMMIT",
        "DROP PROCEDURE add_one",
        "DROP TABLE other",
    ]:
        assert db.sql(text, executor="light") == int(text.startswith(("CALL", "BEGIN")))


# Large statements


def test_a_skewed_value_gives_the_right_answer(loaded):
    text = "SELECT count(*), max(id) FROM events WHERE tag = $1"
    for db in loaded:
        assert db.sql(text, 7, executor="light") == [[1, LARGE + 7]]
        expect_refusal("LIMIT_EXCEEDED", db, text, 0)
        for _ in range(2):
            assert db.sql(text, 0) == [[LARGE + TENANTS, LARGE - 1]]
            assert db.sql(text, 8) == [[1, LARGE + 8]]


@pytest.mark.parametrize(
    "text, rows",
    [
        ("SELECT tenant FROM events WHERE id % 100000 = $1", [[0]]),
        ("SELECT id FROM events WHERE tag = $1 ORDER BY abs(id - 5), id LIMIT 2", [[5], [4]]),
        ("SELECT id FROM events WHERE tenant = $1 ORDER BY id LIMIT 1 OFFSET 35000", [[35_000]]),
        ("SELECT sum(e.id) FROM small s JOIN events e ON e.tenant = s.n WHERE s.id = $1", [[sum(range(LARGE))]]),
        (
            "SELECT (SELECT sum(e.n + 1) FROM events e WHERE e.tag = s.n) FROM small s WHERE id = $1",
            [[LARGE + TENANTS]],
        ),
    ],
    ids=["filter", "sort", "offset", "join", "subquery"],
)
def test_a_query_that_turns_out_large_gives_the_right_answer(loaded, text, rows):
    # Each instance has its own plans, so `auto` too finds out only while it runs.
    expect_refusal("LIMIT_EXCEEDED", loaded[0], text, 0)
    for db in loaded:
        assert db.sql(text, 0) == rows


def test_a_write_that_turns_out_large_on_one_replicaset_changes_each_row_once(loaded):
    # Most rows are only read, which keeps the test quick.
    text, counts = "UPDATE events SET n = n + 1 WHERE tag = $1 AND id % 1000 <= 0", "SELECT sum(n), max(n) FROM events"
    changed = LARGE // 1000 + TENANTS
    expect_refusal("LIMIT_EXCEEDED", loaded[0], text, 0)
    expect_refusal("LIMIT_EXCEEDED", loaded[0], "DELETE FROM events WHERE tag = $1", 0)
    assert loaded[0].sql("SELECT count(*), max(n) FROM events") == [[LARGE + 2 * TENANTS, 0]]
    try:
        for number, db in enumerate(loaded, 1):
            assert db.sql(text, 0) == changed
            assert db.sql(counts) == [[number * changed, number]]
    finally:
        loaded[0].sql("UPDATE events SET n = 0 WHERE n <> 0")


def test_a_new_index_lets_the_light_executor_read_a_page_of_a_large_table(db):
    statements = {
        "SELECT tenant FROM events WHERE id = 30000": [[0]],
        "SELECT id FROM events WHERE id > 100 ORDER BY id LIMIT 2": [[101], [102]],
        "SELECT id FROM events WHERE id < 30000 ORDER BY id DESC LIMIT 2": [[29_999], [29_998]],
        "SELECT max(id) FROM events": [[LARGE + TENANTS]],
    }
    for text, rows in statements.items():
        expect_refusal("LIMIT_EXCEEDED", db, text)
        assert db.sql(text) == rows
    db.sql("CREATE INDEX events_id ON events (id)")
    try:
        for text, rows in statements.items():
            assert db.sql(text, executor="light") == rows
    finally:
        db.sql("DROP INDEX events_id")


@pytest.mark.parametrize("first, limit", [(0, 5), (-40, 5), (-40, 1), (95, 3), (0, 0)])
def test_a_page_of_an_inner_join_reads_only_the_first_outer_rows(db, first, limit):
    # Rows with a negative id have no match.
    db.call("crud.insert_many", "events", [[0, id, 0, 0] for id in range(-40, 0)])
    join = "SELECT e.id, s.n FROM events e JOIN small s ON s.id = e.id"
    try:
        text = f"{join} WHERE e.tenant = 0 AND e.id >= $1 ORDER BY e.id LIMIT $2 OFFSET 2"
        start = max(first, 0) + 2
        assert db.sql(text, first, limit, executor="light") == [[id, id] for id in range(start, start + limit)]
    finally:
        db.sql("DELETE FROM events WHERE tenant = 0 AND id < 0")


def test_a_page_of_an_inner_join_ends_with_its_outer_rows(db):
    text = "SELECT s.id FROM small s JOIN events e ON e.tenant = s.n AND e.id = -49 ORDER BY s.n LIMIT 3"
    assert db.sql(text, executor="light") == [[49]]


def test_a_list_of_composite_keys_is_looked_up(db):
    for condition in ["(tenant, id) IN ((0, 5), (3, -3), (3, 5))", "tenant = 0 AND id = 5 OR tenant = 3 AND id = -3"]:
        text = f"SELECT tenant, id FROM events WHERE {condition} ORDER BY tenant"
        assert db.sql(text, executor="light") == [[0, 5], [3, -3]]


def nested(template, innermost, levels):
    for _ in range(levels):
        innermost = template.format(innermost)
    return innermost


@pytest.mark.parametrize(
    "expression",
    [
        nested("CASE ({}) " + " ".join(f"WHEN {n} THEN {n}" for n in range(20)) + " END", "n", 8),
        ", ".join(f"repeat('{n}', 20000)" for n in range(100, 150)),
    ],
    ids=["copied operands", "constants"],
)
def test_a_short_text_with_a_large_plan_is_refused(db, expression):
    expect_refusal("UNSUPPORTED", db, f"SELECT {expression} FROM small WHERE id = 7")


def test_nested_disjunctions_are_planned(db):
    bounds = " AND ".join(f"n > {bound}" for bound in range(88, 98))
    condition = nested(f"(({bounds} AND {{}}) OR id = 1)", "n > 0", 12)
    assert db.sql(f"SELECT id FROM small WHERE {condition} ORDER BY id", executor="light") == [[1], [98], [99]]


def test_constant_arguments_of_a_function_count_as_work(db):
    text = "SELECT length(replace($1, 'a', repeat('x', 60000)))"
    assert db.sql(text, "ab", executor="light") == [[60_001]]
    expect_refusal("LIMIT_EXCEEDED", db, text, "a" * 4000)
    assert db.sql("SELECT length(concat($1, $2))", "a" * 100_000, "b" * 100_000, executor="light") == [[200_000]]


# Values


def test_a_comparison_with_an_array_is_an_operand_of_another_comparison(db):
    for text, rows in [
        ("SELECT true = (id = ANY($1)) FROM small WHERE id IN (1, 3) ORDER BY id", [[True], [False]]),
        ("SELECT id FROM small WHERE n < CASE WHEN id = ANY($1) THEN 2 ELSE 0 END", [[1]]),
    ]:
        assert db.sql(text, [1, 2], executor="light") == db.sql(text, [1, 2], executor="datafusion") == rows


def test_case_guards_an_expression_of_parameters(db):
    text = "SELECT CASE WHEN $1 = 0 THEN n ELSE 10 / $1 END, coalesce(n, 10 / $1) FROM small WHERE id = 7"
    assert [db.sql(text, divisor, executor="light") for divisor in (0, 5)] == [[[7, 7]], [[2, 7]]]


def test_values_stay_in_a_statement_that_is_invalid_with_placeholders(db):
    for step in (1, 2, 1):
        text = f"SELECT n + {step} AS x FROM small GROUP BY x HAVING n + {step} > 99 ORDER BY x"
        assert db.sql(text, executor="light") == [[x] for x in range(100, 100 + step)]
    assert db.sql("SELECT n % ?, count(*) FROM small GROUP BY n % ? ORDER BY 1", 2, 2, executor="light") == [
        [0, 50],
        [1, 50],
    ]
    expect_refusal("UNSUPPORTED", db, "SELECT * FROM generate_series(1, 1 + 2)")
    expect_refusal("UNSUPPORTED", db, "SELECT nextval('numbers')")


def test_ilike_folds_case_as_datafusion_does(db):
    groups = ["éÉ", "kK\u212a", "sSſ", "σςΣ", "iI", "ı", "İ", "ßẞ", "ǆǅǄ", "ᾀᾈ", "жЖ"]
    letters = "".join(groups)
    rows = ", ".join(f"('{letter}')" for letter in letters)
    text = f"SELECT c FROM (VALUES {rows}) AS letters (c) WHERE c ILIKE $1"
    for group in groups:
        for letter in group:
            expected = [[each] for each in group]
            assert db.sql(text, letter, executor="light") == db.sql(text, letter, executor="datafusion") == expected


def test_constants_that_differ_only_in_scale_keep_it(db):
    rows = db.sql("SELECT $1 * 1.0, $1 * 1.00", Decimal("2.5"), executor="light")
    assert [str(value) for value in rows[0]] == ["2.50", "2.500"]


@pytest.mark.parametrize("column", ["id", "n"])
def test_a_parameter_of_another_type_is_converted_or_refused(db, column):
    text = f"SELECT id FROM small WHERE {column} = $1"
    for values, expected in [
        (["4", 4.0, Decimal("4.0")], [[4]]),
        ([4.5, Decimal("3.5"), None, 2**32 + 4, 2**64 - 1, float("nan")], []),
        (["four", True, b"4", [4]], "WRONG_TYPE"),
        ([{"a": 4}], "ARGUMENT"),
    ]:
        for value in values:
            assert db.sql(text, 4, executor="light") == [[4]]
            expect_outcome(expected, db, text, value)
    expect_outcome("ARGUMENT", db, text)
    expect_outcome("ARGUMENT", db, text, 4, 5)


@pytest.mark.parametrize(
    "text, cases",
    [
        (
            "SELECT min(id) FROM small WHERE n > $1",
            [
                (4, [[5]]),
                (4.5, [[5]]),
                (Decimal("-0.5"), [[0]]),
                (-(2**40), [[0]]),
                (2**40, [[None]]),
                (None, [[None]]),
            ],
        ),
        (
            "SELECT min(id) FROM small WHERE day = $1",
            [("2024-01-05", [[4]]), ("2024-02-30", "WRONG_TYPE"), (4, "WRONG_TYPE")],
        ),
        (
            "SELECT id FROM small WHERE id = ANY($1) ORDER BY id",
            [
                ([2, 1, 2], [[1], [2]]),
                (["1", "2"], [[1], [2]]),
                ([1, None, Decimal("2.5")], [[1]]),
                ([], []),
                (None, []),
                ([1, "x"], "WRONG_TYPE"),
                (4, "WRONG_TYPE"),
            ],
        ),
        (
            "SELECT id FROM small WHERE n > 97 ORDER BY n LIMIT $1",
            [(1, [[98]]), (None, [[98], [99]]), (-1, "INVALID_STATEMENT"), ("x", "INVALID_STATEMENT")],
        ),
        (
            "UPDATE small SET n = $1 WHERE id = 7 RETURNING n",
            [(7, [[7]]), ("7", [[7]]), (Decimal("6.5"), [[7]]), ("x", "WRONG_TYPE"), (2**40, "VALUE_OUT_OF_RANGE")],
        ),
    ],
    ids=["bound", "date", "array", "limit", "assignment"],
)
def test_a_cached_plan_takes_other_types_of_parameters(db, text, cases):
    value, rows = cases[0]
    assert db.sql(text, value, executor="light") == rows
    for value, expected in [*cases[1:], cases[0]]:
        expect_outcome(expected, db, text, value)


# Options


@pytest.mark.parametrize("executor", ["light", "auto"])
def test_rows_max_limits_the_result(db, executor):
    text = "SELECT id FROM small WHERE n < $1"
    assert len(db.sql(text, 10, executor=executor, rows_max=10)) == 10
    message = expect_error("LIMIT_EXCEEDED", db.sql, text, 10, executor=executor, rows_max=9)
    assert "more than 9 rows" in message and REFUSAL not in message
    # The limit is not on the rows that are read, and does not stay with the plan.
    assert db.sql("SELECT count(*) FROM small WHERE n < 10", executor=executor, rows_max=1) == [[10]]
    assert len(db.sql(text, 20, executor=executor)) == 20
    db.call("set_setting", "sql_rows_max", 15)
    try:
        expect_error("LIMIT_EXCEEDED", db.sql, text, 20, executor=executor, rows_max=100)
    finally:
        db.call("set_setting", "sql_rows_max", None)


@pytest.mark.parametrize("executor", ["light", "auto"])
def test_a_query_ends_at_its_timeout_if_a_storage_does_not_respond(loaded, executor):
    db = loaded.leader()
    storage = next(instance for instance in loaded if instance is not db)
    text = "SELECT count(*) FROM small WHERE n < 50"
    assert db.sql(text, executor=executor) == [[50]]
    # The connection gives up before the default timeout of a statement.
    connection = db.connect(timeout_s=50)
    storage.pause()
    try:
        expect_error("TIMEOUT", connection.call, "picodata.sql", (text, [], {"executor": executor, "timeout": 0.1}))
    finally:
        storage.resume()
        loaded.wait_ready()
    assert db.sql(text, executor=executor) == [[50]]


# Long lists. They come last, because a statement that times out while it is planned keeps a thread busy.


@pytest.mark.parametrize("form", ["literals", "parameters", "array"])
def test_a_list_of_60000_values_gives_the_right_answer_or_exceeds_a_limit(db, form):
    # Half of the table's keys, each twice.
    values = [*range(50, LIST_LENGTH), *range(50, 100)]
    condition, params = {
        "literals": (f"IN ({', '.join(map(str, values))})", []),
        "parameters": (f"IN ({', '.join('?' * len(values))})", values),
        "array": ("= ANY($1)", [values]),
    }[form]
    text = f"SELECT count(*), min(id) FROM small WHERE id {condition}"
    for executor, outcome in outcomes(db, text, *params, executors=("light", "auto")).items():
        assert outcome in ([[50, 50]], "LIMIT_EXCEEDED"), executor
