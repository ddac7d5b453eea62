"""A schema change runs for as long as it works, and a cancellation or a timeout undoes it."""

import contextlib

import pytest

from harness import pg, wait_until
from migrations.sessions import connect, sqlstate, wait_nothing_left
from pg.waits import Background, value

CONVERSION = "ALTER TABLE price ALTER amount TYPE INT"
PLACES = pytest.mark.parametrize("prefix", ["", "SELECT 1; "], ids=["alone", "in a transaction"])


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    return pg.start(shared_factory.cluster(2, env={"PICODATA_FAILPOINTS": str(failpoint)}), tls=False).wait_balanced()


@pytest.fixture
def db(cluster, failpoint):
    """The next change of rows takes three seconds."""
    with contextlib.closing(connect(cluster[1])) as connection:
        connection.execute("DROP TABLE IF EXISTS price; CREATE TABLE price AS SELECT 1.25 AS amount")
        failpoint.write_text("schema.rows_prepared park 3000")
        yield connection
    failpoint.unlink(missing_ok=True)
    wait_nothing_left(cluster)


@PLACES
def test_a_change_outlasts_the_timeout_of_the_cluster(cluster, db, prefix):
    cluster[0].call("set_setting", "schema_timeout_s", 1)
    db.execute(prefix + CONVERSION)
    assert value(db, "SELECT amount::text FROM price") == "1"


@PLACES
@pytest.mark.parametrize("is_cancelled", [True, False])
def test_a_stopped_change_is_undone(cluster, db, failpoint, prefix, is_cancelled):
    with connect(cluster[0]) as other:
        if is_cancelled:
            change = Background(db, prefix + CONVERSION, other)
            wait_until(lambda: not failpoint.exists(), "the change to begin")
            db.cancel()
            assert change.sqlstate() == "57014"
        else:
            db.execute("SET statement_timeout = 500")
            assert sqlstate(db, prefix + CONVERSION) == "57014"
        # This would wait for a change that is still under way.
        other.execute("COMMENT ON TABLE price IS NULL")
        assert value(other, "SELECT amount::text FROM price") == "1.25"


def test_a_change_that_times_out_behind_a_lock_has_a_known_outcome(cluster, db):
    with connect(cluster[0]) as other, other.transaction():
        other.execute("LOCK price IN ACCESS SHARE MODE")
        db.execute("SET statement_timeout = 300")
        assert sqlstate(db, CONVERSION) == "57014"
