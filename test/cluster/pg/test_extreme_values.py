"""Wide numbers and infinite dates survive what copies rows: moves, backups, dumps, exports and imports."""

import subprocess

import pytest

from harness import backups, cli, environment, pg
from pg.comparison import outcome

NUMBERS = ["19.90", "3.5e-12", "-1e60", "0." + "3" * 45, "NaN", "Infinity"]
DATES = ["infinity", "-infinity", "2020-02-29"]
COLUMNS = """(n numeric, d date, m numeric, wide numeric(60,45), at timestamptz DEFAULT 'infinity', ns numeric[],
    ds date[], PRIMARY KEY (n, d))"""
KEYS = [(number, day) for number in NUMBERS for day in DATES]


def rows_of(instance, table="t"):
    """Reads the rows by a scan and by their keys."""
    with pg.connect(instance) as connection:
        rows = outcome(connection, f"SELECT * FROM {table} ORDER BY n, d")
        assert len(rows) == len(KEYS)
        for row in rows:
            search = f"SELECT * FROM {table} WHERE n = '{row[0].decode()}' AND d = '{row[1].decode()}'"
            assert outcome(connection, search) == [row]
        return rows


@pytest.fixture
def cluster(factory):
    cluster = pg.start(factory.cluster(1)).wait_balanced()
    with pg.connect(cluster[0]) as connection:
        connection.execute(f"CREATE TABLE t {COLUMNS}; CREATE INDEX ON t (m)")
        for n, d in KEYS:
            values = f"'{n}', '{d}', numeric '{n}' * 1.0, 1 / 3.0, DEFAULT, '{{{n},1.50}}', '{{{d}}}'"
            connection.execute(f"INSERT INTO t VALUES ({values})")
    return cluster


def test_moves_a_backup_and_a_restart(cluster, tmp_path):
    rows = rows_of(cluster[0])
    cluster.add().start()
    cluster.wait_ready().wait_balanced()
    assert rows_of(cluster[0]) == rows
    backups.succeed("backup", "--cluster", tmp_path / "backup", cli.address(cluster[0]))
    backups.succeed("restore", tmp_path / "backup", cli.address(cluster[0]), "--table", "t", "--as", "restored")
    cluster.stop()
    cluster.start()
    pg.wait_ready(cluster[0])
    assert rows_of(cluster[0]) == rows_of(cluster[0], "restored") == rows


def test_a_dump(cluster):
    instance, variables = cluster[0], pg.environment(cluster[0])
    rows = rows_of(instance)
    dump = subprocess.run(["pg_dump", "-wO"], env=variables, stdout=subprocess.PIPE, check=True).stdout
    instance.sql("DROP TABLE t")
    subprocess.run(["psql", "-Xw", "-v", "ON_ERROR_STOP=1"], env=variables, input=dump, check=True)
    assert rows_of(instance) == rows


@pytest.mark.parametrize("suffix", ["csv", "jsonl"])
def test_an_export_and_an_import(cluster, tmp_path, suffix):
    instance, path = cluster[0], tmp_path / f"rows.{suffix}"
    with pg.connect(instance) as connection:
        connection.execute(f"CREATE TABLE loaded {COLUMNS}")
    home = {**environment(), "HOME": str(tmp_path)}
    for command, table in ("export", "t"), ("import", "loaded"):
        status, _, errors = cli.run(command, table, path, cli.address(instance), env=home, cwd=tmp_path)
        assert status == 0, errors
    assert rows_of(instance, "loaded") == rows_of(instance)
