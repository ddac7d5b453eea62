"""With `picodata.replica_staleness_max`, analytical queries run on replicas whose rows are recent enough."""

import pytest

from harness import pg
from harness.shuffles import JOIN, join_result, load, plan, readers, wait_until_released

ROWS = 20_000


def connect(instance, staleness="1ms"):
    connection = pg.connect(instance, prepare_threshold=None)
    connection.execute("SET picodata.executor = datafusion; SET picodata.shuffle = always")
    connection.execute(f"SET picodata.replica_staleness_max = '{staleness}'")
    return connection


def masters(cluster):
    return {it["master"] for it in cluster[0].status()["replicasets"]}


def replicas(cluster):
    return {it.name for it in cluster} - masters(cluster)


@pytest.fixture(scope="module")
def loaded(shared_factory):
    cluster = pg.start(shared_factory.cluster(4, replication_factor=2)).wait_balanced()
    cluster.wait_in_sync()
    load(cluster[0], ROWS)
    return cluster


def test_all_stages_run_on_replicas_whichever_instance_gets_the_query(loaded):
    for instance in loaded:
        with connect(instance) as db:
            assert readers(plan(db, JOIN, analyze=True)) == replicas(loaded)
            assert db.execute(JOIN).fetchone() == join_result(ROWS)
            db.execute("RESET picodata.replica_staleness_max")
            assert readers(plan(db, JOIN, analyze=True)) == masters(loaded)
    wait_until_released(loaded)


def test_a_role_can_have_the_setting_for_other_protocols(loaded):
    loaded[0].sql("CREATE USER reports PASSWORD 'a long password 1'")
    loaded[0].sql("GRANT SELECT ON a, b TO reports")
    loaded[0].sql("ALTER ROLE reports SET picodata.replica_staleness_max = '5s'")
    connection = loaded[0].connect("reports", "a long password 1")
    answer = connection.call("picodata.sql", (f"EXPLAIN ANALYZE {JOIN}", [], {"executor": "datafusion"}))
    assert readers([line for (line,) in answer[0]["rows"]]) == replicas(loaded)
    connection.close()


def test_a_transaction_reads_masters_if_it_has_changes_or_a_snapshot(loaded):
    with connect(loaded[0]) as db:
        with db.transaction(force_rollback=True):
            assert readers(plan(db, JOIN, analyze=True)) == replicas(loaded)
            db.execute("INSERT INTO a VALUES (-1, 0)")
            assert db.execute(JOIN).fetchone()[0] == ROWS + 1
        with db.transaction():
            db.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            assert readers(plan(db, JOIN, analyze=True)) == masters(loaded)


def test_a_replica_that_lags_is_read_only_within_the_bound(loaded):
    loaded[0].sql("CREATE TABLE lags (id INT PRIMARY KEY) WITH (durability = 'local')")
    loaded[0].sql("CREATE TABLE copied (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    loaded[0].sql("CREATE SEQUENCE counted")
    body = "BEGIN INSERT INTO copied VALUES (-n); RETURN n; END"
    loaded[0].sql(f"CREATE FUNCTION kept(n BIGINT) RETURNS BIGINT LANGUAGE plpgsql AS $${body}$$")
    _, master, replica, router = loaded.pick()
    count = "SELECT count(*) FROM lags"
    with connect(router, "1h") as lenient, connect(router) as strict:
        assert strict.execute(count).fetchone() == (0,)
        replica.eval("upstreams = box.cfg.replication; box.cfg{replication = {}}")
        try:
            for number in range(50):
                master.sql("INSERT INTO lags VALUES (?)", number)
            assert lenient.execute(count).fetchone()[0] < 50
            assert lenient.execute("WITH l AS (SELECT id FROM lags) INSERT INTO copied SELECT * FROM l").rowcount == 50
            assert lenient.execute("SELECT setval('counted', count(*)) FROM lags").fetchone() == (50,)
            assert lenient.execute("SELECT kept(count(*)) FROM lags").fetchone() == (50,)
        finally:
            replica.eval("box.cfg{replication = upstreams}")
        assert strict.execute(count).fetchone() == (50,)


def test_a_scan_of_a_replica_has_one_read_view(loaded):
    with connect(loaded[0]) as db, db.transaction(), db.cursor("c") as cursor:
        cursor.execute("SELECT id, repeat(s, 30) FROM a")
        first = cursor.fetchmany(1)
        loaded[1].sql("UPDATE a SET s = s || '!' WHERE id % 50 = 0")
        rows = first + cursor.fetchall()
    assert len(rows) == ROWS and not any("!" in text for _, text in rows)


def test_the_masters_take_over_when_a_replica_dies(factory):
    cluster = pg.start(factory.cluster(4, replication_factor=2)).wait_balanced()
    cluster.wait_in_sync()
    load(cluster[0], 300)
    _, _, replica, router = cluster.pick()
    with connect(router) as db:
        replica.kill()
        assert db.execute(JOIN).fetchone() == join_result(300)
