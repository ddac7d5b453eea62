"""Statements in the forms that applications send read about as many rows as they return, whatever the tables' size."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import tarantool

from harness import FORMAT
from harness.backups import back_up, restore
from harness.http import scrape, with_http
from harness.light import expect_refusal
from harness.waiting import wait_until

# Each of two replicasets has more rows than the light executor may read.
ROWS = 40_000
FEW_ROWS = 400
SCHEMA = """
    CREATE TABLE post (id INT PRIMARY KEY, author INT NOT NULL, state TEXT NOT NULL, priority INT NOT NULL,
        due INT NOT NULL, sent INT, code TEXT NOT NULL, at TIMESTAMPTZ NOT NULL, parent INT);
    CREATE INDEX post_state ON post (state); CREATE INDEX post_author ON post (author, due);
    CREATE INDEX post_priority ON post (priority, due); CREATE INDEX post_due ON post (due);
    CREATE INDEX post_sent ON post (sent); CREATE INDEX post_code ON post (code); CREATE INDEX ON post (parent);
    CREATE INDEX ON post (upper(code)); CREATE INDEX ON post (id) WHERE lower(code) = 'order_9';
    CREATE TABLE vote (id INT PRIMARY KEY, post INT NOT NULL, voter INT NOT NULL);
    CREATE INDEX ON vote (post); CREATE INDEX ON vote (voter);
    CREATE TABLE label (id INT PRIMARY KEY, name TEXT NOT NULL UNIQUE);
    CREATE TABLE post_label (id INT PRIMARY KEY, post INT NOT NULL, label INT NOT NULL);
    CREATE INDEX ON post_label (post, label); CREATE INDEX ON post_label (label);
    CREATE VIEW numbers AS SELECT id, due AS number FROM post UNION ALL SELECT id, voter FROM vote
"""


def post(id):
    state = "open" if id % 2_000 == 0 else "closed"
    sent = None if id % 4_000 == 7 else id
    return [id, id // 10, state, id % 3, ROWS - id, sent, f"order_{id}", "2024-01-01 00:00:00+00", id // 4 or None]


def load(db, table, rows):
    for first in range(0, len(rows), 2_000):
        db.call("crud.insert_many", table, rows[first : first + 2_000], {"noreturn": True, "timeout": 120})


def fill(db):
    # EXPLAIN ANALYZE tries the light executor only once, and a move would stop it.
    db.call("set_setting", "balance", False)
    db.sql(SCHEMA)
    load(db, "post", [post(id) for id in range(ROWS)])
    load(db, "vote", [[id, id * 7 % ROWS, id // 4] for id in range(ROWS)])
    load(db, "label", [[id, f"label {id}"] for id in range(7)])
    load(db, "post_label", [[id, id, id % 7] for id in range(ROWS)])
    db.sql("ANALYZE")


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = with_http(shared_factory.cluster(2)).start().wait_balanced()
    fill(cluster[0])
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[1]


def plan(db, text, *params, **options):
    return "\n".join(line for (line,) in db.sql(f"EXPLAIN ANALYZE {text}", *params, **options))


def rows_read(db, text, *params):
    """Returns the number of rows that the light executor reads for a query."""
    return int(re.search(r"rows read: (\d+)", plan(db, text, *params, executor="light"))[1])


PAGE = "ORDER BY p.due LIMIT 10"
VOTES = "FROM post p LEFT JOIN vote v ON v.post = p.id"
VOTED = "SELECT id FROM post p WHERE EXISTS (SELECT 1 FROM vote WHERE post = p.id"
LABELLED = "FROM post_label pl JOIN label l ON l.id = pl.label AND l.name = 'label 3' WHERE pl.post = p.id"
QUERIES = {
    "the selective one of two indexes": "SELECT id FROM post WHERE author = 77 AND state = 'closed'",
    "a rare value": "SELECT id FROM post WHERE state = 'open' AND priority = 1",
    "OR": "SELECT id FROM post WHERE code = 'order_5' OR author = 0 OR id = 900",
    "IS NULL": "SELECT id FROM post WHERE sent IS NULL",
    "an escaped prefix": r"SELECT id FROM post WHERE code LIKE 'order\_777%'",
    "a cursor": "SELECT id FROM post WHERE (priority, due) > (1, 39000) ORDER BY priority, due LIMIT 20",
    "a cursor with OR": "SELECT id FROM post WHERE priority < 1 OR priority = 1 AND due < 9"
    " ORDER BY priority DESC, due DESC LIMIT 20",
    "mixed directions": "SELECT id FROM post ORDER BY priority DESC, due LIMIT 20",
    "a list in order": f"SELECT id FROM post p WHERE author IN (1, 500, 3000) {PAGE}",
    "a list of frequent values in order": f"SELECT id FROM post p WHERE priority IN (0, 2) {PAGE}",
    "the first rows of each group": "SELECT id FROM (SELECT id, rank() OVER (PARTITION BY author ORDER BY due) AS n,"
    " author FROM post) p WHERE author IN (5, 900) AND n <= 2",
    "a page of numbered rows": f"SELECT id, row_number() OVER (ORDER BY due) FROM post p {PAGE} OFFSET 5",
    "a page with its total": f"SELECT id, count(*) OVER (), sum(due) OVER (ORDER BY id) FROM post p"
    f" WHERE author < 9 {PAGE}",
    "DISTINCT ON": "SELECT DISTINCT ON (author) author, id FROM post WHERE author IN (5, 900) ORDER BY author, due",
    "EXISTS from inside": f"{VOTED} AND voter = 8 LIMIT 1)",
    "IN from outside": "SELECT id FROM post WHERE author = 8 AND id IN (SELECT post FROM vote WHERE voter > 5)",
    "a page with EXISTS": f"{VOTED} AND voter > 5) {PAGE}",
    "a page with EXISTS that joins one row": "SELECT id FROM post p WHERE EXISTS (SELECT 1 FROM vote v"
    f" JOIN post one ON one.id = 1 AND v.voter > one.priority WHERE v.post = p.id) {PAGE}",
    "a page with EXISTS that joins a name": f"SELECT id FROM post p WHERE EXISTS (SELECT 1 {LABELLED}) {PAGE}",
    "a page with a scalar subquery that joins a name": "SELECT id FROM post p"
    f" WHERE (SELECT pl.id {LABELLED} LIMIT 1) IS NOT NULL {PAGE}",
    "a page of groups": "SELECT id, count(*) FROM post GROUP BY id, due ORDER BY due LIMIT 10",
    "a page of groups on several replicasets": "SELECT author, sum(due) FROM post GROUP BY author ORDER BY 1 LIMIT 5",
    "a page of groups of a join": f"SELECT p.id, p.code, count(v.id) {VOTES} GROUP BY p.id {PAGE}",
    "a page of DISTINCT": f"SELECT DISTINCT p.id, p.due {VOTES} {PAGE}",
    "a lookup in UNION ALL": "SELECT number FROM numbers WHERE id = 7",
    "a page of UNION ALL": "SELECT number FROM numbers ORDER BY number DESC LIMIT 10",
    "one branch of UNION ALL": "SELECT id FROM (SELECT 0 AS kind, id, due FROM post UNION ALL"
    " SELECT 1, id, voter % 7 FROM vote) u WHERE kind = 0 ORDER BY due LIMIT 10",
    "a join from its selective end": f"SELECT p.id FROM post p JOIN vote v ON v.post = p.id WHERE v.voter = 8 {PAGE}",
    "a left join among inner ones": "SELECT p.id, up.code FROM post p LEFT JOIN post up ON up.id = p.parent"
    " JOIN vote v ON v.post = p.id WHERE v.voter = 8",
    "ancestors": "WITH RECURSIVE path AS (SELECT id, parent FROM post WHERE id = 30000"
    " UNION ALL SELECT p.id, p.parent FROM path JOIN post p ON p.id = path.parent) SELECT id FROM path",
    "descendants": "WITH RECURSIVE tree AS (SELECT id FROM post WHERE id = 1000"
    " UNION SELECT p.id FROM post p JOIN tree ON p.parent = tree.id) SELECT id FROM tree",
    "nested JSON": "SELECT id, (SELECT coalesce(jsonb_agg(jsonb_build_object('id', id, 'by', voter) ORDER BY id), '[]')"
    f" FROM vote WHERE post = p.id) FROM post p {PAGE}",
    "a page of collected values": "SELECT p.id, array_agg(v.voter ORDER BY v.id), string_agg(v.id::text, ',')"
    f" {VOTES} WHERE p.author = 5 GROUP BY p.id {PAGE}",
    "a page of groups with HAVING": "SELECT author FROM post GROUP BY author"
    " HAVING min(priority) = 0 AND sum(priority) > 10 ORDER BY author DESC LIMIT 5",
    "a scalar subquery from inside": "SELECT id FROM post p"
    f" WHERE (SELECT id FROM vote WHERE post = p.id AND voter = 8 LIMIT 1) IS NOT NULL {PAGE}",
    "an expression in an OR": "SELECT id FROM post WHERE author = 3 OR upper(code) = 'ORDER_5'",
    "an optional condition": "SELECT id FROM post WHERE CASE WHEN true THEN author = 5 ELSE true END",
    "expressions of a page": "SELECT TIMESTAMPTZ '2024-03-01 12:00:00+00' - at, at AT TIME ZONE 'Asia/Tokyo',"
    f" lpad(id::text, 8, '0') FROM post p {PAGE}",
}


@pytest.mark.parametrize("text", QUERIES.values(), ids=QUERIES)
def test_a_query_reads_few_rows(db, text):
    rows, expected = (db.sql(text, executor=executor) for executor in ("light", "datafusion"))
    assert expected and (rows == expected if "ORDER BY" in text else sorted(rows) == sorted(expected))
    assert 0 < rows_read(db, text) <= FEW_ROWS, plan(db, text)


@pytest.mark.parametrize(
    "text",
    [
        f"SELECT id, regexp_replace(code, '\\d', '#') FROM post p {PAGE} OFFSET 3",
        f"SELECT id, (SELECT bit_or(voter) FROM vote WHERE post = p.id) FROM post p WHERE priority = 1 {PAGE}",
        "SELECT p.id, v.voters FROM post p LEFT JOIN LATERAL"
        f" (SELECT bit_or(voter) AS voters FROM vote WHERE post = p.id) v ON true {PAGE}",
        "SELECT id, rank() OVER (ORDER BY due) FROM post WHERE (sent IS NULL OR author = 3) AND code ~ '7$' ORDER BY 1",
    ],
    ids=["select list", "subquery", "LATERAL", "window"],
)
def test_a_feature_of_datafusion_does_not_change_how_rows_are_found(db, text):
    expect_refusal("UNSUPPORTED", db, text)
    assert db.sql(text) == db.sql(text, executor="datafusion") != []
    lines = plan(db, text)
    assert int(re.search(r"rows read: (\d+)", lines)[1]) <= FEW_ROWS
    assert not re.search(r"Scan .*output_rows=[\d.]+ [KM]", lines), lines


def test_a_condition_guards_the_expressions_of_a_subquery_in_every_plan(db):
    inner = "SELECT id, 10 / priority AS ratio FROM post WHERE id = 3"
    voted = "id IN (SELECT id FROM vote WHERE voter BETWEEN 1 AND 500)"
    assert db.sql(f"SELECT id FROM ({inner}) p WHERE {voted} AND ratio > 0") == []


def test_recursion_that_datafusion_refuses_does_not_work_while_it_is_short(db):
    step = "SELECT (SELECT id FROM vote WHERE id > r.id ORDER BY id LIMIT 1) FROM r WHERE id IS NOT NULL"
    expect_refusal("UNSUPPORTED", db, f"WITH RECURSIVE r (id) AS (SELECT {ROWS - 3} UNION ALL {step}) SELECT * FROM r")


def test_the_light_executor_builds_no_long_text_that_it_cannot_count(db):
    text = "replace(replace(lpad(code, 1024, 'a'), 'a', lpad(code, 1024, 'a')), 'a', code)"
    delay = f"CASE WHEN {text} IS NULL THEN INTERVAL '1 day' END"
    expect_refusal("UNSUPPORTED", db, f"SELECT TIMESTAMP '2020-01-01' + {delay} FROM post WHERE id = 1")


def test_rows_that_the_light_executor_finds_for_datafusion_include_those_of_the_transaction(db):
    text = (
        f"SELECT repeat(code, 1), (SELECT string_agg(voter::text, '') FROM vote WHERE post = p.id) FROM post p {PAGE}"
    )
    for isolation in ("READ COMMITTED", "REPEATABLE READ"):
        transaction = db.call("sql", f"BEGIN ISOLATION LEVEL {isolation}")["transaction"]
        db.sql("UPDATE post SET due = -1 WHERE id = 7", transaction=transaction)
        db.sql("UPDATE vote SET voter = 123 WHERE post = 7", transaction=transaction)
        assert "light executor first finds" in plan(db, text, transaction=transaction)
        assert db.sql(text, transaction=transaction)[0] == ["order_7", "123"]
        db.sql("ROLLBACK", transaction=transaction)


def test_claiming_a_job_reads_the_head_of_the_queue(db):
    first = "SELECT id FROM post -- né (\n WHERE priority = $2 ORDER BY due LIMIT {} FOR UPDATE SKIP LOCKED"
    one = f"UPDATE post SET priority = $1 WHERE id = ({first.format(1)}) RETURNING id"
    several = f"DELETE FROM post WHERE post.id IN ({first.format(2)}) AND due > $1"
    mine, other = ({"transaction": db.call("sql", "BEGIN")["transaction"], "executor": "light"} for _ in range(2))
    assert [db.sql(one, 3, 2, **mine) for _ in range(2)] == [[[ROWS - 2]], [[ROWS - 5]]]
    assert db.sql(one, 3, 2, **other) == [[ROWS - 8]]
    assert db.sql(several, 0, 2, **other) == 2
    assert db.sql(one, 3, 2, **mine) == [[ROWS - 17]]
    assert (db.sql(one, 3, 9, **mine), db.sql(several, 0, 9, **mine)) == ([], 0)
    for options in (mine, other):
        db.sql("ROLLBACK", **options)
    assert counts(db, "UPDATE post SET priority%")[0][1:] == [0, 0]


def test_the_limit_of_a_claim_can_be_a_parameter_with_a_cast(db):
    first = "SELECT id FROM post WHERE priority = 2 ORDER BY due LIMIT $1::SMALLINT FOR UPDATE SKIP LOCKED"
    claim, options = (
        f"UPDATE post SET sent = 0 WHERE id IN ({first})",
        {"transaction": db.call("sql", "BEGIN")["transaction"]},
    )
    assert db.sql(claim, 3, executor="light", **options) == 3
    with pytest.raises(tarantool.error.DatabaseError, match="does not fit smallint"):
        db.sql(claim, 70_000, **options)
    db.sql("ROLLBACK", **options)


def test_concurrent_claims_take_each_job_once(cluster):
    jobs = 200
    cluster[0].sql("CREATE TABLE job (id INT PRIMARY KEY, taken INT NOT NULL); CREATE INDEX ON job (taken, id)")
    load(cluster[0], "job", [[id, 0] for id in range(jobs)])
    first = "SELECT id FROM job WHERE taken = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
    claim = f"UPDATE job SET taken = taken + 1 WHERE id = ({first}) RETURNING id"

    def work(number):
        connection, taken = cluster[number % 2].connect(), []
        while rows := connection.call("picodata.sql", [claim]).data[0]["rows"]:
            taken += rows[0]
        return taken

    with ThreadPoolExecutor(4) as pool:
        assert sorted(id for taken in pool.map(work, range(4)) for id in taken) == list(range(jobs))
    assert cluster[0].sql("SELECT min(taken), max(taken) FROM job") == [[1, 1]]


@pytest.mark.parametrize("order", ["random()", "id"])
def test_a_claim_that_needs_datafusion_locks_only_its_rows(db, order):
    first = f"SELECT id FROM post WHERE author < 5 ORDER BY {order} LIMIT 5 FOR UPDATE SKIP LOCKED"
    transaction = db.call("sql", "BEGIN")["transaction"]
    claim = f"UPDATE post SET state = regexp_replace(state, 'c', 'k') WHERE id IN ({first})"
    assert db.sql(claim, transaction=transaction) == 5
    assert len(db.sql("SELECT id FROM post WHERE author < 5 FOR UPDATE SKIP LOCKED")) == 45
    db.sql("ROLLBACK", transaction=transaction)


def test_the_subquery_of_a_claim_has_its_effects_once(db):
    db.sql("CREATE SEQUENCE calls")
    first = "SELECT id FROM post WHERE id = 1 AND nextval('calls') > 0 LIMIT 1 FOR UPDATE SKIP LOCKED"
    assert db.sql(f"UPDATE post SET state = regexp_replace(state, '!', '') WHERE id = ({first})") == 1
    assert db.sql("SELECT nextval('calls')") == [[2]]


def test_explain_suggests_the_index_that_a_query_lacks(db):
    db.sql('CREATE TABLE "odd ""name" (id INT PRIMARY KEY, "a b" INT, at INT, other INT)')
    load(db, 'odd "name', [[id, id % 100, id, 0] for id in range(3_000)])
    db.sql('ANALYZE "odd ""name"')
    text = 'SELECT id FROM "odd ""name" WHERE "a b" = 5 ORDER BY at LIMIT 3'
    (statement,) = re.findall("this index would help: (.*)", plan(db, text))
    assert statement == 'CREATE INDEX ON "public"."odd ""name" ("a b", "at")'
    assert "would help" not in plan(db, 'SELECT count(*) FROM "odd ""name" WHERE other = 0')
    recorded = "SELECT suggested_indexes FROM _pico_statement WHERE text LIKE 'SELECT id FROM \"odd%'"
    assert len(db.sql(text)) == 3 and db.sql(recorded) == [[statement]]
    db.sql(statement)
    assert db.sql(recorded) == [[None]]
    db.sql('ANALYZE "odd ""name"')
    assert len(db.sql(text)) == 3 and db.sql(recorded) == [[None]]
    assert rows_read(db, text) <= 6 and "would help" not in plan(db, text)


def test_a_cast_of_a_parameter_does_not_hide_a_partial_index(db):
    text = "EXPLAIN SELECT id FROM post WHERE lower(code) = $1::VARCHAR ORDER BY id LIMIT 1"
    assert any("= 'order_9')" in line for (line,) in db.sql(text, "order_9", executor="light"))


def test_datafusion_chooses_the_selective_index(db):
    lines = plan(db, QUERIES["the selective one of two indexes"], executor="datafusion")
    assert "index=post_author" in lines and "post_state" not in lines


def test_rare_and_frequent_values_of_one_text_get_their_own_plans(db):
    # Either plan exceeds the light executor's limit with the other value.
    text = "SELECT id FROM post WHERE state = $1 ORDER BY due LIMIT 30"
    for _ in range(2):
        assert db.sql(text, "closed", executor="light") == [[ROWS - at] for at in range(1, 31)]
        assert db.sql(text, "open", executor="light") == [[id] for id in range(ROWS - 2_000, -1, -2_000)]


def counts(db, pattern):
    """Returns the compilations, the hand-overs and the calls on worker threads of the statements that match."""
    return db.sql("SELECT compilations, hand_overs, worker_calls FROM _pico_statement WHERE text LIKE $1", pattern)


@pytest.mark.parametrize("executor", ["light", "datafusion"])
def test_the_rows_read_on_all_instances_are_counted(db, executor):
    before = scrape(db)
    text = f"SELECT id AS on_{executor} FROM post WHERE author IN (5, 6, 7) AND id % 10 = 0"
    assert len(db.sql(text, executor=executor)) == 3
    grown = [scrape(db)[name] - before[name] for name in ("picodata_sql_rows_total", "picodata_sql_rows_read_total")]
    recorded = db.sql("SELECT rows, rows_read FROM _pico_statement WHERE text LIKE $1", f"SELECT id AS on_{executor}%")
    assert recorded == [grown] == [[3, 30]]


def test_large_executions_do_not_send_small_ones_to_datafusion(db):
    # The statistics cannot tell these values apart.
    text = "SELECT id AS found FROM post WHERE id % 100000 <= $1 ORDER BY due LIMIT 1"
    # A sample in the background could replace the plan between a small and a large execution.
    db.sql("ANALYZE post")
    for value in [ROWS - 1, 0] * 3 + [ROWS - 1]:
        assert db.sql(text, value) == [[value]]
    assert [row[1:] for row in counts(db, "SELECT id AS found%")] == [[3, 3]]


def test_dates_and_times_are_parameters(db):
    text = "SELECT count(*) AS later FROM post WHERE id = 1 AND at > {}"
    for year, count in [(2023, 1), (2025, 0), (2022, 1)]:
        assert db.sql(text.format("$1"), tarantool.Datetime(year=year, month=1, day=1)) == [[count]]
        assert db.sql(text.format(f"TIMESTAMPTZ '{year}-01-01 00:00+00'")) == [[count]]
        assert db.sql(text.format(f"DATE '{year}-01-01'")) == [[count]]
    assert counts(db, "SELECT count(*) AS later%") == [[1, 0, 0]] * 3


def test_estimates_are_hidden_from_a_user_who_reads_through_a_view(db):
    db.sql("CREATE USER viewer PASSWORD 'Secret-password-1'")
    db.sql("GRANT SELECT ON numbers TO viewer")
    text = "EXPLAIN ANALYZE SELECT number FROM numbers WHERE number = 7"
    assert "estimated rows=" in str(db.sql(text))
    lines = str(db.connect("viewer", "Secret-password-1").call("picodata.sql", [text]).data)
    assert "actual rows=" in lines and "estimated" not in lines


def test_explain_analyze_does_not_quote_a_column_that_a_view_hides(db):
    db.sql("CREATE VIEW top AS SELECT repeat(id::text, 2) FROM post WHERE author < 9 ORDER BY code LIMIT 3")
    db.sql("CREATE USER visitor PASSWORD 'Secret-password-1'")
    db.sql("GRANT SELECT ON top TO visitor")
    text = "EXPLAIN ANALYZE SELECT * FROM top"
    assert "order_1" in str(db.sql(text))
    lines = str(db.connect("visitor", "Secret-password-1").call("picodata.sql", [text]).data)
    assert "SortExec" in lines and "order_" not in lines


def test_plans_follow_a_table_that_grows_and_changes(cluster):
    db, other = cluster
    db.sql(
        "CREATE TABLE ticket (id INT PRIMARY KEY, a INT, b INT); CREATE INDEX ON ticket (a); CREATE INDEX ON ticket (b)"
    )
    text = "SELECT id FROM ticket WHERE a = 1 AND b = 1"
    assert db.sql(text, executor="light") == []
    load(db, "ticket", [[id, 1, id] for id in range(3_000)])
    wait_until(lambda: rows_read(db, text) == 1, "the statistics to follow the table's size")
    assert other.sql(text) == [[1]]
    db.sql("UPDATE ticket SET a = b, b = a")
    assert db.call("sql", "ANALYZE ticket") == {"row_count": 0}
    assert [rows_read(instance, text) for instance in cluster] == [1, 1]


def test_statistics_need_no_help_after_a_restart(factory):
    cluster = factory.cluster(1).start().wait_balanced()
    db = cluster[0]
    db.sql(SCHEMA)
    load(db, "post", [post(id) for id in range(3_000)])
    db.stop()
    db.start()
    cluster.wait_ready()
    wait_until(lambda: rows_read(db, QUERIES["the selective one of two indexes"]) == 10, "a sample")


def test_statistics_need_no_help_after_a_failover(factory):
    cluster = factory.pairs()
    _, master, replica, outside = cluster.pick()
    outside.sql(SCHEMA)
    load(outside, "post", [post(id) for id in range(3_000)])
    master.kill()
    text = QUERIES["the selective one of two indexes"]
    for db in (outside, replica):
        wait_until(lambda db=db: len(db.sql(text)) == 10 and rows_read(db, text) == 10, "a sample")


def test_statistics_need_no_help_after_a_restore(factory, tmp_path):
    source, target = (factory.cluster(size).start().wait_balanced()[0] for size in (1, 2))
    source.sql(SCHEMA)
    load(source, "post", [post(id) for id in range(3_000)])
    back_up(source, tmp_path / "backup")
    restore(target, tmp_path / "backup")
    wait_until(lambda: rows_read(target, QUERIES["the selective one of two indexes"]) == 10, "a sample")


def test_statistics_need_no_help_during_a_rolling_upgrade(factory):
    cluster = factory.cluster(2, env={"PICODATA_FORMAT": str(FORMAT - 1)}).start().wait_balanced()
    cluster[0].sql(SCHEMA)
    load(cluster[0], "post", [post(id) for id in range(3_000)])
    for db in cluster:
        db.stop()
        db.env = {}
        db.start()
        cluster.wait_ready()
        wait_until(lambda db=db: rows_read(db, QUERIES["the selective one of two indexes"]) == 10, "a sample")


@pytest.mark.parametrize("condition", ["p.id IS NULL", "p.id = -1", "p.id = -1 AND p.sent IS NULL"])
def test_a_missing_row_of_a_subquery_is_not_taken_for_a_row_of_nulls(db, condition):
    subquery = f"SELECT 1 FROM vote v, post p WHERE v.post = o.id AND {condition}"
    assert db.sql(f"SELECT id FROM post o WHERE EXISTS ({subquery}) ORDER BY due LIMIT 5") == []
