"""A query with shuffles gives the right answer or a retryable error when an instance fails or buckets move."""

import concurrent.futures

import psycopg
import pytest

from harness import pg, wait_until
from harness.placement import wait_settled
from harness.shuffles import ENDLESS, JOIN, in_use, join_result, load, wait_until_released
from harness.soak import short_and_long

ROWS = 60_000
# The rows of each stage take long enough for a fault to hit it.
SLOW = "length(md5(repeat({}.s, 20))) = 32"
STAGES = {
    "producer": f"{JOIN} WHERE {SLOW.format('a')} AND {SLOW.format('b')}",
    "consumer": f"{JOIN} AND length(md5(repeat(a.s || b.s, 20))) = 32",
}


def connect(instance):
    connection = pg.connect(instance)
    connection.execute("SET picodata.shuffle = always; SET statement_timeout = '60s'")
    return connection


@pytest.fixture
def loaded(factory):
    cluster = pg.start(factory.cluster(4, replication_factor=2)).wait_balanced()
    cluster.wait_in_sync()
    load(cluster[0], ROWS)
    return cluster


@pytest.mark.parametrize(("stage", "fault"), [("producer", "kill"), ("consumer", "pause")])
def test_a_query_is_restarted_when_a_master_fails(loaded, stage, fault):
    _, master, replica, router = loaded.pick()
    with connect(router) as db, concurrent.futures.ThreadPoolExecutor() as pool:
        query = pool.submit(lambda: db.execute(STAGES[stage]).fetchone())
        wait_until(lambda: query.done() or in_use(master).get("fragments", 0) >= 3, "the stages to start")
        getattr(master, fault)()
        assert query.result() == join_result(ROWS)
    master.kill()
    wait_until_released([replica, router])


def test_a_query_that_has_sent_rows_fails_instead_of_losing_some(loaded):
    _, master, replica, router = loaded.pick()
    with connect(router) as db, pytest.raises(psycopg.OperationalError), db.transaction(), db.cursor("c") as cursor:
        cursor.execute("SELECT a.s, b.s FROM a JOIN b ON a.k % 3000 = b.k % 3000")
        cursor.fetchmany(10)
        master.kill()
        db.execute("MOVE ALL IN c")
    wait_until_released([replica, router])


def test_the_stages_of_a_router_that_dies_end_before_their_deadline(loaded):
    name, _, router, _ = loaded.pick()
    with connect(router) as db, concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(db.execute, ENDLESS)
        wait_until(lambda: in_use(loaded.master_of(name)).get("fragments", 0) >= 3, "the stages to start")
        router.kill()
    wait_until_released(loaded.running(), timeout_s=40)


@short_and_long("moves", 1, 10)
def test_queries_are_right_while_buckets_move(loaded, moves):
    with connect(loaded[0]) as masters, connect(loaded[1]) as replicas:
        replicas.execute("SET picodata.replica_staleness_max = '1s'")
        for number in range(moves):
            loaded[0].call("set_weight", "default_1", 3 if number % 2 == 0 else 1)
            with concurrent.futures.ThreadPoolExecutor() as pool:
                moving = pool.submit(wait_settled, loaded[2])
                while not moving.done():
                    assert [db.execute(JOIN).fetchone() for db in (masters, replicas)] == [join_result(ROWS)] * 2
                moving.result()
    wait_until_released(loaded)
