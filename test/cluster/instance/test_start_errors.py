"""An invalid start fails with an error code and a message that says what to do, and does not affect other
instances."""

import re
import signal
import socket
import subprocess

import pytest
from tarantool.error import DatabaseError

from harness import environment, lua, plain_storage, ports, wait_until

MEMORY = 32 << 20
CONFIG, ACCESS_DENIED, NOT_READY, TIMEOUT = 20001, 20003, 20005, 20201
FOREIGN_CLUSTER, NAME_TAKEN, CORRUPTED = 20307, 20308, 20401


@pytest.fixture(scope="module")
def one(shared_factory):
    """A cluster of one instance, i1."""
    return shared_factory.cluster(1).start()


def expect_start_error(instance, code, *words):
    """Starts an instance, waits for it to exit, and checks the error in its log."""
    instance.start()
    return expect_exit_error(instance, code, *words)


def expect_exit_error(instance, code, *words):
    assert instance.exit_code() == 1, instance.log()
    output = re.search(r"refused with (\d+): (.*)", instance.log())
    assert output and int(output[1]) == code, instance.log()
    for word in words:
        assert word in output[2]
    return output[2]


def assert_serves(cluster):
    """Asserts that the cluster is unchanged and serves queries."""
    status = cluster[0].status()
    assert [i["name"] for i in status["instances"]] == ["i1"]
    assert cluster[0].sql("SELECT 1") == [[1]]


@pytest.mark.parametrize(
    "config, words",
    [
        ({"lissten": "127.0.0.1:1"}, ['no option "lissten"', 'did you mean "listen"']),
        ({"colour": "blue"}, ['no option "colour"', "picodata.help('start')"]),
        ({"memtx_memory": "much"}, ["memtx_memory", "integer"]),
        ({"memtx_memory": 1 << 50}, ["memtx_memory"]),
        ({"peers": 3301}, ["peers", "one address, or a list of them"]),
        ({"peers": [3301]}, ["peers", "one address, or a list of them"]),
        ({"peers": []}, ["peers", "addresses"]),
        ({"peers": ["nowhere"]}, ["peers", "nowhere", "127.0.0.1:3301"]),
        ({"replication_factor": 0}, ["replication_factor", "cannot be 0"]),
        ({"bucket_count": 10_000_000}, ["bucket_count"]),
        ({"bucket_count": 1.5}, ["bucket_count", "integer"]),
        ({"name": "a b"}, ["name"]),
        ({"name": 5}, ["name", "string"]),
        ({"wal_mode": "never"}, ["wal_mode", "'fsync'"]),
        ({"cluster_secret": ""}, ["cluster_secret", "empty"]),
        ({"failure_domain": "a"}, ["failure_domain", "zone"]),
        ({"join_timeout": -1}, ["join_timeout", "seconds"]),
        ({"log_level": 8}, ["log_level", "0 to 7"]),
        ({"data_dir": True}, ["data_dir", "folder"]),
        ({"data_dir": "~/pico"}, ["data_dir", "home folder in full"]),
        ({"log": "/nonexistent/i1.log"}, ["log", "/nonexistent/i1.log", "No such file"]),
        ({"cluster_secret": 987654}, ["cluster_secret", "in quotes"]),
    ],
    ids=str,
)
def test_an_invalid_option_is_refused(factory, config, words):
    instance = factory.instance()
    instance.config.update(config)
    expect_start_error(instance, CONFIG, *words)


@pytest.mark.parametrize(
    "listen, words",
    [
        ("nowhere", ["listen", "127.0.0.1:3301"]),
        ("127.0.0.1:70000", ["listen", "65535"]),
        (3301, ["listen", "string"]),
        ("192.0.2.1:3301", ["192.0.2.1:3301", "advertise"]),
        ("no-such-host.invalid:3301", ["no-such-host.invalid", "advertise"]),
        ("0.0.0.0:3301", ["advertise"]),
    ],
)
def test_an_invalid_or_non_local_listen_address_is_refused(factory, listen, words):
    instance = factory.instance()
    instance.config["listen"] = listen
    expect_start_error(instance, CONFIG, *words)


@pytest.mark.parametrize("missing", ["admin_password", "cluster_secret"])
def test_a_public_listen_address_requires_passwords(factory, missing):
    instance = factory.instance()
    instance.config.update(listen=f"0.0.0.0:{instance.port}", advertise=instance.address)
    del instance.config[missing]
    expect_start_error(instance, CONFIG, missing)


def test_a_port_in_use_is_refused(factory):
    instance = factory.instance()
    # First with an empty data folder, then with data.
    for _ in range(2):
        with socket.create_server((instance.host, instance.port)):
            expect_start_error(instance, CONFIG, instance.address, "in use", "set listen to another")
        instance.log_path.unlink()
        instance.start()
        wait_until(lambda: instance.sql("SELECT 1") == [[1]], "the instance to serve")
        instance.stop()


def tarantool(code, folder):
    """Runs Lua in a new Tarantool process and returns its output."""
    words = ["tarantool", "-e", f"{code} os.exit(0)"]
    done = subprocess.run(words, cwd=folder, env=environment(), capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("arguments", ["", "nil", "'x'", "{1, 2}", "{name = 'i1'}, 1"])
def test_start_requires_one_table_of_options(tmp_path, arguments):
    code = f"print(pcall(function() require('picodata').start({arguments}) end)) print(box.error.last().code)"
    output = tarantool(code, tmp_path)
    assert str(CONFIG) in output and "takes one table of options" in output


def test_a_second_start_in_one_process_is_refused(one):
    code = """
        local ok, err = pcall(require('picodata').start, {name = 'i2', data_dir = '/nonexistent'})
        return {ok, err.code, err.message}
    """
    ok, number, message = one[0].eval(code)[0]
    assert (ok, number) == (False, CONFIG) and "process of its own" in message
    assert_serves(one)


def test_a_start_after_box_cfg_is_refused(tmp_path):
    options = {"name": "i1", "data_dir": str(tmp_path / "i1")}
    code = f"""
        {plain_storage(f"memtx_memory = {MEMORY}")}
        local ok, err = pcall(require('picodata').start, {lua(options)})
        print(err.code, err.message)
    """
    output = tarantool(code, tmp_path)
    assert output.startswith(f"{CONFIG}\t") and "box.cfg" in output and "new process" in output
    assert not (tmp_path / "i1").exists()


def test_a_data_folder_of_a_plain_tarantool_is_refused(factory):
    instance = factory.instance()
    folder = instance.folder / "data"
    folder.mkdir()
    tarantool(plain_storage(f"memtx_memory = {MEMORY}"), folder)
    before = {file.name: file.read_bytes() for file in folder.iterdir()}
    assert any(name.endswith(".snap") for name in before)
    expect_start_error(instance, CONFIG, str(folder), "not picodata's", "empty data_dir")
    for name, content in before.items():
        assert (folder / name).read_bytes() == content, "the data is untouched"


@pytest.mark.parametrize("folder", ["/proc/picodata", "/proc", "/dev/null", "/dev/null/data"])
def test_an_unwritable_data_folder_is_refused(factory, folder):
    expect_start_error(factory.instance(data_dir=folder), CONFIG, folder, "data_dir takes a folder")


def test_a_data_folder_in_use_by_another_process_is_refused(one, factory):
    second = factory.instance(cluster="test", data_dir=one[0].config["data_dir"], peers=one.peers)
    expect_start_error(second, CONFIG, "another process is using this folder", "data_dir of its own")
    assert_serves(one)


def test_a_data_folder_of_another_instance_or_cluster_is_refused(factory):
    cluster = factory.cluster(1).start()
    folder = cluster[0].config["data_dir"]
    cluster.stop()
    same = {"data_dir": folder, "peers": cluster.peers}
    expect_start_error(factory.instance(name="i2", cluster="test", **same), CONFIG, '"i1"', "data_dir of its own")
    expect_start_error(
        factory.instance(name="i1", cluster="other", **same), FOREIGN_CLUSTER, '"test"', "data_dir of its own"
    )
    assert_serves(cluster.start())


def test_a_damaged_identity_file_is_refused(factory):
    cluster = factory.cluster(1).start()
    cluster.stop()
    identity = cluster[0].folder / "data" / "picodata.identity"
    whole = identity.read_bytes()
    identity.write_bytes(whole[: len(whole) // 2])
    expect_start_error(cluster[0], CORRUPTED, "picodata.identity", "expel")
    identity.write_bytes(whole)
    assert_serves(cluster.start())


def test_a_sole_instance_that_lost_its_data_is_refused(factory):
    """Otherwise it would bootstrap a new cluster under the identity of the lost one."""
    cluster = factory.cluster(1).start()
    cluster.stop()
    for file in (cluster[0].folder / "data").iterdir():
        if file.suffix in (".snap", ".xlog"):
            file.unlink()
    expect_start_error(cluster[0], CONFIG, "finds no other member of its cluster", "peers")


def test_a_name_already_in_the_cluster_is_refused(one, factory):
    expect_start_error(factory.instance(name="i1", cluster="test", peers=one.peers), NAME_TAKEN, '"i1"')
    assert_serves(one)


def test_two_instances_starting_with_the_same_name_are_detected(factory):
    first = factory.instance(folder_name="first")
    second = factory.instance(folder_name="second", peers=[first.address])
    first.config["peers"] = [second.address]
    first.start()
    second.start()
    # The instance that receives the first request refuses the other.
    wait_until(lambda: not (first.is_running() and second.is_running()), "one of them to give up")
    for ended in [i for i in (first, second) if not i.is_running()]:
        expect_exit_error(ended, NAME_TAKEN, '"i1"')
    # If their requests crossed, the other one may be about to give up too.
    for instance in (first, second):
        instance.kill()
        assert instance.exit_code() in (1, -signal.SIGKILL)


def test_a_peer_of_another_cluster_is_refused(one, factory):
    expect_start_error(
        factory.instance(name="i9", cluster="other", peers=one.peers), FOREIGN_CLUSTER, '"test"', "peers"
    )
    assert_serves(one)


def test_a_wrong_cluster_secret_is_refused(one, factory):
    stranger = factory.instance(name="i9", cluster="test", peers=one.peers, cluster_secret="wrong")
    expect_start_error(stranger, ACCESS_DENIED, "cluster_secret")
    assert_serves(one)


def test_a_peer_that_is_a_plain_tarantool_is_refused(factory, tmp_path):
    plain = f"127.0.0.1:{ports.take()}"
    storage = plain_storage(f"listen = '{plain}', memtx_memory = {MEMORY}")
    code = f"{storage} print('serves') io.stdout:flush()"
    words = ["tarantool", "-e", code]
    process = subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        assert process.stdout.readline() == b"serves\n"
        expect_start_error(factory.instance(peers=[plain]), ACCESS_DENIED, plain, "belongs to this cluster")
    finally:
        process.kill()
        process.wait()


def test_unreachable_peers_fail_the_start_after_join_timeout(factory):
    instance = factory.instance(name="i2", peers=["127.0.0.1:1"], join_timeout=0.5)
    expect_start_error(instance, TIMEOUT, "127.0.0.1:1", "all peers have to run")


def test_a_starting_instance_reports_what_it_waits_for(factory):
    """It reports on the terminal or in its log file, and to an administrator who calls `status`."""
    silent = f"127.0.0.1:{ports.take()}"
    log = factory.folder / "waits.log"
    on_terminal = factory.instance(peers=[silent])
    logging = factory.instance(name="i2", peers=[silent], log=str(log))
    on_terminal.start(), logging.start()
    wait_until(lambda: f"{silent} cannot be reached" in on_terminal.log(), "a line on the terminal")
    wait_until(lambda: log.exists() and f"{silent} cannot be reached" in log.read_text(), "a line in the log")
    with pytest.raises(DatabaseError) as refused:
        on_terminal.status()
    assert refused.value.args[0] == NOT_READY and silent in refused.value.args[1]
    with pytest.raises(DatabaseError) as refused:
        on_terminal.connect(password="wrong")
    assert silent not in str(refused.value)


def test_a_member_without_a_majority_logs_the_missing_voters(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster.wait_in_sync()
    cluster.stop()
    cluster[1].start()
    missing = [f"{other.name} at {other.address}" for other in (cluster[0], cluster[2])]
    wait_until(lambda: all(name in cluster[1].log() for name in missing), "the names of the others")
