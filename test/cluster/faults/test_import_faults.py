"""An import that is interrupted goes on with no row lost or doubled, even in a table without a key."""

import contextlib
import os
import random
import re
import subprocess

import pytest

from harness.imports import Files
from harness.waiting import wait_until

pytestmark = pytest.mark.default_timers

ROWS = 1500
# Every hundredth row is rejected.
CONTENT = "n\n" + "".join(f"{n}\n" if n % 100 else f"bad {n}\n" for n in range(ROWS))
GOOD = [n for n in range(ROWS) if n % 100]
FLAGS = ("--batch-rows", "100", "--timeout", "10m")


@pytest.fixture(scope="module")
def failpoints(shared_factory):
    return shared_factory.folder / "failpoints"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoints):
    cluster = shared_factory.cluster(4, replication_factor=2)
    for instance in cluster:
        instance.env = {"PICODATA_FAILPOINTS": str(failpoints)}
    return cluster.start().wait_balanced()


@pytest.fixture
def files(cluster, tmp_path):
    cluster.wait_ready().wait_in_sync()
    cluster[0].sql("DROP TABLE IF EXISTS t; CREATE TABLE t (n INT)")
    files = Files(tmp_path, cluster[0])
    files.write("t.csv", CONTENT)
    return files


def count(db):
    return db.call("sql", "SELECT count(*) FROM t")["rows"][0][0]


def check(db, files):
    assert db.call("sql", "SELECT n FROM t ORDER BY n")["rows"] == [[n] for n in GOOD]
    assert [line for line, _, _ in files.rejected("t.csv")] == list(range(2, ROWS + 2, 100))
    assert not files.journals()


def start_until_blocked(db, files):
    """Starts an import that cannot finish, because a transaction has locked the key of a row in its seventh batch."""
    db.sql("DROP TABLE t; CREATE TABLE t (n INT PRIMARY KEY)")
    handle = {"transaction": db.call("sql", "BEGIN", [], {"idle_timeout": 600})["transaction"]}
    db.call("sql", "INSERT INTO t VALUES (650)", [], handle)
    process = files.start("import", "t", "t.csv", *FLAGS)
    wait_until(lambda: any('"batches":6' in path.read_text() for path in files.journals()), "six batches")
    return process, lambda: db.call("sql", "ROLLBACK", [], handle)


def test_a_killed_import_resumes_only_with_the_same_file(cluster, files):
    db = cluster[0]
    process, unblock = start_until_blocked(db, files)
    assert "another process" in files.error("import", "t", "t.csv", *FLAGS)
    process.kill()
    process.communicate()
    unblock()
    files.write("t.csv", CONTENT.replace("\n1\n", "\n-1\n"))
    assert "--restart" in files.error("import", "t", "t.csv", *FLAGS)
    files.write("t.csv", CONTENT)
    # As after a power failure, the end of the journal is lost.
    [journal] = files.journals()
    journal.write_text("\n".join(journal.read_text().split("\n")[:5])[:-9])
    assert files.load("t", "t.csv", *FLAGS) == (len(GOOD), ROWS - len(GOOD))
    check(db, files)


def test_an_import_does_not_resume_into_a_table_that_has_lost_its_rows(cluster, files):
    db = cluster[0]
    process, unblock = start_until_blocked(db, files)
    process.kill()
    process.communicate()
    unblock()
    db.sql("DROP TABLE t; CREATE TABLE t (n INT)")
    assert "--restart" in files.error("import", "t", "t.csv", *FLAGS)
    assert count(db) == 0
    assert files.load("t", "t.csv", "--restart") == (len(GOOD), ROWS - len(GOOD))
    check(db, files)


def test_an_import_whose_end_was_not_reported_resumes_for_six_days(cluster, files):
    reader, writer = os.pipe()
    os.close(reader)
    process = files.start("import", "t", "t.csv", *FLAGS, stdout=writer)
    os.close(writer)
    _, err = process.communicate(timeout=120)
    assert process.returncode == 1, err
    [journal] = files.journals()
    recent = journal.read_text()
    journal.write_text(re.sub(r'(?<="began_at":)\d+', lambda time: str(int(time[0]) - 6 * 86400 - 3600), recent))
    assert "over 6 days" in files.error("import", "t", "t.csv", *FLAGS)
    journal.write_text(recent)
    assert files.load("t", "t.csv", *FLAGS) == (len(GOOD), ROWS - len(GOOD))
    check(cluster[0], files)


def test_an_import_goes_on_when_its_instance_dies_in_the_middle_of_a_batch(cluster, files, failpoints):
    # The first batch with rows is the first that has a part.
    failpoints.write_text("import.part_written exit")
    process = files.start("import", "t", "t.csv", *FLAGS)
    assert cluster[0].exit_code() == 137
    assert any("trying again" in line for line in process.stderr)
    cluster[0].start()
    _, err = process.communicate(timeout=120)
    assert process.returncode == 4, err
    check(cluster.wait_ready()[0], files)


@pytest.mark.soak
def test_an_import_survives_kills_failovers_and_bucket_moves(cluster, files):
    db, chance, rows = cluster[0], random.Random(random.random()), 60_000
    files.write("t.csv", "n\n" + "".join(f"{n}\n" for n in range(rows)))
    while True:
        process = files.start("import", "t", "t.csv", "--batch-rows", "500")
        replicaset = chance.choice(db.status()["replicasets"])["name"]
        db.call("set_weight", replicaset, chance.randint(1, 3))
        victim = chance.choice(cluster.instances[1:])
        if chance.random() < 0.5:
            victim.kill()
            victim.start()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(chance.uniform(0.5, 2))
        process.kill()
        out, err = process.communicate()
        cluster.wait_ready().wait_in_sync()
        assert process.returncode in (0, -9), err
        # It may have been killed after it had deleted its journal.
        if out or not files.journals() and count(db) > 0:
            break
    assert db.call("sql", "SELECT count(*), count(DISTINCT n) FROM t")["rows"] == [[rows, rows]]
