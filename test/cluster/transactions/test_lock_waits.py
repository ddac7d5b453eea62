"""Statements that have waited for locks, in cases that the scenarios of test_isolation.py cannot express."""

import pytest

from harness.transactions import values, wait_blocked
from harness.waiting import wait_until


@pytest.mark.parametrize(("action", "count"), [("NOTHING", 1), ("UPDATE SET v = labels.v + 1", 7)])
def test_an_upsert_waits_for_any_number_of_inserts_of_its_keys(db, connect, action, count):
    columns = "site INT, id INT, name INT, v INT, PRIMARY KEY (site, id), UNIQUE (site, name)"
    db.sql(f"CREATE TABLE IF NOT EXISTS labels ({columns}) DISTRIBUTED BY (site)")
    db.sql("DELETE FROM labels")
    upserter, others = connect(), [connect().begin() for _ in range(6)]
    for n, other in enumerate(others):
        other.sql("INSERT INTO labels VALUES (1, ?, ?, 0)", n, n)
    rows = values([(1, 100 + n, n, 0) for n in range(7)])
    upsert = upserter.start(upserter.sql, f"INSERT INTO labels VALUES {rows} ON CONFLICT (site, name) DO {action}")
    for other in others:
        wait_until(lambda it=other: db.sql("SELECT 1 FROM _pico_lock WHERE blocked_by = ?", it.handle), "the wait")
        other.sql("COMMIT")
    assert upsert() == count
    assert db.sql("SELECT count(*), sum(v) FROM labels") == [[7, count - 1]]


def after_wait(db, connect, change, statement):
    """Returns the outcome of a statement that waits for a change."""
    holder, waiter = connect().begin(), connect()
    holder.sql(change)
    outcome = waiter.start(waiter.sql, statement)
    wait_blocked(db)
    holder.sql("COMMIT")
    return outcome()


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM t WHERE t IS NOT NULL",
        "DELETE FROM t AS x WHERE (x.*) IS NOT NULL",
        "DELETE FROM t WHERE EXISTS (SELECT 1 FROM (SELECT t.*) AS x (a, b) WHERE b > 0)",
        "MERGE INTO t USING (SELECT 1) AS s ON true WHEN MATCHED AND t IS NOT NULL THEN DELETE",
    ],
)
def test_a_condition_on_a_whole_row_is_rechecked(db, keys, connect, statement):
    assert after_wait(db, connect, "UPDATE t SET v = NULL", statement) == 0


def test_rows_that_were_picked_at_random_stay_picked(db, keys, connect):
    db.sql(f"INSERT INTO t VALUES {values([(-n, 0) for n in range(1, 100)])}")
    update = "UPDATE t SET v = v + 10 WHERE id IN (SELECT id FROM t ORDER BY random() LIMIT 5) RETURNING v"
    assert after_wait(db, connect, "UPDATE t SET v = 1", update) == [[11]] * 5


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize("condition", ["n < 5", "n < (SELECT max(v) FROM t)", "n <= (SELECT max(n) FROM visits)"])
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE visits SET n = n WHERE {} RETURNING site, n",
        "DELETE FROM visits WHERE {} RETURNING site, n",
        "SELECT site, n FROM visits WHERE {} FOR UPDATE",
        "SELECT site, n FROM visits WHERE {} ORDER BY n LIMIT 2 FOR SHARE",
    ],
)
def test_a_row_without_a_primary_key_is_followed_to_its_new_sharding_key(
    db, keys, connect, statement, condition, executor
):
    db.sql("CREATE TABLE IF NOT EXISTS visits (site INT, n INT) DISTRIBUTED BY (site)")
    db.sql("DELETE FROM visits")
    db.sql("INSERT INTO visits VALUES (1, 1), (2, 2), (3, 3)")
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE visits SET site = 100 WHERE n = 1")
    holder.sql("DELETE FROM visits WHERE n = 2")
    outcome = waiter.start(lambda: waiter.sql(statement.format(condition), executor=executor))
    wait_blocked(db)
    holder.sql("COMMIT")
    assert sorted(outcome()) == [[3, 3], [100, 1]]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT v FROM t WHERE id IN ({}) FOR UPDATE",
        "UPDATE t SET v = v FROM ({}) AS picked WHERE id = n RETURNING v",
        "WITH picked AS ({}) DELETE FROM t WHERE id IN (SELECT n FROM picked) RETURNING v",
    ],
)
def test_keys_that_were_picked_at_random_without_a_table_stay_picked(db, keys, connect, statement):
    db.sql(f"INSERT INTO t VALUES {values([(-n, 0) for n in range(1, 100)])}")
    picked = "SELECT n FROM generate_series(-99, -1) AS n ORDER BY random() LIMIT 5"
    assert after_wait(db, connect, "UPDATE t SET v = 1", statement.format(picked)) == [[1]] * 5


@pytest.mark.parametrize(
    ("ty", "old", "new", "change", "result"),
    [
        ("INTERVAL", "1 month", "30 days", "v + INTERVAL '1 day'", "31 days"),
        ("JSONB", "[1.0]", "[1.00]", "v || '[2]'", "[1.00, 2]"),
    ],
)
def test_a_change_to_an_equal_value_is_not_lost(db, connect, ty, old, new, change, result):
    table = f"equal_{ty.lower()}"
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v {ty})")
    db.sql(f"INSERT INTO {table} VALUES (1, '{old}')")
    update = f"UPDATE {table} SET v = {change} RETURNING v::text"
    assert after_wait(db, connect, f"UPDATE {table} SET v = '{new}'", update) == [[result]]
    # The value that a statement expects is the stored one, not the equal one of its condition.
    for executor in ("auto", "datafusion"):
        db.sql(f"UPDATE {table} SET v = '{old}'")
        assert db.sql(f"UPDATE {table} SET v = v WHERE v = '{new}'", executor=executor) == 1


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE t SET v = v FROM sample WHERE sample.id = t.id RETURNING v",
        "DELETE FROM t USING sample AS s WHERE s.id = t.id RETURNING v",
        "SELECT v FROM t JOIN public.sample AS s (n) ON n = id FOR UPDATE OF t",
    ],
)
def test_rows_that_a_view_has_picked_at_random_stay_picked(db, keys, connect, statement):
    db.sql(f"INSERT INTO t VALUES {values([(-n, 0) for n in range(1, 100)])}")
    db.sql("CREATE OR REPLACE VIEW sample AS SELECT id FROM t ORDER BY random() LIMIT 5")
    assert after_wait(db, connect, "UPDATE t SET v = 1", statement) == [[1]] * 5


def test_a_recheck_keeps_the_values_of_all_types(db, keys, connect):
    samples = {
        "UNSIGNED": "7",
        "REAL": "0.1",
        "DOUBLE PRECISION": "1e-300",
        "DECIMAL(10,3)": "1.5",
        "CHAR(4)": "'a'",
        "TEXT": r"""'{"NULL", \ ''}'""",
        "BYTEA": r"'\x00ff'::bytea",
        "UUID": "gen_random_uuid()",
        "TIME": "'01:02:03.456789'",
        "TIMESTAMPTZ": "now()",
        "INTERVAL": "'1 month 2 seconds'",
        "JSON": """'{"b": [1, null], "a": "x"}'""",
        "JSONB": """'"text"'""",
        "TEXT[]": "ARRAY['a b', NULL]",
        "DATE": "NULL",
    }
    db.sql(f"CREATE TABLE samples (n INT, {', '.join(f'c{at} {ty}' for at, ty in enumerate(samples))})")
    db.sql(f"INSERT INTO samples VALUES (0, {', '.join(samples.values())})")
    [[_, *stored]] = db.sql("SELECT * FROM samples")
    change, condition = "UPDATE samples SET n = n + 1", "n < (SELECT max(v) FROM t)"
    query = f"SELECT *, to_jsonb(samples) FROM samples WHERE {condition}"
    assert after_wait(db, connect, change, f"{query} FOR UPDATE") == db.sql(query)
    copies = ", ".join(f"c{at} = c{at}" for at in range(len(samples)))
    assert after_wait(db, connect, change, f"{change}, {copies} WHERE {condition}") == 1
    assert db.sql("SELECT * FROM samples") == [[3, *stored]]


def test_a_recheck_keeps_the_types_of_array_elements(db, keys, connect):
    uuid = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"
    db.sql("CREATE TABLE lists (n INT, j JSON[], b JSONB[], u UUID[], absent UUID[])")
    db.sql(f"INSERT INTO lists VALUES (0, '{{[1],NULL}}', '{{[1]}}', '{{{uuid}}}', NULL)")
    update = f"""UPDATE lists SET b = ARRAY[b[1] || '[2]'], j = j, u = u, absent = absent
        WHERE u[1] = '{uuid}' AND to_json(j)::text = '[[1],null]' AND n < (SELECT max(v) FROM t)"""
    assert after_wait(db, connect, "UPDATE lists SET n = 1", update) == 1
    assert db.sql("SELECT n, b[1]::text, u[1]::text, absent FROM lists") == [[1, "[1, 2]", uuid.lower(), None]]


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE tokens SET n = n + t.v FROM t WHERE t.id = owner RETURNING n",
        "SELECT n + t.v FROM tokens JOIN t ON t.id = owner LIMIT 21 FOR UPDATE OF tokens",
    ],
)
def test_a_short_statement_is_rechecked_without_a_worker_thread(db, keys, connect, statement):
    db.sql("CREATE TABLE IF NOT EXISTS tokens (id UUID PRIMARY KEY, owner INT, n INT)")
    db.sql("DELETE FROM tokens")
    db.sql("INSERT INTO tokens VALUES (gen_random_uuid(), ?, 0)", keys[0])
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE tokens SET n = 1")
    holder.sql("UPDATE t SET v = 0")
    outcome = waiter.start(waiter.sql, statement)
    wait_blocked(db)
    assert "tokens" not in str(db.call("queries"))
    holder.sql("COMMIT")
    assert outcome() == [[11]]
