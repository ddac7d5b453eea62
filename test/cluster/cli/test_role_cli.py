"""`picodata role`, and the commands in the README and the tutorial exactly as written."""

import itertools
import json
import subprocess
import zlib

import pytest

from harness import ROOT, environment, programs, wait_until
from harness.cli import PROGRAM, address, run, run_examples
from harness.workers import Worker

pytestmark = pytest.mark.long_timers


def role(*words, status=0):
    code, out, err = run("role", *map(str, words))
    assert code == status, out + err
    return out + err


def test_a_new_role_passes_its_tests_until_it_is_broken(tmp_path):
    folder = tmp_path / "a b" / "shop"
    role("new", folder)
    assert "2 passed, 0 failed" in role("test", folder)
    assert "FAILED  test/role_test.lua: it_greets" in role("test", folder, "greeting=Hi", status=1)
    assert "exists" in role("new", folder, status=1)


@pytest.mark.parametrize("encoding", ["utf_8_sig", "utf_16"])
def test_role_files_may_have_a_byte_order_mark_and_crlf(cluster, tmp_path, encoding):
    folder, at = tmp_path / encoding, address(cluster[0])
    role("new", folder)
    for file in folder.rglob("*.*"):
        file.write_text(file.read_text().replace("Hello", "Grüß"), encoding, newline="\r\n")
    role("deploy", folder, at)
    assert role("call", f"{encoding}.hello", '["a:b"]', at) == '"Grüß, a:b!"\n'
    assert cluster[0].sql(f"SELECT * FROM {encoding}_counters") == []
    for wrong in ("21", '{"n":1}'):
        assert "must be a JSON array" in role("call", f"{encoding}.hello", wrong, at, status=1)
    assert role("configure", encoding, "greeting=007", at) == '{"greeting":"007"}\n'
    assert "dropped" in role("drop", encoding, at)


def test_watch_deploys_on_each_save_and_survives_errors(cluster, tmp_path):
    folder, at = tmp_path / "watched", address(cluster[0])
    role("new", folder)
    code, out = (folder / "init.lua").read_text(), tmp_path / "out"
    with out.open("w") as file:
        watcher = subprocess.Popen([PROGRAM, "role", "deploy", folder, at, "--watch"], env=environment(), stdout=file)
    try:
        wait_until(lambda: "is deployed" in out.read_text(), "the first deploy")
        (folder / "init.lua").write_text("\nif")
        wait_until(lambda: "watched/init.lua:2" in out.read_text(), "the complaint")
        (folder / "init.lua").write_text(code.replace("world", "moon"))
        wait_until(lambda: cluster[1].call("role.call", "watched.hello") == "Hello, moon!", "the change")
    finally:
        watcher.kill()
        watcher.wait()


SCHEMA = """name: typed
version: 1.10
config:
  key: {type: string, default: 8080}
  strict: {type: boolean, default: True}
  limits: {type: map}
  token: {secret: true}
"""


def test_configuration_is_read_by_the_types_of_its_entries(cluster, tmp_path):
    folder, file, at = tmp_path / "typed", tmp_path / "production.yaml", address(cluster[0])
    folder.mkdir()
    (folder / "role.yaml").write_text(SCHEMA)
    (folder / "init.lua").write_text("return {functions = {config = role_config}}")
    assert "typed 1.10: healthy" in role("deploy", folder, at, "token=1e5")
    assert cluster[0].call("role.call", "typed.config") == {"key": "8080", "strict": True, "token": "1e5"}
    file.write_text("key: 0123\nstrict: yes\nlimits: {a: 1}\ntoken: ${TOKEN}\n")
    words = ["role", "configure", "typed", "--config", file, "strict=False", at]
    assert run(*words, env={**environment(), "TOKEN": "a: b"})[0] == 0
    wanted = {"key": "0123", "strict": False, "limits": {"a": 1}, "token": "a: b"}
    assert cluster[0].call("role.call", "typed.config") == wanted
    assert "TOKEN is not set" in role(*words[1:], status=1)
    file.write_text("# nothing yet\n")
    assert json.loads(role(*words[1:]))["key"] == "0123"
    assert "space after the colon" in role("configure", "typed", "limits={a:1}", at, status=2)
    assert json.loads(role("status", "typed", at, "--json"))["config"] == {**wanted, "token": "***"}
    (folder / "role.yaml").write_text(SCHEMA + "  key: {type: integer}\n")
    assert 'line 8: the key "key" is given twice' in role("deploy", folder, at, status=1)


def test_the_last_assignment_counts_and_variables_in_it_stay_literal(cluster, tmp_path):
    at = address(cluster[0])
    (tmp_path / "role.yaml").write_text(SCHEMA.replace("typed", "literal"))
    (tmp_path / "init.lua").write_text("return {functions = {config = role_config}}")
    role("deploy", tmp_path, at, "key=1", "key=2", 'limits={b: "${X}"}')
    assert json.loads(role("call", "literal.config", "{}", at)) == {"key": "2", "strict": True, "limits": {"b": "${X}"}}


def test_rocks_are_deployed_and_ignored_files_are_not(cluster, tmp_path):
    folder = tmp_path / "picky"
    role("new", folder)
    kept = [".rocks/share/tarantool/a.lua", "keep.log", "docs/README.md", "lib/build/a.txt", "data/a.txt"]
    left = [
        ".rocks/share/tarantool/rocks/manifest",
        "README.md",
        "lib/a.log",
        "worker/venv/a",
        "build/a",
        "data/a/b.csv",
    ]
    for path in kept + left:
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text("return 1")
    with (folder / ".roleignore").open("a") as file:
        file.write("*.log\r\n!keep.log\r\n/build/\r\ndata/**/*.csv\r\n")
    (folder / "init.lua").write_text("return {functions = {has = function(path) return role_file(path) ~= nil end}}")
    role("deploy", folder, address(cluster[0]))
    assert [path for path in kept + left if cluster[0].call("role.call", "picky.has", [path])] == kept


def test_call_prints_all_digits(cluster):
    programs.deploy(cluster[0], "digits", "function role.functions.echo(value) return value end")
    assert role("call", "digits.echo", "[[1234567890123.45]]", address(cluster[0])) == "[1234567890123.45]\n"


def test_usage_errors_name_the_invalid_argument(cluster, tmp_path):
    assert "--wach" in role("deploy", tmp_path, "--wach", status=2)
    assert "needs a folder" in role("deploy", status=2)
    assert "role.yaml" in role("deploy", tmp_path, address(cluster[0]), status=1)


def test_the_rust_example_runs_as_a_task(cluster):
    code = "role.tasks.a = {compute = 'checksum.adler32', apply = function(_, sum) return {sum} end}"
    programs.deploy(cluster[0], "native", code)
    assert programs.run(cluster[0], "native.a", None, "some text")["result"] == [zlib.adler32(b"some text")]


def test_the_readme_example_deploys_and_calls_a_function(cluster, tmp_path):
    run_examples(
        (ROOT / "README.md").read_text().split("## Run your own code")[1].split("\n## ")[0], cluster[0], tmp_path
    )


@pytest.mark.slow
@pytest.mark.no_errors
def test_the_tutorial_works_under_load(factory, tmp_path):
    db, other, *_ = factory.pairs()
    beginning, changes = (ROOT / "docs/tutorial.md").read_text().split("## Upgrade")
    run_examples(beginning, db, tmp_path)
    connection, numbers = other.connect(), itertools.count(1000)
    buyer = Worker(lambda _: connection.call("api.order", ("bob", next(numbers), "mill", 100)))
    buyer.start()
    try:
        run_examples(changes, db, tmp_path)
    finally:
        buyer.finish()
    sums = [[-100 * buyer.rounds], [100 * buyer.rounds]]
    text = "SELECT balance FROM accounts WHERE name IN ('bob', 'mill') ORDER BY name"
    wait_until(lambda: db.sql(text) == sums, "all orders to be paid")
    assert programs.run(db, "billing.close_day", "books", table="closings")["state"] == "done"
    assert db.sql("SELECT orders FROM closings") == [[buyer.rounds + 1]]


@pytest.mark.parametrize(
    ("name", "path", "text"),
    [
        ("prose", "002_a.sql", "SELECT 1;\n-- revert the old default\n"),
        ("archived", "archive/002_a.sql", ""),
        ("named", "001_cleanup.sql", ""),
        ("scratch", "002_a.sql", "CREATE TABLE brief (id INT PRIMARY KEY);\n-- not needed\nDROP TABLE brief;\n"),
    ],
)
def test_suspect_migrations_run_if_they_are_trusted(cluster, tmp_path, name, path, text):
    folder, at = tmp_path / name, address(cluster[0])
    role("new", folder)
    file = folder / "migrations" / path
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"{text}CREATE TABLE {name} (id INT PRIMARY KEY);")
    assert "--trust-migrations" in role("deploy", folder, at, status=1)
    role("deploy", folder, at, "--trust-migrations")
    assert cluster[0].sql(f"SELECT * FROM {name}") == []
    # Files that have run need no trust.
    role("deploy", folder, at)
