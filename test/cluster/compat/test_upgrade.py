"""Rolling upgrades, during which instances of an older build and of this one form one cluster.

`make test` uses processes of this build that simulate older ones. `make soak` builds the previous release and upgrades
from it, and also from the first release if `make first-build` has built that.
"""

import dataclasses
import pathlib
import threading

import pytest
import tarantool

from harness import FORMAT, placement, programs, wait_until
from harness.errors import expect_error
from harness.workers import Worker

OLD_BUILDS = pathlib.Path.home() / ".cache/picodata"
# The format that each release writes, and the target of `make` that builds it.
RELEASES = {"f16df73": (1, "first-build"), "2e1d1d42": (16, "previous-build")}
BEHAVES_AS_FIRST = {"PICODATA_FORMAT": "1", "PICODATA_PROTOCOL": "0"}
UNKNOWN = 20202
NOT_READY = 20005


@dataclasses.dataclass
class OldBuild:
    name: str
    format: int
    env: dict


@pytest.fixture(params=["simulated", *(pytest.param(release, marks=pytest.mark.soak) for release in RELEASES)])
def old(request):
    if request.param == "simulated":
        return OldBuild(request.param, 1, BEHAVES_AS_FIRST)
    folder, (format, target) = OLD_BUILDS / request.param, RELEASES[request.param]
    if not (folder / "build/picodata/core.so").exists():
        pytest.skip(f"there is no build of {request.param}: `make {target}` makes it, in some minutes")
    return OldBuild(request.param, format, {"LUA_PATH": f"{folder}/lua/?.lua;;", "LUA_CPATH": f"{folder}/build/?.so;;"})


class Client:
    """Calls through one instance at a time, and is switched to another before that instance restarts."""

    def __init__(self, instance, is_strict=True):
        self.lock, self.is_strict = threading.Lock(), is_strict
        self.turn_to(instance)

    def turn_to(self, instance):
        with self.lock:
            self.connection = instance.connect()

    def sql(self, text, *params):
        with self.lock:
            return self.connection.call("picodata.sql", (text, list(params)))[0]

    def insert_once(self, table, n):
        """A leader of the first build may exit without responding to global table writes sent through it."""
        try:
            self.sql(f"INSERT INTO {table} VALUES (?, ?)", n, n)
        except tarantool.error.DatabaseError as error:
            if self.is_strict or error.args[0] != UNKNOWN:
                raise
            self.sql(f"INSERT INTO {table} VALUES (?, ?) ON CONFLICT DO NOTHING", n, n)


def restart_with(cluster, instance, env, clients):
    other = next(i for i in cluster if i is not instance)
    for client in clients:
        client.turn_to(other)
    instance.stop()
    instance.env = env
    instance.start()
    cluster.wait_ready()
    cluster.wait_in_sync()


def builds(instance):
    return {i["name"]: i["build_format"] for i in instance.status()["instances"]}


@pytest.mark.no_errors
def test_a_cluster_is_upgraded_under_load_without_an_error(factory, old):
    cluster = factory.pairs(env=old.env)
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    clients = [Client(cluster[0], is_strict=old.name != "f16df73") for _ in range(3)]
    writer = Worker(lambda n: clients[0].sql("INSERT INTO t VALUES (?, ?)", n, n))
    global_writer = Worker(lambda n: clients[1].insert_once("g", n))
    reader = Worker(lambda _: clients[2].sql("SELECT count(*), sum(t.v) FROM t JOIN g USING (id)"))
    workers = [writer, global_writer, reader]
    for worker in workers:
        worker.start()
    for instance in cluster:
        assert cluster.running()[-1].status().get("format", 1) == old.format
        restart_with(cluster, instance, {}, clients)
        assert instance.status()["format"] == old.format or instance is cluster[3]
    for worker in workers:
        worker.finish()
    # The last restart turned the clients to the first instance.
    cluster.wait_global_writes(cluster[0])
    for instance in cluster:
        wait_until(lambda i=instance: i.status()["format"] == FORMAT, "the new format")
        assert instance.sql("SELECT count(*) FROM t") == [[writer.rounds]]
        assert instance.sql("SELECT count(*) FROM g") == [[global_writer.rounds]]
        wait_until(lambda i=instance: set(builds(i).values()) == {FORMAT}, "all builds to be known")
    cluster[0].sql("ALTER TABLE t ADD COLUMN w INT DEFAULT 7")
    assert cluster[1].sql("SELECT sum(w) FROM t") == [[7 * writer.rounds]]


def test_an_older_build_is_refused_once_the_format_is_raised(factory, old):
    """It exits with a clear message and changes no file."""
    cluster = factory.cluster(2, replication_factor=2, env=old.env).start()
    cluster.wait_in_sync()
    first, second = cluster
    first.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    first.sql("INSERT INTO t VALUES (1)")
    restart_with(cluster, second, {}, [])
    assert first.status().get("format", 1) == old.format
    assert builds(second) == {"i1": None if old.name == "f16df73" else old.format, "i2": FORMAT}
    # Up to this point a downgrade is still possible.
    restart_with(cluster, second, old.env, [])
    restart_with(cluster, second, {}, [])
    restart_with(cluster, first, {}, [])
    wait_until(lambda: all(i.status()["format"] == FORMAT for i in cluster), "the new format")

    second.stop()
    files = {path: path.read_bytes() for path in (second.folder / "data").iterdir() if path.is_file()}
    second.env = old.env
    assert second.start().exit_code() == 1
    assert f"the data in data_dir has format {FORMAT}" in second.log() or f"its version is {FORMAT}" in second.log()
    assert files == {path: path.read_bytes() for path in (second.folder / "data").iterdir() if path.is_file()}

    joiner = cluster.add(env=old.env).start()
    assert joiner.exit_code() == 1
    assert f'the build of instance "i3" reads format {old.format}, and this cluster writes {FORMAT}' in joiner.log()
    second.env = {}
    second.start()
    cluster.wait_on(second, lambda i: i.sql("SELECT id FROM t") == [[1]], "the rows")


def test_a_new_cluster_has_the_newest_format_without_raising_it(factory):
    cluster = factory.cluster(3).start()
    for instance in cluster:
        assert instance.status()["format"] == FORMAT
        assert "all instances read format" not in instance.log()


def test_an_offline_instance_prevents_raising_the_format(factory):
    cluster = factory.cluster(3, replication_factor=3, env=BEHAVES_AS_FIRST).start()
    cluster.wait_in_sync()
    away = cluster[2]
    away.stop()
    for instance in (cluster[0], cluster[1]):
        instance.stop()
        instance.env = {}
        instance.start()
        cluster.wait_ready()
    wait_until(lambda: builds(cluster[0])["i2"] == FORMAT, "the builds to be known")
    assert cluster[0].status()["format"] == 1
    cluster[0].call("expel", away.name)
    wait_until(lambda: cluster[0].status()["format"] == FORMAT, "the new format")


def test_user_management_needs_all_instances_upgraded(factory):
    cluster = factory.cluster(2, replication_factor=2, env={"PICODATA_FORMAT": "2"}).start()
    cluster.wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    for instance in cluster:
        restart_with(cluster, instance, {}, [])
        if instance is cluster[0]:
            for text in [
                "CREATE USER ann PASSWORD 'a long one'",
                "CREATE ROLE reader",
                "GRANT admin TO admin",
                "COMMENT ON TABLE t IS 'x'",
                "CREATE EXTENSION pgcrypto",
            ]:
                with pytest.raises(tarantool.error.DatabaseError) as raised:
                    instance.sql(text)
                assert raised.value.args[0] == NOT_READY, raised.value.args
            # Older builds do not know the setting.
            with pytest.raises(tarantool.error.DatabaseError) as raised:
                instance.call("set_setting", "lua_busy_max_ms", 50)
            assert raised.value.args[0] == NOT_READY, raised.value.args
    wait_until(lambda: cluster[1].status()["format"] == FORMAT, "the new format")
    cluster[1].sql("CREATE USER ann PASSWORD 'a long one'")
    assert cluster[0].connect("ann", "a long one").call("picodata.sql", ("SELECT CURRENT_USER",))[0]["rows"] == [
        ["ann"]
    ]


def test_column_type_changes_need_all_instances_upgraded(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "3"}).start()
    instance = cluster[0]
    for name in "abc":
        instance.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, v INT)")
    instance.sql("INSERT INTO c VALUES (1, 2)")
    instance.sql("DROP TABLE a, b")
    with pytest.raises(tarantool.error.DatabaseError, match="not upgraded yet: i1"):
        instance.sql("ALTER TABLE c ALTER v TYPE TEXT")
    instance.stop()
    instance.env = {}
    cluster.start()
    instance.sql("ALTER TABLE c ALTER v TYPE TEXT")
    assert instance.sql("SELECT name, v FROM _pico_table, c") == [["c", "2"]]


def test_expressions_of_format_7_keep_working_and_others_need_all_instances_upgraded(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "7"}).start()
    db = cluster[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, n INT CHECK (n * n > 0), at TIMESTAMPTZ DEFAULT now())")
    db.sql("CREATE TABLE g (id INT PRIMARY KEY, code TEXT) DISTRIBUTED GLOBALLY")
    db.sql("""CREATE PROCEDURE put(k INT) LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO t (id, n) VALUES (k, 100000); UPDATE t SET n = n + 1 WHERE id = k; END $$""")
    db.sql("CALL put(1)")
    newer = "ALTER TABLE g ADD CHECK (code ~ '^[a-z]+$')"
    expect_error("UNSUPPORTED", db.sql, newer)
    expect_error("UNSUPPORTED", db.sql, "CREATE TABLE u (id INT PRIMARY KEY CHECK (sqrt(id) > 1))")
    db.stop()
    db.env = {}
    cluster.start()
    wait_until(lambda: db.status()["format"] == FORMAT, "the new format")
    # The stored constraint still multiplies with 64 bits.
    db.sql("CALL put(2)")
    expect_error("CHECK_VIOLATION", db.sql, "INSERT INTO t (id, n) VALUES (3, 0)")
    assert db.sql("SELECT n FROM t WHERE at IS NOT NULL") == [[100001], [100001]]
    db.sql(newer)
    db.sql("INSERT INTO g VALUES (1, 'a')")
    db.sql("ALTER TABLE t ADD CHECK (CAST(id AS TEXT) ~ '^[0-9]$')")
    # After a restart, a write that does not go through SQL is the first to need a plan.
    db.stop()
    cluster.start()
    expect_error("CHECK_VIOLATION", db.call, "crud.insert", "t", [10, 1, None])
    expect_error("CHECK_VIOLATION", db.sql, "INSERT INTO g VALUES (2, '2')")
    assert db.sql("SELECT code FROM g") == [["a"]]


def test_roles_and_tasks_need_all_instances_upgraded(factory):
    cluster = factory.cluster(2, replication_factor=2, env={"PICODATA_FORMAT": "4"}).start()
    cluster.wait_in_sync()
    db, code = cluster[0], "function role.tasks.a() return 1 end"
    db.sql("CREATE PROCEDURE p() LANGUAGE lua AS 'return 1'")
    restart_with(cluster, db, {}, [])
    expect_error("NOT_READY", programs.deploy, db, "r", code)
    expect_error("NOT_READY", programs.submit, db, "p")
    expect_error("NOT_READY", db.call, "set_setting", "role_drain_s", 5)
    restart_with(cluster, cluster[1], {}, [])
    wait_until(lambda: db.status()["format"] == FORMAT, "the new format")
    programs.deploy(db, "r", code)
    assert [programs.run(db, task)["state"] for task in ("r.a", "p")] == ["done", "done"]


def test_weights_survive_an_upgrade_and_tiers_need_all_instances_upgraded(factory, old):
    cluster = factory.cluster(3, env=old.env).start()
    db = cluster[0]
    db.call("set_weight", "default_2", 2)
    db.call("set_weight", "default_3", 0)

    def shares():
        return [(one["weight"], one["buckets"]) for one in db.status()["replicasets"]]

    wait_until(lambda: shares() == [(1, 1000), (2, 2000), (0, 0)], "the buckets to follow the weights")
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, body TEXT)")
    db.call("crud.insert_many", "t", [[n, "x" * 200] for n in range(30_000)], {"noreturn": True})
    restart_with(cluster, db, {}, [])
    if old.format < 6:
        expect_error("NOT_READY", db.sql, "CREATE TIER eu")
    for instance in cluster[1:]:
        restart_with(cluster, instance, {}, [])
    wait_until(lambda: db.call("plan")["moves"] == [] == db.status()["work"], "the new format, and rest")
    assert shares() == [(1, 1000), (2, 2000), (0, 0)]
    placement.add_tier(cluster, "eu", 1, env={})
    db.sql("ALTER TABLE t SET TIER eu WAIT APPLIED GLOBALLY")
    assert len(placement.local_rows(cluster[3], "t")) == 30_000
