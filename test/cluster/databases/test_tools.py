"""PostgreSQL's programs, backups and our command work with several databases."""

import pytest

from databases.shop import SCHEMA, USERS, dump, log_in, rows, run
from harness import backups, cli, pg


def fill(cluster, admin):
    admin.execute(USERS)
    for n, name in [(2, "two"), (3, "three")]:
        run(cluster[0], "createdb", "--owner", "ann", "-E", "UTF8", name, f"number {n}")
        with log_in(cluster[1], name, "ann") as db:
            db.execute(SCHEMA.format(n=n))
            db.execute(f"GRANT SELECT ON item TO bob; ALTER DATABASE {name} SET lock_timeout = {n}000")


@pytest.mark.slow
def test_pg_dumpall_brings_dropped_databases_back(cluster, admin):
    fill(cluster, admin)
    admin.execute("REVOKE CONNECT ON DATABASE two FROM PUBLIC; GRANT CREATE ON DATABASE three TO bob")
    before = [dump(cluster[0], name, "--create") for name in ("two", "three")]
    script = run(cluster[2], "pg_dumpall")
    for name in ("two", "three"):
        run(cluster[3], "dropdb", name)
    assert "two" not in run(cluster[0], "psql", "-Xl")
    admin.execute("DROP USER ann, bob")
    failed = [line for line in pg.psql(cluster[0], "-b", input=script).stderr.splitlines() if "STATEMENT:" in line]
    # The script also has the roles and the database that a new cluster begins with.
    assert {line.split()[3].rstrip(";") for line in failed} == {"admin", "pico_operator", admin.info.dbname}
    assert [dump(cluster[0], name, "--create") for name in ("two", "three")] == before
    assert rows(admin, "SELECT rolcreatedb FROM pg_roles WHERE rolname = 'ann'") == [(True,)]


@pytest.mark.slow
def test_a_backup_has_all_databases(factory, tmp_path):
    source, target = (pg.start(factory.cluster(size), tls=False).wait_balanced() for size in (2, 1))
    with pg.connect(source[0]) as admin:
        fill(source, admin)
    with pg.connect(source[0], dbname="two") as db:
        db.execute("CREATE TABLE g (id int PRIMARY KEY) DISTRIBUTED GLOBALLY; INSERT INTO g VALUES (1)")
        db.execute("CREATE TEMP TABLE x (id int)")
        backups.back_up(source[0], tmp_path / "backup")
    backups.restore(target[0], tmp_path / "backup")
    target.kill()
    pg.wait_ready(target.start()[0])
    for name in ("two", "three"):
        assert dump(target[0], name, "--create") == dump(source[0], name, "--create")
    backups.restore(target[0], tmp_path / "backup", "--table", "two/archive", "--as", "three/other")
    with pg.connect(target[0], dbname="three") as db:
        assert rows(db, "SELECT * FROM archive, other") == [(300, 200)]


def test_the_command_takes_a_database(factory, tmp_path):
    [instance] = factory.cluster(1).start()
    address, file = cli.address(instance), tmp_path / "rows.csv"
    script = "CREATE DATABASE shop;\n\\c shop\nCREATE TABLE t (id serial PRIMARY KEY, name text);\n\\l\n\\d\n"
    status, out, err = cli.run("sql", address, text=script)
    assert status == 0 and "shop" in out and "memtx" in out, err
    file.write_text("id,name\n5,a\n")
    backups.succeed("import", "t", file, address, "--database", "shop", "--journal", tmp_path / "journal")
    assert cli.run("sql", address, "--database", "shop", "-c", "INSERT INTO t (name) VALUES ('b')")[0] == 0
    assert sorted(cli.run("export", "t", address, "--database", "shop")[1].split()) == ["5,a", "6,b", "id,name"]
    status, _, err = cli.run("sql", address, "--force", text="\\c none\nCREATE TABLE wrong (id int);\n")
    assert status == 1 and 'database "none" does not exist' in err
    assert instance.sql("SELECT name FROM _pico_table") == []


def test_vacuumdb_visits_all_databases(cluster, admin):
    admin.execute("CREATE DATABASE two")
    assert '"two"' in run(cluster[0], "vacuumdb", "--all", "--analyze")
