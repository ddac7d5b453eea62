"""A backup that an earlier release has written can be restored.

The archive is the fixture `folder` of storage/test_cluster_backup.py, as commit a80dabaa wrote it. Never write it
again: add another archive when the format of backups changes.
"""

import subprocess

import pytest

from harness import ROOT, backups, programs
from harness.errors import expect_error
from harness.programs import Client

pytestmark = pytest.mark.long_timers

ARCHIVE = ROOT / "test/compat/backup-a80dabaa.tar.gz"


def test_a_backup_of_format_1_is_restored(factory, tmp_path):
    subprocess.run(["tar", "xzf", ARCHIVE, "-C", tmp_path], check=True)
    db = factory.cluster(1).start()[0]
    summary = backups.restore(db, tmp_path / "monday", "--tier", "eu=default")
    assert (summary["tables"], summary["rows"]) == (6, 204)

    assert db.sql("SELECT country, CAST(total AS INT) FROM totals ORDER BY 1") == [["DE", 1275], ["US", 1275]]
    assert db.sql("SELECT code, rank, twice(rank) FROM countries ORDER BY 1") == [["DE", 1, 2], ["US", 1, 2]]
    assert db.sql("SELECT c2, c9 FROM typed") == [[70000, "ё"]]
    insert = "INSERT INTO orders (country, customer, price) VALUES ('DE', ?, 1) RETURNING id, number"
    expect_error("FOREIGN_KEY_VIOLATION", db.sql, insert, 51)
    assert min(db.sql(insert, 1)[0]) > 100
    assert Client(db, "reader", "long enough").sql("SELECT count(*) FROM orders") == [[101]]

    db.call("task.resume", "held")
    programs.wait_idle(db)
    assert db.sql("SELECT * FROM done WHERE id = 1 ORDER BY 1") == [["DE", 1, 1], ["US", 1, 1]]
