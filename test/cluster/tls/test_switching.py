"""A running cluster turns TLS on and off, and fails over with it."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import tarantool

from console.client import Api
from harness import PASSWORD, certificates, cli, connect, http, wait_until
from harness.backups import restore, succeed
from harness.workers import Worker, retrying


def is_required(instance):
    return {setting["name"]: setting["value"] for setting in instance.call("settings")}["require_tls"]


def restart(cluster, instance, tls):
    instance.stop()
    instance.config["tls"] = tls
    instance.start()
    cluster.wait_ready().wait_in_sync()


@contextlib.contextmanager
def writing(instance):
    """Inserts rows meanwhile, and checks that all are there. Any error fails the test."""
    with contextlib.closing(instance.connect()) as connection:
        first = instance.sql("SELECT count(*) FROM t")[0][0]
        writer = Worker(lambda n: connection.call("picodata.sql", ["INSERT INTO t VALUES ($1, 0)", [first + n]]))
        writer.start()
        try:
            yield
        finally:
            writer.finish()
    assert writer.rounds > 0 and instance.sql("SELECT count(*) FROM t") == [[first + writer.rounds]]


@pytest.mark.slow
@pytest.mark.no_errors
@pytest.mark.long_timers
def test_a_rolling_restart_turns_tls_on_without_a_failed_request(factory, tmp_path):
    cluster, tls = factory.pairs(tls=None), certificates.for_loopback(tmp_path / "certs")
    http.with_http(cluster, tls=False)
    for at, instance in enumerate(cluster):
        with pytest.raises(tarantool.DatabaseError, match=r'instance "i\d" does not use TLS'):
            cluster[0].call("set_setting", "require_tls", True)
        with writing(cluster[at - 1]):
            restart(cluster, instance, tls)
    db = cluster[0]
    plain = connect(db.host, db.port, tls=None)
    assert plain.eval("return box.session.peer()")[0] == "{}:{}".format(*plain._socket.getsockname())
    http.wait_metric(db, "picodata_tls_plaintext_connections", 1)
    assert any("plain text is still allowed" in warning for warning in db.status()["warnings"])
    with writing(cluster[2]):
        cluster[1].call("set_setting", "require_tls", True)
    with pytest.raises(ConnectionResetError):
        plain._socket.recv(1)
    for instance in cluster:
        with pytest.raises(tarantool.error.Error, match="accepts only TLS"):
            connect(instance.host, instance.port, tls=None)
    assert not any("plain text" in warning for warning in db.status()["warnings"])


def test_an_instance_starts_without_tls_only_after_the_requirement_is_lifted(factory, tmp_path):
    tls = certificates.for_loopback(tmp_path)
    cluster = factory.pairs(tls=tls)
    last = cluster[3]
    last.stop()
    last.config["tls"] = None
    assert last.start().exit_code() == 1 and "this instance's cluster requires TLS" in last.log()
    last.config["tls"] = tls
    last.start()
    cluster.wait_ready().wait_in_sync()
    wait_until(lambda: last.log().count("is online") == 2, "the start to end")
    cluster[0].call("set_setting", "require_tls", False)
    for instance in cluster:
        restart(cluster, instance, None)
    assert cluster[0].sql("INSERT INTO t SELECT i, i FROM generate_series(1, 20) i") == 20


def test_a_new_instance_joins_only_a_cluster_that_agrees_about_tls(factory, tmp_path):
    tls = certificates.for_loopback(tmp_path)
    encrypted, plain = factory.cluster(1, tls=tls).start(), factory.cluster(1, tls=None).start()
    assert encrypted.add(tls=None).start().exit_code() == 1 and "accepts only TLS" in encrypted[1].log()
    plain.add(tls=tls).start()
    wait_until(lambda: "does not use TLS" in plain[1].log(), "the cause")
    plain[1].kill()
    for cluster in (encrypted, plain):
        member, newcomer = cluster
        newcomer.config["tls"] = member.config["tls"]
        newcomer.start()
        assert len(cluster.wait_ready()[0].status()["instances"]) == 2


def test_a_restore_keeps_the_clusters_own_requirement(factory, tmp_path):
    tls = certificates.for_loopback(tmp_path / "certs")
    source, target = factory.cluster(1, tls=tls).start()[0], factory.cluster(1, tls=None).start()[0]
    source.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    source.sql("INSERT INTO t VALUES (1)")
    succeed("backup", "--cluster", tmp_path / "backup", cli.address(source), "--tls-ca", tls["ca"])
    restore(target, tmp_path / "backup")
    assert target.sql("SELECT id FROM t") == [[1]] and is_required(target) is False


def test_a_killed_master_is_replaced_and_returns(factory, tmp_path):
    cluster = factory.pairs(tls=certificates.for_loopback(tmp_path))
    wait_until(lambda: sum(i["voter"] for i in cluster[0].status()["instances"]) == 3, "three voters")
    name, master, _, outside = cluster.pick()
    outside.sql("INSERT INTO t SELECT i, i FROM generate_series(1, 100) i")
    master.kill()
    outside.wait_for_failover(name, master)
    assert retrying(lambda: outside.sql("UPDATE t SET v = v + 1")) == 100
    master.start()
    cluster.wait_ready().wait_in_sync()
    assert master.sql("SELECT sum(v - id) FROM t") == [[100]]


def test_the_cluster_secret_is_still_checked_and_can_be_rotated(factory, tmp_path):
    secrets = tmp_path / "secrets"
    secrets.write_text(PASSWORD)
    secrets.chmod(0o600)
    tls = certificates.for_loopback(tmp_path / "certs")
    cluster = factory.pairs(tls=tls, cluster_secret=None, cluster_secret_file=str(secrets))
    secrets.write_text(f"newer\n{PASSWORD}")
    assert cluster[0].call("rotate_secret")["switched"] == 4
    outdated = cluster.add(cluster_secret=PASSWORD, cluster_secret_file=None).start()
    assert outdated.exit_code() == 1 and "cluster_secret" in outdated.log()
    secrets.write_text("newer")
    restart(cluster, cluster[3], tls)
    assert cluster[3].sql("INSERT INTO t SELECT i, i FROM generate_series(1, 20) i") == 20


def test_a_copy_of_an_instance_still_requires_tls(factory, tmp_path):
    db = factory.cluster(1, tls=certificates.for_loopback(tmp_path / "certs")).start()[0]
    db.call("backup", str(tmp_path / "copy"))
    db.stop()
    db.config |= {"tls": None, "data_dir": str(tmp_path / "copy")}
    assert db.start().exit_code() == 1 and "this instance's cluster requires TLS" in db.log()
    (tmp_path / "copy" / "require_tls").unlink()
    db.start()
    wait_until(lambda: any("lacks the option tls" in it for it in db.status()["warnings"]), "a warning")


def test_a_stop_delivers_the_responses_to_all_calls_that_it_has_waited_for(factory, tmp_path):
    db, clients, size = factory.cluster(1, tls=certificates.for_loopback(tmp_path)).start()[0], 100, 200_000
    db.sql("""CREATE PROCEDURE last(size INT) RETURNS TABLE (filler TEXT) LANGUAGE lua AS $$
        local fiber = require('fiber')
        box.space.waiting:replace{fiber.id()}
        while box.space.waiting:get(0) == nil do fiber.sleep(0.01) end
        return {{('x'):rep(size)}} $$""")
    db.eval("box.schema.space.create('waiting'):create_index('primary')")
    with ThreadPoolExecutor(clients) as pool:
        calls = [pool.submit(db.connect().call, "picodata.sql", ["CALL last(?)", [size]]) for _ in range(clients)]
        wait_until(lambda: db.eval("return box.space.waiting:len()") == [clients], "all calls to run")
        db.send_signal(signal.SIGTERM)
        wait_until(lambda: "stopping" in db.log(), "the stop to begin")
        db.eval("require('fiber').new(function() box.space.waiting:replace{0} end)")
        assert [len(call.result()[0]["rows"][0][0]) for call in calls] == [size] * clients
    assert db.exit_code() == 0


@pytest.mark.long_timers
def test_the_disconnect_of_an_instance_ends_no_transaction_of_an_http_user(factory, tmp_path):
    cluster = http.with_http(factory.cluster(2, tls=certificates.for_loopback(tmp_path)), tls=False).start()
    leader = cluster.leader()
    http.wait_health(leader, "ok")
    api = Api(leader).log_in()

    def post(channel, **fields):
        api.headers["X-Channel"] = str(channel)
        return api.post("sql", **fields)

    handles = [post(channel, text="BEGIN", options={"idle_timeout": 600})["transaction"] for channel in range(12)]
    other = next(instance for instance in cluster if instance is not leader)
    restart(cluster, other, other.config["tls"])
    for channel, handle in enumerate(handles):
        assert post(channel, text="SELECT 1", options={"transaction": handle})["rows"] == [[1]]
