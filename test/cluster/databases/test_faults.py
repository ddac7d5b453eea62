"""The rows of every database follow moves and survive crashes, and a copy is made whole or not at all."""

import contextlib

import pytest

from databases.shop import SCHEMA, dump, rows
from harness import pg, wait_until
from harness.placement import add_tier, is_balanced, join
from migrations.sessions import sqlstate, wait_nothing_left


def create_original(instance):
    instance.sql("CREATE DATABASE original")
    with pg.connect(instance, dbname="original") as db:
        db.execute(SCHEMA.format(n=2))
    return dump(instance, "original")


@pytest.mark.slow
@pytest.mark.default_timers
@pytest.mark.parametrize("point", ["reshard.stored", pytest.param("schema.rows_prepared", marks=pytest.mark.soak)])
def test_a_master_crashes_while_a_template_is_copied(factory, point):
    failpoint = factory.folder / "failpoint"
    cluster = pg.start(factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(failpoint)}), tls=False)
    cluster.wait_balanced().wait_in_sync()
    expected, replica = create_original(cluster[0]), cluster.pick()[2]
    with contextlib.closing(pg.connect(replica)) as admin:
        failpoint.write_text(f"{point} exit\n")
        assert sqlstate(admin, "CREATE DATABASE copied TEMPLATE original") is None
        assert len(cluster.running()) == 3
        for name in ("original", "copied"):
            assert dump(replica, name) == expected
            admin.execute(f"DROP DATABASE {name}")
    wait_nothing_left(cluster)


def test_a_cancelled_copy_leaves_its_template_as_it_was(factory):
    failpoint = factory.folder / "failpoint"
    cluster = pg.start(factory.cluster(1, env={"PICODATA_FAILPOINTS": str(failpoint)}), tls=False)
    create_original(cluster[0])
    with pg.connect(cluster[0], dbname="original") as db:
        failpoint.write_text("reshard.stored park 1500\n")
        db.execute("SET statement_timeout = 500")
        assert sqlstate(db, "CREATE DATABASE copied TEMPLATE original") == "57014"
        db.execute("RESET statement_timeout")
        assert db.execute("DELETE FROM item").rowcount == 50
        assert rows(db, "SELECT count(*) FROM pg_database") == [(2,)]
    cluster[0].sql("DROP DATABASE original")
    wait_nothing_left(cluster)


@pytest.mark.slow
def test_rows_move_between_replicasets_and_tiers(factory):
    cluster = pg.start(factory.cluster(1), tls=False)
    expected = create_original(cluster[0])
    join(cluster)
    wait_until(lambda: is_balanced(cluster[0], 2), "the buckets to move")
    [cold] = add_tier(cluster, "cold", 1)
    with pg.connect(cluster[0], dbname="original") as db:
        db.execute("ALTER TABLE item SET TIER cold WAIT APPLIED GLOBALLY")
    assert cold.eval("return box.space['_pico_db2.item']:len()")[0] == 50
    with pg.connect(cluster[0]) as admin:
        assert sqlstate(admin, "DROP TIER cold") == "2BP01"
        admin.execute("CREATE DATABASE copied TEMPLATE original")
    assert dump(cluster[0], "copied") == expected
