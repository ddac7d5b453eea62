"""How an instance uses its process and machine: limits, the temporary folder, time zones, the log, box
transactions."""

import pathlib
import resource
import shutil
import socket

import pytest
import tarantool

from harness.waiting import WAIT_S


def start_instance(factory, prefix=(), env=None):
    cluster = factory.cluster(1)
    instance = cluster[0]
    instance.prefix, instance.env = list(prefix), env or {}
    cluster.start().wait_balanced()
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, s TEXT)")
    return instance


@pytest.fixture(scope="module")
def db(cluster):
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, s TEXT)")
    return cluster[0]


def test_connections_can_exceed_the_soft_open_file_limit(factory):
    instance = start_instance(factory, prefix=["prlimit", "--nofile=128:1024"])
    clients = [socket.create_connection((instance.host, instance.port), timeout=WAIT_S) for _ in range(150)]
    assert all(client.recv(9) == b"Tarantool" for client in clients)
    assert instance.eval("return box.snapshot()") == ["ok"]


def test_functions_still_work_when_the_temporary_folder_is_full(factory):
    instance = start_instance(factory, prefix=["env", "--ignore-signal=XFSZ"])
    resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    assert instance.call("crud.get", "t", 1)["rows"] == []
    for function in ("role.call", "schedule.drop", "task.get"):
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            instance.call(function)
        assert raised.value.args[0] >= 20000, "picodata answers, not Tarantool"


def test_an_unusable_temporary_folder_is_reported_at_start(factory):
    instance = factory.instance(env={"TMPDIR": "/proc/no such folder"}).start()
    assert instance.exit_code() == 1
    assert "set TMPDIR" in instance.log()


@pytest.mark.parametrize(("version", "hour"), [("2999a", "03"), ("2001a", "20")])
def test_time_zones_come_from_the_machine_if_it_has_newer_ones(factory, tmp_path, version, hour):
    folder = tmp_path / "zoneinfo"
    (folder / "America").mkdir(parents=True)
    shutil.copy(pathlib.Path("/usr/share/zoneinfo/Asia/Tokyo"), folder / "America" / "Vancouver")
    (folder / "tzdata.zi").write_text(f"# version {version}\nZ America/Vancouver 9 - JST\n")
    instance = start_instance(factory, env={"TZDIR": str(folder)})
    utc = "SELECT to_char(TIMESTAMP '2024-01-15 12:00:00' AT TIME ZONE ?, 'HH24')"
    assert instance.sql(utc, "america/vancouver") == [[hour]]
    assert instance.sql(utc, "Europe/Berlin") == [["11"]], "the built-in copy has what the machine lacks"
    assert (instance.status()["tzdata"] == version) == (version == "2999a")


def test_a_value_cannot_forge_a_log_line(cluster, db):
    db.sql("CREATE TABLE texts (id INT PRIMARY KEY, s TEXT)")
    db.sql("INSERT INTO texts VALUES (1, ?)", "x\nE> forged\r\x1b[2J")
    with pytest.raises(tarantool.error.DatabaseError):
        db.sql("ALTER TABLE texts ALTER COLUMN s TYPE INT USING CAST(s AS INT)")
    lines = [line for instance in cluster for line in instance.log().splitlines() if "forged" in line]
    assert lines
    assert all(r"x\nE> forged\r\u{1b}[2J" in line for line in lines)


def test_spaces_of_applications_and_tables_do_not_collide(cluster, db):
    _, master, _, _ = cluster.pick()
    for n in range(3):
        master.eval("box.schema.space.create(...):create_index('primary')", f"own_{n}")
        db.sql(f"CREATE TABLE made_{n} (id INT PRIMARY KEY)")
    assert master.eval("return box.space.own_0:insert{1}[1], box.space.own_2:len()") == [1, 0]


@pytest.mark.parametrize(
    "request_",
    ["crud.insert('t', {id, 'x'})", "crud.get('t', id)", "sql('DELETE FROM t')", "atomic(function() end)"],
)
def test_requests_inside_a_box_transaction_are_refused_for_local_and_remote_keys(cluster, db, request_):
    _, master, _, _ = cluster.pick()
    code = f"local id = ... box.atomic(function() require('picodata').{request_} end)"
    for key in range(1, 9):
        with pytest.raises(tarantool.error.DatabaseError, match="use picodata.atomic"):
            master.eval(code, key)
    assert db.sql("SELECT count(*) FROM t") == [[0]]
