"""A schema statement that writes rows leaves nothing behind when it is stopped between its steps."""

import concurrent.futures

import psycopg
import pytest

from harness import pg, wait_until

ADD_SERIAL = ("ALTER TABLE held ADD n SERIAL", "pg_attribute WHERE attrelid = 'held'::regclass AND attname = 'n'")
COPY_TABLE = (
    "CREATE TABLE copied AS SELECT pg_advisory_xact_lock(id)::text FROM held",
    "pg_class WHERE relname = 'copied'",
)


# With `auto`, the steps are one transaction.
@pytest.mark.parametrize(("statement", "first_step"), [ADD_SERIAL, COPY_TABLE])
def test_the_first_step_is_undone(pg_instance, statement, first_step):
    db = pg_instance
    db.sql("DROP TABLE IF EXISTS held")
    db.sql("CREATE TABLE held AS SELECT 1 AS id")
    with concurrent.futures.ThreadPoolExecutor() as threads, pg.connect(db) as client, pg.connect(db) as holder:
        holder.execute("BEGIN; UPDATE held SET id = 2; SELECT pg_advisory_xact_lock(1)")
        client.execute("SET picodata.autocommit_before_ddl = on")
        running = threads.submit(client.execute, statement)
        wait_until(lambda: db.sql(f"SELECT 1 FROM pg_catalog.{first_step}"), "the first step")
        # Once the second step waits, the first one has returned.
        waits = "SELECT 1 FROM pg_catalog.pg_stat_activity WHERE query = ? AND wait_event IS NOT NULL"
        wait_until(lambda: db.sql(waits, statement), "the second step")
        [query] = [query for query in db.call("queries")["queries"] if query["text"] == statement]
        db.call("cancel", query["id"])
        assert isinstance(running.exception(), psycopg.Error)
        wait_until(lambda: not db.sql(f"SELECT 1 FROM pg_catalog.{first_step}"), "the first step to be undone")
        holder.execute("ROLLBACK")


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("CREATE TABLE copied AS SELECT 1 / (id - 2) AS n FROM held", psycopg.errors.DivisionByZero),
        ("ALTER TABLE held ADD n SERIAL CHECK (n < 2)", psycopg.errors.CheckViolation),
    ],
)
def test_the_first_step_is_undone_before_the_error_of_a_later_one(pg_instance, statement, error):
    with pg.connect(pg_instance) as client:
        client.execute("DROP TABLE IF EXISTS held; CREATE TABLE held AS SELECT generate_series(1, 3) AS id")
        with pytest.raises(error):
            client.execute(statement)
        assert client.execute("SELECT *, to_regclass('copied') FROM held WHERE id = 1").fetchall() == [(1, None)]
