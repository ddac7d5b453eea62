"""Everything that the surface files list for commits f16df73 and 684f1fe still works.

`test_compat_options.py` covers options and role features, and `test_compat_types.py` the types of results.
"""

import json
import re
import subprocess

import pytest
from tarantool.error import DatabaseError, Error

from compat.surface import FILES, FOLDER, SURFACE, lines_of, names
from harness import PASSWORD, ROOT, environment
from harness.errors import code_or_none
from harness.programs import deploy, user

NO_SUCH_FUNCTION = 20104
# Tarantool's error codes for an undefined function and for a symbol missing from its library.
TARANTOOL_MISSING = {33, 99}
# Functions that were callable by accident at f16df73: internal functions of plans, and DataFusion functions that need
# files, unions or the metadata that marks our own types.
INTERNAL_FUNCTIONS = """
    array_agg_over as_written concatenate date_add_days date_at_time date_days_between decimal_divide file_row_index
    float_add float_divide float_multiply float_subtract input_file_name integer_add integer_multiply integer_subtract
    interval_length interval_multiply json_part json_part_text like_pattern only_row similar_pattern sorted_list
    sorted_text string_agg_over time_add_interval time_between timestamp_between trim_padding union_extract union_tag
    with_metadata
"""


@pytest.fixture(scope="module")
def one(shared_factory):
    instance = shared_factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, name TEXT, n INT)")
    instance.sql("INSERT INTO t VALUES (1, 'one', 10), (2, 'two', 20)")
    return instance


def test_every_kind_of_public_api_entry_has_a_compatibility_test():
    looked_at = {
        "function", "start option", "setting", "function option", "crud operation", "crud condition", "answer field",
        "command line", "environment", "prompt command", "file in data_dir", "make", "make variable", "error",
        "sql type", "sql", "sql feature", "sql function", "sql window function", "system table", "privilege role",
        "audit event", "state of a task", "state of a role", "file of a role", "role.yaml", "role", "tx",
    }  # fmt: skip
    assert set(SURFACE) == looked_at


def test_functions_still_exist(one):
    for name, notes in SURFACE["function"]:
        if name.startswith("ROLE."):
            continue  # test_compat_options.py has a role.
        path = re.match(r"picodata\.([\w.]+)", name)[1]
        assert one.eval(f"return type(require('picodata').{path})") == ["function"], name
        if "IPROTO" in notes and path != "recover":
            assert code_or_none(one.call, path, None) not in TARANTOOL_MISSING, name


def test_start_options_and_settings_still_exist(one):
    options = {option["name"] for option in one.call("options")}
    assert set(names("start option")) <= options
    settings = {setting["name"] for setting in one.call("settings")}
    assert set(names("setting")) <= settings
    for name in names("setting"):
        value = next(s["value"] for s in one.call("settings") if s["name"] == name)
        one.call("set_setting", name, None)
        one.call("set_setting", name, value)


def test_crud_operations_and_conditions_still_work(one):
    one.sql("INSERT INTO t VALUES (5, 'abc', 12)")
    values = {"=": 12, "+": 1, "-": 1, "&": 15, "|": 1, "^": 1}
    for operation in names("crud operation"):
        change = [":", "name", 1, 1, "x"] if operation == ":" else [operation, "n", values[operation]]
        assert one.call("crud.update", "t", 5, [change])["rows"], operation
    for condition in names("crud condition"):
        assert one.call("crud.count", "t", [[condition, "id", 2]]) >= 1, condition


def test_cli_commands_and_flags_still_exist(one):
    program = ROOT / "lua/bin/picodata"
    shown = subprocess.run([program, "help"], env=environment(), capture_output=True, text=True, timeout=60).stdout
    for name in names("command line"):
        command = re.match(r"picodata (\w+)", name)
        assert not command or f"picodata {command[1]}" in shown or command[1] == "help", name
        assert [flag for flag in re.findall(r"--[a-z-]+", name) if flag not in f"--help {shown}"] == [], name
    environ = {**environment(), "PICODATA_PASSWORD": PASSWORD, "HOME": "/nonexistent"}
    prompt = "\\d\n\\d t\n\\s\n\\timing\n\\?\n\\q\n"
    done = subprocess.run(
        [program, "sql", one.address], input=prompt, env=environ, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_data_folder_files_keep_their_names(one):
    files = {path.name for path in (one.folder / "data").iterdir()}
    for name in names("file in data_dir"):
        if name.startswith("picodata."):
            assert name in files or name == "picodata.followed"


def test_make_targets_and_variables_still_exist():
    shown = subprocess.run(["make", "-s", "help"], cwd=ROOT, capture_output=True, text=True, timeout=60).stdout
    targets = {line.split()[1] for line in shown.splitlines() if line.strip()}
    assert set(names("make")) <= targets
    makefile = (ROOT / "Makefile").read_text()
    for name in names("make variable"):
        assert f"$({name})" in makefile, name


def test_error_codes_keep_their_names_and_retry_classes():
    page = (ROOT / "docs/errors.md").read_text()
    codes = dict(re.findall(r"^\| (\d+) \| `(\w+)`", page, re.MULTILINE))
    retried = dict(re.findall(r"^\| (\d+) \| `\w+` \| (\w+)", page, re.MULTILINE))
    for number, notes in SURFACE["error"]:
        name, retry = notes.split("  retry ")
        assert (codes[number], retried[number]) == (name, retry)


def test_columns_of_system_tables_keep_their_order_and_types(one):
    tables = {}
    for table, notes in SURFACE["system table"]:
        tables.setdefault(table, []).append(notes.split("  ")[:2])
    for table, columns in tables.items():
        today = [[c["name"], c["type"]] for c in one.call("sql", f"SELECT * FROM {table}")["metadata"]]
        assert today[: len(columns)] == columns, table


def test_predefined_privilege_roles_still_exist(one):
    assert set(names("privilege role")) <= {name for [name] in one.sql("SELECT name FROM _pico_user")}


def test_states_of_tasks_and_roles_are_documented():
    for kind, page in (("state of a task", "tasks.md"), ("state of a role", "roles.md")):
        text = (ROOT / "docs" / page).read_text()
        assert [state for state in names(kind) if f"`{state}`" not in text] == []


def test_audit_events_keep_their_fields(factory):
    instance = factory.cluster(1, audit="audit.jsonl").start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    instance.sql("CREATE PROCEDURE p() LANGUAGE sql AS 'SELECT 1'")
    client = user(instance, "app", "SELECT ON t", "EXECUTE ON PROCEDURE p")
    instance.sql("ALTER USER app SET audit = 'read,write'")
    client.call("crud.get", "t", 1)
    client.call("call", "t", 1, "read", "p", [])
    assert code_or_none(client.sql, "DELETE FROM t")
    with pytest.raises(Error):
        instance.connect("app", "another password")
    instance.stop()
    found = {}
    for event in map(json.loads, (instance.folder / "data/audit.jsonl").read_text().splitlines()):
        found.setdefault(event["event"], set()).update(event)
    for event, fields in SURFACE["audit event"]:
        assert set(fields.split(", ")) <= found[event], event


def test_sql_types_are_still_accepted(one):
    in_results = {"char": "text", "varchar": "text", "unsigned": "bigint"}
    for at, (spelled, notes) in enumerate(SURFACE["sql type"]):
        spelled = re.sub(r"\((\d+)\.\.\d+\)", r"(\1)", spelled).replace("(n)", "(5)")
        one.sql(f"CREATE TABLE typed_{at} (id INT PRIMARY KEY, v {spelled})")
        shown = one.call("sql", f"SELECT v FROM typed_{at}")["metadata"][0]["type"]
        if notes.startswith("shown as "):
            wanted = notes.removeprefix("shown as ")
            assert shown == in_results.get(wanted, wanted), spelled
        one.sql(f"DROP TABLE typed_{at}")


@pytest.mark.parametrize("file", FILES)
def test_sql_statements_are_still_accepted(factory, file):
    """The `.sql` file beside a surface file has statements for each of its lines of the kind `sql`."""
    cluster = factory.cluster(1).start()
    instance = cluster[0]
    deploy(instance, "shop", "function role.tasks.nothing() end")
    instance.sql("CREATE TIER second WITH (bucket_count = 30)")
    cluster.add(tier="second").start()
    cluster.wait_ready().wait_on(instance, lambda i: i.replicaset("second_1")["buckets"] == 30, "the second tier")
    lines = (FOLDER / file).with_suffix(".sql").read_text().split("\n\n", 1)[1].splitlines()
    assert {line.removeprefix("-- ") for line in lines if line.startswith("--")} == {
        n for n, _ in lines_of(file)["sql"]
    }
    refused = {}
    for statement in (line.rstrip(";") for line in lines if not line.startswith("--")):
        value = "long enough" if "PASSWORD ?" in statement else 1
        parameters = [value] * max(statement.count("?"), int(bool(re.search(r"\$1\b", statement))))
        try:
            if statement.startswith("picodata.balance"):
                instance.eval(f"require('picodata').{statement.removeprefix('picodata.')}")
            else:
                instance.sql(statement, *parameters)
        except DatabaseError as error:
            refused[statement] = error.args
    assert not refused


def test_no_sql_feature_has_lost_support():
    """Compares docs/conformance.md with its state in the surface files."""
    page = (ROOT / "docs/conformance.md").read_text()
    today = {
        (id, title): state for id, title, state in re.findall(r"^\| ([\w-]+) \| (.*?) \| (\w+) \|", page, re.MULTILINE)
    }
    order = ["no", "partly", "yes"]
    for id, notes in SURFACE["sql feature"]:
        title, state = notes.rsplit("  ", 1)
        found = [today[key] for key in today if key[0] == id]
        assert found and max(map(order.index, found)) >= order.index(state), (id, title)


def test_sql_functions_still_exist(one):
    missing = []
    calls = names("sql function") + [f"{name} OVER ()" for name in names("sql window function")]
    for call in calls:
        # Some functions are rewritten to others, and exist only with the right number of arguments.
        shapes = (call.replace("()", f"({arguments})", 1) for arguments in ("", "1", "1, 1"))
        if all(code_or_none(one.sql, f"SELECT {shape}") == NO_SUCH_FUNCTION for shape in shapes):
            missing.append(call)
    assert set(missing) == {f"{name}()" for name in INTERNAL_FUNCTIONS.split()}
