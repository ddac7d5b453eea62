"""`picodata check`, secrets in files and in the environment, sizes with units, and the JSON log."""

import json
import signal

import pytest

from harness import environment, ports, wait_until
from harness.cli import address, run
from harness.errors import expect_error
from harness.settings import changed_settings


@pytest.fixture(scope="module")
def db(shared_factory):
    """A running instance whose secrets are in files, with a JSON log on standard error."""
    secrets = {"admin_password_file": "password", "cluster_secret": None, "cluster_secret_file": "secret"}
    cluster = shared_factory.cluster(1, log_format="json", log_level="verbose", admin_password=None, **secrets)
    instance = cluster[0]
    (instance.folder / "password").write_text("secret\n")
    (instance.folder / "secret").write_text("hush # 1\r\n")
    instance.start()
    # From here on the harness uses it to log in.
    instance.config["admin_password"] = "secret"
    return cluster.wait_ready()[0]


def records(text):
    return [json.loads(line) for line in text.splitlines()]


def files_in(folder):
    return sorted(folder.rglob("*"))


def test_secrets_are_read_from_files(db):
    assert db.sql("SELECT 1") == [[1]]
    db.connect("pico_service", "hush # 1").ping()
    assert "hush" not in db.log()


def test_check_accepts_a_valid_file_and_creates_nothing(tmp_path):
    options = "name: i1\ndata_dir: a/b\nlog: i1.log\naudit: i1.audit\nmemtx_memory: 1G\n"
    (tmp_path / "i1.yaml").write_text(options + "admin_password: ${PASSWORD}\ncluster_secret_file: secret\n")
    (tmp_path / "secret").write_text("new\nold\n")
    before, env = files_in(tmp_path), {**environment(), "PASSWORD": "pw"}
    expected = "i1.yaml is a valid configuration of instance i1\n"
    assert run("check", "i1.yaml", env=env, cwd=tmp_path) == (0, expected, "")
    assert json.loads(run("check", "i1.yaml", "--json", env=env, cwd=tmp_path)[1])["instance"] == "i1"
    assert files_in(tmp_path) == before


@pytest.mark.parametrize(
    "options, words",
    [
        ("lisen: x", 'did you mean "listen"'),
        ("cluster_secret: [a, b, c]", "has 3 secrets"),
        ("admin_password: ${NO_SUCH_VARIABLE}", "NO_SUCH_VARIABLE"),
        ("cluster_secret_file: missing", "missing cannot be read"),
        ("admin_password_file: .", "not a regular file"),
        ("failure_domain: {zone: ''}", "value of a failure domain"),
        ("data_dir: i1.yaml/data", "cannot be created"),
        ("log: missing/i1.log", "missing/i1.log"),
        ("log: 'i1-12:00.log'", "must begin with 'file:'"),
        ("http: {listen: '127.0.0.1:1', certificate: i1.yaml, key: i1.yaml}", "not a certificate"),
        ("audit: ..", "Is a directory"),
    ],
)
def test_check_refuses_what_a_start_refuses(tmp_path, options, words):
    (tmp_path / "i1.yaml").write_text(f"name: i1\nlisten: 127.0.0.1:{ports.take()}\n{options}\n")
    (tmp_path / "i1").mkdir()
    before = files_in(tmp_path)
    status, out, err = run("check", "i1.yaml", cwd=tmp_path)
    assert (status, out, files_in(tmp_path)) == (1, "", before) and words in err, err
    status, _, err = run("run", "i1.yaml", cwd=tmp_path)
    assert status == 1 and words in err, err


def test_check_compares_the_options_with_the_data_of_a_running_instance(db, tmp_path):
    def check(options):
        (tmp_path / "i1.yaml").write_text(f"data_dir: {db.config['data_dir']}\n{options}")
        return run("check", tmp_path / "i1.yaml")

    assert check("name: i1\ncluster: test")[0] == 0
    assert 'holds the data of instance "i1"' in check("name: i2\ncluster: test")[2]
    assert 'holds data of cluster "test"' in check("name: i1")[2]


def test_settings_in_mib_take_sizes(db):
    def value_of(name):
        return next(setting["value"] for setting in db.call("settings") if setting["name"] == name)

    try:
        assert run("set", "sql_memory_max_mb", "1.5G", address(db))[0] == 0
        assert value_of("sql_memory_max_mb") == 1536
        db.call("balance", "20M")
        assert value_of("move_mib_per_s") == 20
        for name, value in [("move_mib_per_s", "512K"), ("sql_memory_max_mb", "1M"), ("sql_rows_max", "1M")]:
            expect_error("CONFIG", db.call, "set_setting", name, value)
        assert db.sql("SELECT 1", memory_max_mb="64M") == [[1]]
        assert "'1G'" in expect_error("ARGUMENT", db.sql, "SELECT 1", memory_max_mb="much")
    finally:
        for name in ("sql_memory_max_mb", "move_mib_per_s"):
            db.call("set_setting", name, None)


def test_every_line_of_the_json_log_is_an_object(db):
    # Names that are longer than Tarantool's own limit for a message, and that grow when they are escaped.
    columns = ", ".join(f'count(*) AS "{n}{"é" * 20}\\""\n\t\x03\x03\x03\x03\x03\x03"' for n in range(200))
    with changed_settings(db, sql_slow_ms=1):
        db.sql(f"SELECT {columns} FROM generate_series(1, 100000)")
    lines = records(wait_until(lambda: "slow statement" in (log := db.log()) and log.endswith("\n") and log, "the log"))
    assert all({"time", "level", "message"} <= set(line) for line in lines)
    slow = next(line for line in lines if "statement" in line)
    assert (slow["level"], slow["user"], slow["rows"]) == ("WARN", "admin", 1) and slow["duration_ms"] >= 1
    assert slow["statement"].startswith('SELECT count(*) AS "0é') and len(slow["statement"]) > 2000


def test_a_json_log_file_is_json_before_the_storage_opens_and_after_it_is_rotated(factory):
    cluster = factory.cluster(2, log_format="json", log="i.log")
    path = cluster[0].folder / "data" / "i.log"
    cluster[0].start()
    wait_until(lambda: "waits for its peers" in path.read_text(), "a line of the discovery")
    cluster[1].start()
    cluster.wait_ready()
    rotated = path.rename(path.with_suffix(".old"))
    cluster[0].process.send_signal(signal.SIGHUP)
    wait_until(path.read_text, "a new log file")
    cluster.stop()
    assert records(rotated.read_text()) and records(path.read_text())


def test_a_failed_start_is_reported_as_json(tmp_path):
    (tmp_path / "i1.yaml").write_text(
        f"name: i1\nlisten: 127.0.0.1:{ports.take()}\nlog_format: json\nmemtx_memory: much\n"
    )
    status, _, err = run("run", "i1.yaml", cwd=tmp_path)
    [line] = records(err)
    assert (status, line["level"], line["code"]) == (1, "ERROR", 20001) and "memtx_memory" in line["message"]
