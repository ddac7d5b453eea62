"""Splitting of SQL scripts and migrations in the CLI, tested without a server."""

import json
import subprocess

import pytest

from harness import environment, splitting
from harness.waiting import WAIT_S

CODE = """
local json, script = require('json'), require('picodata.script')
local pieces, at, items = json.decode(io.read('*a')), 0, {}
local function read()
    at = at + 1
    return pieces[at]
end
for item in script.reader():all(script.parts(read)) do table.insert(items, item) end
io.write(json.encode(items))
os.exit(0)
"""


def statements(*pieces):
    """Returns the statements of a script that arrives in these chunks."""
    done = subprocess.run(
        ["tarantool", "-e", CODE],
        input=json.dumps(pieces),
        env=environment(),
        capture_output=True,
        text=True,
        timeout=WAIT_S,
    )
    assert done.returncode == 0, done.stderr
    return [item["text"] for item in json.loads(done.stdout)]


def test_a_very_long_line_is_split_in_linear_time():
    text = f"SELECT '{'x' * 1_000_000}'\n  AS long"
    assert statements(text + ";\nSELECT 2;\n") == [text, "SELECT 2"]


def test_a_byte_order_mark_is_stripped_only_at_the_start_of_a_file():
    text = "SELECT 'a\n\ufeffb'"
    assert statements("\ufeffSELECT 1;\n", "SELECT 'a\n", "\ufeffb';\n") == ["SELECT 1", text]


def test_a_script_is_split_and_classified_by_the_rules_of_the_server():
    code = """local script, found = require('picodata.script'), {}
        for item in script.reader(true):all(script.parts(function() return io.read(7) end)) do
            table.insert(found, {item.text, script.classify(item.text)})
        end
        io.write(require('json').encode(found)) os.exit(0)"""
    words = ["tarantool", "-e", code]
    out = subprocess.check_output(words, input=splitting.SCRIPT, env=environment(), text=True, timeout=WAIT_S)
    assert json.loads(out) == splitting.CASES


def migration(text):
    code = "io.write(require('json').encode(require('picodata.migration').read(io.read('*a')))) os.exit(0)"
    words = ["tarantool", "-e", code]
    done = subprocess.run(words, input=text, env=environment(), capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    file = json.loads(done.stdout)
    return file | {way: [statement["text"] for statement in file[way]] for way in ("up", "down") if way in file}


@pytest.mark.parametrize(
    "marker",
    [
        "-- down",
        "  --==== DOWN ====\r",
        "-- +migrate Down notransaction",
        "-- migrate:down transaction:false",
        "-- //@UNDO",
        "-- !Downs",
        "---- create above / drop below ----",
    ],
)
def test_the_markers_of_other_tools_split_a_migration(marker):
    file = migration(f"UPDATE a SET n = 1;\n{marker}\nUPDATE a SET n = 0;")
    assert (file["up"], file["down"], file.get("refusal")) == (["UPDATE a SET n = 1"], ["UPDATE a SET n = 0"], None)


@pytest.mark.parametrize(
    "between",
    [
        " -- down\n",
        "\n/* down */\n",
        "\n/*\n * Down migration\n */\n",
        "\n-- undo\n",
        "\n-- Revert the prices\n",
        "\n-- To roll back:\n",
        "\n-- Down migration for prices\n",
        "\n-- down (do not run by hand)\n",
        "\n-- down (the cents cannot be restored)\n",
        "\n-- Rollback: prices only, as taxes are irreversible\n",
        "\n-- down resets the counter\n",
        "\n-- migrate:down some:option\n",
        "\n-- down\nSELECT 1;\n-- up\n",
    ],
)
def test_a_comment_that_looks_like_a_marker_makes_the_migration_invalid(between):
    assert "hint" in migration(f"UPDATE a SET n = 1;{between}UPDATE a SET n = 0;")["refusal"]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT 1;\n-- Down payments are in cents\nSELECT 2;",
        "SELECT 1;\n-- Rollback is not possible\nSELECT 2;",
        "SELECT 1;\n-- Rollback: none\nSELECT 2;",
        "SELECT 1;\n-- For backward compatibility\nSELECT 2;",
        "SELECT 1;\n-- Reverse index of the tags\nSELECT 2;",
        "SELECT 1; -- round down\nSELECT 2;",
        "-- Revert the prices of 007\nSELECT 1; SELECT 2;",
        "SELECT 1; SELECT 2;\n--rollback DROP TABLE a;",
        "SELECT 1, -- down\n 2; SELECT '\n-- down\n';",
        "SELECT 1; SELECT $$\n-- down\n$$;",
    ],
)
def test_ordinary_comments_and_strings_are_not_markers(text):
    file = migration(text)
    assert len(file["up"]) == 2 and "down" not in file and "refusal" not in file


def test_normalization_drops_comments_and_layout_but_keeps_strings():
    text = "SELECT a, -- first\r\n\t b /* c */ FROM t WHERE s = ' -- x\r\n  y' ;\r\nSELECT 1-1"
    assert migration(text)["normalized"] == "SELECT a, b FROM t WHERE s = ' -- x\n  y';SELECT 1-1"


def test_the_digest_of_a_migration_reads_quotes_as_earlier_releases_did():
    text = r"SELECT $é$a   /* b */ c$é$, E'it''s \'   x \''"
    file = migration(text)
    assert (file["up"], file["normalized"]) == ([text], r"SELECT $é$a c$é$, E'it''s \' x \''")
