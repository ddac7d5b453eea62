"""A commit that meets a full disk is refused with 53100, or is visible to readers until its rows can be written."""

import random
import resource

import psycopg
import pytest

from harness import cli, pg, wait_until

pytestmark = pytest.mark.long_timers

ROWS = 6000


def start(factory):
    """Returns a master without replicas, the Raft leader, and a connection to the leader."""
    cluster = factory.cluster(2)
    for instance in cluster:
        # A write beyond the limit of the file size then fails, as it does on a full disk.
        instance.prefix = ["env", "--ignore-signal=XFSZ"]
    leader = pg.start(cluster, tls=False).wait_balanced()[0].status()["leader"]
    full, other = sorted(cluster, key=lambda instance: instance.name == leader)
    other.call("set_setting", "balance", False)
    db = pg.connect(other)
    db.execute("CREATE TABLE t (id int PRIMARY KEY, v int, body bytea); CREATE INDEX ON t (v)")
    db.execute("INSERT INTO t SELECT -n, 0 FROM generate_series(1, 20) n")
    return full, other, db


def leave_space(instance, size):
    """Lets the WAL grow by this many bytes; None removes the limit."""
    code = "local fio = require('fio') return fio.stat(table.remove(fio.glob(box.cfg.wal_dir .. '/*.xlog'))).size"
    limit = resource.RLIM_INFINITY if size is None else instance.eval(code)[0] + size
    resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, (limit, resource.RLIM_INFINITY))


def check_rows(db, instance):
    expected = {key: 1 for key in range(-10, 0)} | {key: key + 2 for key in range(ROWS)}
    assert dict(db.execute("SELECT id, v FROM t").fetchall()) == expected
    assert db.execute("SELECT count(*) FROM t").fetchall() == [(len(expected),)]
    assert db.execute("SELECT count(*) FROM t a JOIN t b USING (id)").fetchall() == [(len(expected),)]
    assert db.execute("SELECT v FROM t WHERE v < 3 ORDER BY v DESC LIMIT 2").fetchall() == [(2,), (1,)]
    assert instance.call("crud.count", "t") == len(expected)
    for key in range(-20, 10):
        wanted = [expected[key]] if key in expected else []
        assert [v for (v,) in db.execute("SELECT v FROM t WHERE id = %s", [key])] == wanted
        assert [row[1] for row in instance.call("crud.get", "t", key)["rows"]] == wanted


def test_a_commit_that_fills_the_disk_is_read_and_reported_until_it_is_applied(factory):
    full, other, db = start(factory)
    with db.transaction():
        db.execute("DELETE FROM t WHERE id < -10")
        db.execute("UPDATE t SET v = 1")
        with db.cursor().copy("COPY t FROM STDIN") as copy:
            for key in range(ROWS):
                copy.write_row((key, key + 2, random.randbytes(400)))
        # There is space for the record and for the first slice of the rows.
        leave_space(full, ROWS // 2 * 400 * 8 // 5)
    [stuck] = wait_until(lambda: other.status()["transactions_in_doubt"], "a stuck commit")
    assert stuck["instance"] == full.name and "disk" in stuck["error"]
    status, output, _ = cli.run("status", cli.address(other))
    assert status == 3 and f"is stuck on {full.name}" in output
    check_rows(db, other)
    db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    check_rows(db, other)
    leave_space(full, None)
    wait_until(lambda: not full.status()["transactions_in_doubt"], "the commit to be applied")
    check_rows(db, other)
    db.execute("COMMIT")
    assert sum(instance.eval("return box.space.t:len()")[0] for instance in (full, other)) == ROWS + 10


def test_a_transaction_that_is_aborted_by_the_failed_write_of_another_names_the_disk(factory):
    full, other, db = start(factory)
    db.execute("BEGIN; UPDATE t SET v = 1")
    leave_space(full, 0)
    with pytest.raises(psycopg.errors.DiskFull):
        pg.connect(other).execute("INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) n")
    with pytest.raises(psycopg.errors.DiskFull):
        db.execute("COMMIT")
