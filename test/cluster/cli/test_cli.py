"""The `picodata` command."""

import csv
import io
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PASSWORD, ROOT, environment, wait_until
from harness.cli import PROGRAM, address, plain_environment, run, sql_prompt
from harness.errors import CODES
from harness.transactions import Session, wait_blocked
from harness.waiting import WAIT_S


@pytest.fixture(scope="module")
def shop(shared_factory):
    cluster = shared_factory.cluster(2).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, name TEXT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 'one'), (2, NULL)")
    return cluster


def test_usage_is_printed_for_help_and_unknown_commands(tmp_path):
    for words in [["--help"], ["help"], ["-h"]]:
        status, out, _ = run(*words)
        assert status == 0 and "picodata sql" in out and "picodata run" in out
    for words in [[], ["slq"]]:
        status, out, err = run(*words)
        assert (status, out) == (2, "") and "picodata sql" in err
    assert "slq" in run("slq")[2]


def listed_commands():
    """Returns the name of each command in the help, as a list of words."""
    lines = [line.split("  ")[0].split()[1:] for line in run("help")[1].splitlines() if line.startswith("picodata ")]
    return [words[:2] if re.fullmatch("[a-z-]+", "".join(words[1:2])) else words[:1] for words in lines]


@pytest.mark.slow
def test_every_command_has_help_and_refuses_unknown_flags(tmp_path):
    commands, page = listed_commands(), (ROOT / "docs/cli.md").read_text()
    assert ["role", "deploy"] in commands and ["set"] in commands
    for words in commands:
        name = " ".join(words)
        status, out, err = run(*words, "--dry-rnu", cwd=tmp_path)
        assert (status, out) == (2, "") and "--dry-rnu" in err, name
        assert run(*words, "--help", cwd=tmp_path)[1].startswith(f"picodata {name}"), name
        assert f"`picodata {words[0]}" in page, name


@pytest.mark.parametrize(
    "line, message",
    [
        ("switchover default_1 DB --dry-run", "no option --dry-run"),
        ("set min_in_sync 2 DB --dry-run", "no option --dry-run"),
        ("expel i2 DB --dry-run=no", "takes no value"),
        ("expel i1 i2 DB", "commas"),
        ("expel DB", "needs the names"),
        ("set balance DB", "needs a value"),
        ("status DB DB", "does not take"),
        ("sql DB -c --dry-run", "-c needs TEXT"),
        ("sql DB --csv --json", "either"),
        ("role deploy . DB --settle 1 --settle 2", "twice"),
        ("role deploy . DB --settle soon", "seconds"),
        ("role drop a b", 'does not take "b"'),
        ("role delpoy .", "not a command"),
        ("role", "needs one of the subcommands"),
        ("sql DB ./schema.sql", "< FILE"),
        ("status DB --format xml", "not one of table, csv, json"),
        ("status DB --format table --json", "either"),
        ("status DB --watch --csv", "not CSV"),
        ("status DB --watch --interval 0", "at least"),
        ("status DB --timeout 5", "--timeout needs --wait"),
        ("status DB --wait --timeout soon", "5m"),
        ("weight default_1 2 DB --wait --dry-run", "cannot be combined"),
        ("balance 512K DB", "whole number of MiB"),
        ("task retry DB", "either the ids of tasks or --state"),
        ("task cancel DB --queue video", "--queue needs --state"),
        ("task submit a DB --table t --key -99999999999999999999", "too large"),
        ("run i1.yaml --json", "no option --json"),
        ("demo strat", 'does not take "strat"'),
    ],
)
def test_an_invalid_command_line_is_a_usage_error(shop, line, message):
    status, out, err = run(*line.replace("DB", address(shop[0])).split())
    assert (status, out) == (2, "") and message in err and PASSWORD not in err, err


def test_an_address_may_be_only_a_port_or_precede_the_arguments(shop):
    env, port = {**environment(), "PICODATA_PASSWORD": PASSWORD}, shop[0].address.split(":")[1]
    for words in (["settings", port], ["settings", f":{port}"], ["role", "status", port]):
        assert run(*words, env=env)[0] == 0, words
    assert run("set", shop[0].address, "sql_rows_max", "default", env=env)[0] == 0


def test_statements_given_with_dash_c_run_in_order_until_the_first_error(shop):
    texts = ["-c", "SELECT 1 AS a", "-c", "SELEC", "-c", "SELECT 3 AS c"]
    assert run("sql", address(shop[0]), "--csv", *texts)[:2] == (1, "a\n1\n")
    assert run("sql", address(shop[0]), "--csv", "--force", *texts)[:2] == (1, "a\n1\nc\n3\n")


VALUES = {
    "'FULL'": "FULL",
    "'1ULL'": "1ULL",
    "repeat('ü', 300)": "ü" * 300,
    "CAST(1234567890.25 AS DOUBLE)": "1234567890.25",
    "CAST(0.1 AS DOUBLE) + CAST(0.2 AS DOUBLE)": "0.30000000000000004",
    "CAST(0.1 AS REAL)": "0.1",
    "CAST('-Infinity' AS DOUBLE)": "-Infinity",
    "99999999999999": "99999999999999",
    "1000000000000000": "1000000000000000",
    "-9223372036854775807": "-9223372036854775807",
    "12345678901234567890.50": "12345678901234567890.50",
    "x'00ff'": "\\x00ff",
}


def test_piped_output_is_never_truncated_or_rounded(shop):
    at, query = address(shop[0]), "SELECT " + ", ".join(f"{value} AS c{n}" for n, value in enumerate(VALUES))
    assert [cell.strip() for cell in run("sql", at, "-c", query)[1].splitlines()[2].split("|")] == [*VALUES.values()]
    assert run("sql", at, "--csv", "-c", query)[1].splitlines()[1].split(",") == [*VALUES.values()]
    (row,) = json.loads(run("sql", at, "--json", "-c", query)[1])["rows"]
    assert row[3:5] == [1234567890.25, 0.1 + 0.2] and row[6] == "-Infinity"
    assert row[9:] == [-9223372036854775807, "12345678901234567890.50", "\\x00ff"]
    lines = run("sql", at, "-c", "SELECT * FROM generate_series(1, 1500) ORDER BY 1")[1].splitlines()
    assert [line.strip() for line in lines[-2:]] == ["1500", "(1500 rows)"]


def test_infinities_in_an_array_are_valid_json(shop):
    printed = run("sql", address(shop[0]), "--json", "-c", "SELECT ARRAY[1.5, NULL, '-inf'::double, 'nan'::double]")[1]
    assert json.loads(printed)["rows"] == [[[1.5, None, "-Infinity", "NaN"]]]


def test_csv_keeps_separators_line_breaks_and_null(shop):
    out = run("sql", address(shop[0]), "--csv", "-c", """SELECT 'a,"b"' AS x, E'c\\nd' AS y, '' AS e, NULL AS n""")[1]
    assert list(csv.reader(io.StringIO(out))) == [["x", "y", "e", "n"], ['a,"b"', "c\nd", "", ""]]
    assert out.endswith(',"",\n')


def test_an_output_write_error_fails_the_command(shop):
    with open("/dev/full", "w") as full:
        words = [PROGRAM, "sql", address(shop[0]), "-c", "SELECT 1"]
        done = subprocess.run(words, env=environment(), stdout=full, stderr=subprocess.PIPE, text=True, timeout=WAIT_S)
    assert done.returncode == 1 and "cannot be written" in done.stderr


def test_a_closed_output_pipe_prints_no_error(shop):
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "w") as pipe:
        words = [PROGRAM, "sql", address(shop[0]), "-c", "SELECT 1"]
        done = subprocess.run(words, env=environment(), stdout=pipe, stderr=subprocess.PIPE, text=True, timeout=WAIT_S)
    assert (done.returncode, done.stderr) == (1, "")


def test_dry_run_refuses_a_transaction_block(shop):
    status, _, err = run("sql", address(shop[0]), "--dry-run", "-c", "BEGIN; DELETE FROM t WHERE id = 1; COMMIT")
    assert status == 1 and "without BEGIN and COMMIT" in err
    assert shop[0].sql("SELECT name FROM t WHERE id = 1") == [["one"]]


DUMP = """\\restrict key1
SET statement_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET default_tablespace = '';
CREATE TABLE public.dumped (id integer NOT NULL PRIMARY KEY);
INSERT INTO public.dumped VALUES (1);
\\unrestrict key1
"""


def test_set_statements_are_applied_or_refused(shop):
    at = address(shop[0])
    status, _, err = run("sql", at, text=DUMP)
    assert (status, err) == (0, "") and shop[0].sql("SELECT * FROM dumped") == [[1]]
    for setting in ["search_path TO shop", "TIME ZONE 'Asia/Tokyo'", "standard_conforming_strings = off", "role = a"]:
        status, _, err = run("sql", at, text=f"SET {setting};\nDELETE FROM dumped;")
        assert status == 1 and "not supported" in err and shop[0].sql("SELECT * FROM dumped") == [[1]], err
    status, _, err = run("sql", at, text=f"SET statement_timeout = '50ms';\n{ENDLESS};")
    assert status == 1 and str(CODES["TIMEOUT"]) in err, err
    assert "not allowed" in run("sql", at, text="\\restrict a\n\\i other.sql\n")[2]


ENDLESS = "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b"


def test_a_running_statement_is_listed_and_cancelled(shop):
    at = address(shop[1])
    with ThreadPoolExecutor() as pool:
        endless = pool.submit(run, "sql", address(shop[0]), "-c", ENDLESS)
        (query,) = wait_until(lambda: json.loads(run("queries", at, "--json")[1])["queries"], "the statement to run")
        listed = run("queries", at)[1]
        assert run("cancel", query["id"], at)[0] == 0
        assert query["id"] in listed and ENDLESS in listed and "ERROR 20203" in endless.result()[2]
    assert run("cancel", query["id"], at)[0] == 1


def test_statements_come_from_the_command_line_or_standard_input(shop):
    status, out, err = run("sql", address(shop[1]), "-c", "SELECT * FROM t ORDER BY id")
    assert (status, err) == (0, "")
    assert out.splitlines() == [" id | name", "----+------", "  1 | one", "  2 | NULL", "(2 rows)"]
    status, out, err = run("sql", address(shop[0]), text="INSERT INTO t VALUES (3, 'x');\nSELECT count(*)\nFROM t;")
    assert (status, err) == (0, "")
    assert out.splitlines() == ["1 row", " count", "-------", "     3", "(1 row)"]
    env = {**environment(), "PICODATA_PASSWORD": PASSWORD}
    assert run("sql", shop[0].address, "-c", "DELETE FROM t WHERE id = 3", env=env)[:2] == (0, "1 row\n")
    status, out, err = run("sql", address(shop[0]), text="\\d\n\\d t\n\\s\n")
    assert status == 0 and "sharded" in out and "integer" in out and "i2" in out, out + err


def test_a_command_may_follow_an_empty_statement(shop):
    status, out, err = run("sql", address(shop[0]), text=";\n\\d t\nSELECT 1;\n")
    assert (status, err) == (0, "") and "integer" in out


def test_a_transaction_in_a_script_is_atomic(shop):
    shop[0].sql("CREATE TABLE account (id INT PRIMARY KEY, n INT NOT NULL CHECK (n >= 0))")
    shop[0].sql("INSERT INTO account VALUES (1, 5)")
    update = "UPDATE account SET n = {} WHERE id = 1;"
    transaction = f"BEGIN; {update} -- first; second\n{update} COMMIT"
    for last, status, left in [("-5", 1, 5), ("7", 0, 7)]:
        text = transaction.format(1, last)
        assert run("sql", address(shop[0]), "-c", text)[0] == status
        assert shop[0].sql("SELECT n FROM account") == [[left]]
        assert run("sql", address(shop[0]), text=f"/* ; */ {text};\nSELECT 1;\n")[0] == status
        assert shop[0].sql("SELECT n FROM account") == [[left]]
    status, _, err = run("sql", address(shop[0]), text="BEGIN; UPDATE account SET n = 1 WHERE id = 1;\n")
    assert status == 1 and "COMMIT" in err
    assert shop[0].sql("SELECT n FROM account") == [[7]]
    reading = "BEGIN; SELECT n FROM account WHERE id = 1; COMMIT"
    assert run("sql", address(shop[0]), "--csv", "-c", reading)[:2] == (0, "n\n7\n")


def test_piped_output_has_no_lines_for_comments_and_transaction_control(shop):
    at = address(shop[0])
    assert run("sql", at, "-c", "--note") == (0, "", "")
    assert run("sql", at, "-c", "BEGIN; SELECT 1 AS n; COMMIT") == run("sql", at, "-c", "SELECT 1 AS n")


def test_semicolons_in_strings_and_comments_do_not_end_a_statement(shop):
    for text, shown in [("$$a;b$$", "a;b"), ("$t$a;$$;b$t$", "a;$$;b"), (r"E'a\';b'", "a';b"), ("'a;' || 'b'", "a;b")]:
        status, out, err = run("sql", address(shop[0]), "-c", f"SELECT {text} AS x; SELECT 1 AS y /* a /* ; */ ; */")
        assert (status, err) == (0, "") and shown in out and " y" in out, (text, out, err)


def test_an_unfinished_statement_is_an_error(shop):
    for text in ['SELECT "a', "SELECT 'a", "INSERT INTO t VALUES (9, 'x') /* a"]:
        status, _, err = run("sql", address(shop[0]), text=text)
        assert status == 1 and "20100" in err, (text, err)
    assert shop[0].sql("SELECT count(*) FROM t WHERE id = 9") == [[0]]


def test_failures_print_the_reason_and_exit_nonzero(shop):
    status, _, err = run("sql", address(shop[0]), "-c", "SELECT nme FROM t")
    assert status == 1 and 'did you mean "name"' in err and "20102" in err
    status, _, err = run("sql", address(shop[0]), text="SELEC 1;\nSELECT 1;")
    assert status == 1 and "20100" in err
    status, _, err = run("sql", f"admin:wrong@{shop[0].address}", "-c", "SELECT 1")
    assert status == 1 and shop[0].address in err and "password" in err
    status, _, err = run("sql", shop[0].address, "-c", "SELECT 1")
    assert status == 1 and "PICODATA_PASSWORD" in err
    for command in ["\\x", "\\d nowhere", "\\i nowhere.sql"]:
        status, out, err = run("sql", address(shop[0]), text=f"{command}\nSELECT 1 AS one;")
        assert status == 1 and command.split()[-1] in err and " one" not in out, (command, err)
    status, _, err = run("sql", "127.0.0.1:1", "-c", "SELECT 1")
    assert status == 1 and "127.0.0.1:1" in err and "refused" in err and "password" not in err
    status, _, err = run("sql", "admin:hush@a:b:c", "-c", "SELECT 1")
    assert status == 1 and "HOST:PORT" in err and "hush" not in err
    status, _, err = run("expel", "i9", address(shop[0]))
    assert status == 1 and "i9" in err and "error 20309" in err
    assert run("expel")[0] == 2
    assert run("sql", address(shop[0]), "-c")[0] == 2
    status, _, err = run("sql", address(shop[0]), "more")
    assert status == 2 and "more" in err


SCRIPT = """-- Prices
CREATE TABLE price (id INT PRIMARY KEY, cents INT);

INSERT INTO price VALUES (1, 250); INSERT INTO price
  VALUES (1, 300);
DELETE FROM price;
"""


def test_a_script_stops_at_its_first_error_and_names_the_line(shop, tmp_path):
    file = tmp_path / "prices.sql"
    file.write_text(SCRIPT)
    status, _, err = run("sql", address(shop[0]), text=SCRIPT)
    assert status == 1 and err.startswith("ERROR 20109 at line 4: ")
    assert shop[0].sql("SELECT cents FROM price") == [[250]]
    shop[0].sql("DROP TABLE price")
    status, _, err = run("sql", address(shop[0]), text=f"\\i {file}\nDROP TABLE price;")
    assert status == 1 and err.startswith(f"ERROR 20109 in {file} at line 4: ")
    assert shop[0].sql("SELECT cents FROM price") == [[250]]
    status, _, err = run("sql", address(shop[0]), "--force", text=SCRIPT)
    assert status == 1 and err.count("ERROR") == 3
    assert shop[0].sql("SELECT count(*) FROM price") == [[0]]
    shop[0].sql("DROP TABLE price")
    # The server reports positions within the statement; the console converts them to positions in the script.
    err = run("sql", address(shop[0]), text="SELECT 1;\n\nSELECT 2; SELECT FROM 42;\n")[2]
    assert "at line 3, column 23\n" in err, err


def encoded_script(encoding="utf-8", mark=b"", end="\n"):
    """Returns a script with an umlaut in the given encoding, byte order mark and line ending."""
    return mark + "-- Städte\nSELECT 'Köln' AS city;\n".replace("\n", end).encode(encoding)


@pytest.mark.parametrize(
    "script",
    [
        encoded_script(),
        encoded_script(mark=b"\xef\xbb\xbf"),
        encoded_script("utf-16-le", b"\xff\xfe", "\r\n"),
        encoded_script("utf-16-be", b"\xfe\xff"),
        encoded_script(end="\r\n"),
        encoded_script(end="\r"),
        encoded_script().rstrip(),
    ],
    ids=["plain", "marked", "UTF-16LE", "UTF-16BE", "Windows", "old Mac", "no last newline"],
)
def test_scripts_are_read_in_common_encodings_and_line_endings(shop, tmp_path, script):
    file = tmp_path / "city.sql"
    file.write_bytes(script)
    words = [PROGRAM, "sql", address(shop[0])]
    for piped in (False, True):
        with open(file, "rb") as text:
            source = {"input": script} if piped else {"stdin": text}
            done = subprocess.run(words, env=environment(), capture_output=True, timeout=WAIT_S, **source)
        assert (done.returncode, done.stderr) == (0, b"") and "Köln" in done.stdout.decode()


def test_only_the_first_byte_order_mark_counts(shop):
    script, words = b"\xef\xbb\xbf\xfe\xff" + "SELECT 1;".encode("utf-16-be"), [PROGRAM, "sql", address(shop[0])]
    done = subprocess.run(words, input=script, env=environment(), capture_output=True, timeout=WAIT_S)
    assert done.returncode != 0 and b"0xFE" in done.stderr


def test_a_script_with_invalid_utf8_runs_no_statement(shop, tmp_path):
    file = tmp_path / "city.sql"
    file.write_bytes(b"CREATE TABLE city (name TEXT PRIMARY KEY);\n" + encoded_script("cp1252"))
    with open(file, "rb") as text:
        done = subprocess.run([PROGRAM, "sql", address(shop[0])], env=environment(), stdin=text, capture_output=True)
    assert done.returncode == 1 and b"line 2" in done.stderr and b"UTF-8" in done.stderr
    assert run("sql", address(shop[0]), text=f"\\i {file}\n")[0] == 1
    assert run("sql", address(shop[0]), "-c", "SELECT * FROM city")[0] == 1


def test_ctrl_c_ends_the_wait_of_a_transaction_for_a_lock(shop, tmp_path):
    holder = Session(shop[0]).begin()
    try:
        holder.sql("SELECT * FROM t WHERE id = 1 FOR UPDATE")
        with sql_prompt(shop[0], tmp_path) as prompt:
            prompt.shows("picodata> ")
            prompt.type("BEGIN; DELETE FROM t WHERE id = 1;\n")
            wait_blocked(shop[0])
            prompt.type("\x03")
            prompt.shows(f"ERROR {CODES['CANCELLED']}")
    finally:
        holder.sql("ROLLBACK")


def test_the_prompt_survives_ctrl_c(shop, tmp_path):
    with sql_prompt(shop[0], tmp_path) as prompt:
        prompt.shows("picodata> ")
        prompt.type("SELECT 1,\n")
        prompt.shows("-> ")
        prompt.type("2 AS\x03")
        prompt.shows("picodata> ")
        prompt.type("SELECT 'go' || 'es on';\n")
        prompt.shows("goes on")
        prompt.type("SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b;\n")
        running = lambda: [q for q in shop[0].call("queries")["queries"] if "generate_series" in q["text"]]  # noqa: E731
        wait_until(running, "the statement to run")
        prompt.type("\x03")
        prompt.shows("ERROR 20203")
        wait_until(lambda: not running(), "the end of the statement")
        prompt.type("exit\n")
        assert prompt.process.wait(WAIT_S) == 0, "who sits there has seen the errors"


def test_the_prompt_shows_the_state_of_its_transaction(shop, tmp_path):
    shop[0].sql("CREATE TABLE typed (id INT PRIMARY KEY)")
    with sql_prompt(shop[0], tmp_path) as prompt:
        prompt.shows("picodata> ")
        for text, shown in [
            ("BEGIN", "picodata*> "),
            ("INSERT INTO typed VALUES (1)", "picodata*> "),
            ("SAVEPOINT s", "picodata*> "),
            ("SELECT 1 / 0", "picodata!> "),
            ("ROLLBACK TO s", "picodata*> "),
        ]:
            prompt.type(f"{text};\n")
            prompt.shows(shown)
        assert shop[0].sql("SELECT id FROM typed") == []
        prompt.type("COMMIT;\n")
        prompt.shows("picodata> ")
        assert shop[0].sql("SELECT id FROM typed") == [[1]]


def test_schema_changes_between_begin_and_commit_are_atomic(shop):
    script = "BEGIN -- both\n;\nCREATE TABLE first_of_two (id INT PRIMARY KEY); -- one\n  {};\nCOMMIT;\n"
    count = "SELECT count(*) FROM _pico_table WHERE name LIKE '%_of_two'"
    status, _, err = run("sql", address(shop[0]), text=script.format("CREATE TABLE second_of_two (id INT,,)"))
    assert status == 1 and "line 4" in err and shop[0].sql(count) == [[0]], err
    assert run("sql", address(shop[0]), text=script.format("DROP TABLE absent"))[0] == 1
    assert shop[0].sql(count) == [[0]]
    assert run("sql", address(shop[0]), text=script.format("CREATE TABLE second_of_two (id INT PRIMARY KEY)"))[0] == 0
    assert shop[0].sql(count) == [[2]]


def test_a_table_is_described_with_its_keys(shop):
    shop[0].sql("CREATE TABLE line (po INT, at INT, article TEXT NOT NULL, PRIMARY KEY (po, at)) DISTRIBUTED BY (po)")
    shop[0].sql("CREATE INDEX line_article ON line (article)")
    out = run("sql", address(shop[1]), text="\\d line\n")[1]
    assert "article | text" in out and "not null" in out
    assert "primary key (po, at)" in out and "index line_article (article)" in out


def test_admin_commands_work_from_the_cli(shop):
    at = address(shop[0])
    try:
        assert run("weight", "default_2", "2", at)[0] == 0
        assert shop[0].replicaset("default_2")["weight"] == 2
        assert run("set", "balance", "off", at)[:2] == (0, "balance is false\n")
        settings = run("settings", at)[1]
        assert all(setting["meaning"] in settings for setting in json.loads(run("settings", at, "--json")[1]))
        assert any(line.split()[:4] == ["balance", "|", "false", "|"] for line in settings.splitlines()), settings
        assert run("set", "balance", "default", at)[:2] == (0, "balance is true, its default\n")
        assert run("weight", "default_2", "1", at)[0] == 0
    finally:
        shop[0].call("balance", "on")
        shop[0].call("set_weight", "default_2", 1)
    assert run("switchover", "default_1", at)[1] == "", "there is no other member"
    status, _, err = run("switchover", "default_1", "i2", at)
    assert status == 1 and "error 20002" in err


@pytest.mark.parametrize(
    "line, column",
    [
        ("status DB", "instance"),
        ("queries DB", "seconds"),
        ("plan DB", "buckets"),
        ("settings DB", "meaning"),
        ("set sql_rows_max default DB", "value"),
        ("weight default_1 1 DB --dry-run", "bytes"),
        ("balance on DB", "balance"),
        ("labels DB", "labels"),
        ("role status DB", "instance_state"),
        ("task queues DB", "dead"),
        ("schedule list DB", "next_run_at"),
        ("version", "tarantool"),
    ],
)
def test_commands_print_only_csv_or_json_when_asked_to(shop, line, column):
    words = line.replace("DB", address(shop[0])).split()
    status, out, err = run(*words, "--format", "csv")
    header, *rows = csv.reader(io.StringIO(out))
    assert status == 0 and column in header and all(len(row) == len(header) for row in rows), out + err
    assert isinstance(json.loads(run(*words, "--format=json")[1]), (dict, list))


def test_labels_can_be_set_and_removed_individually(shop):
    at = address(shop[0])
    assert run("labels", "i2", "kind=compute", "disk=ssd", at)[0] == 0
    assert "disk=ssd rack=3" in run("labels", "i2", "kind=", "rack=3", at)[1]
    assert json.loads(run("labels", at, "--json")[1]) == {"i1": {}, "i2": {"disk": "ssd", "rack": "3"}}
    assert (run("labels", "i9", at)[0], run("labels", "a=b", at)[0]) == (1, 2)


def test_the_command_runs_through_a_symbolic_link(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "picodata").symlink_to(PROGRAM)
    (tmp_path / "pico").symlink_to("bin/picodata")
    status, out, err = run("--version", program=tmp_path / "pico", env=plain_environment(), cwd=tmp_path)
    assert (status, err) == (0, "") and out.startswith("picodata ")


def test_status_shows_instances_and_replicasets(shop):
    def is_balanced():
        status = shop[0].status()
        return not status["moves"] and [r["buckets"] for r in status["replicasets"]] == [1500, 1500]

    # Buckets may still be moving after the start, or after another test has changed a weight.
    wait_until(is_balanced, "equal shares of the buckets")
    status, out, _ = run("status", address(shop[0]))
    assert status == 0
    for word in ["cluster test", "i1", "i2", "Online", "master", "1500"]:
        assert word in out, out
    assert json.loads(run("status", address(shop[0]), "--json")[1])["name"] == "i1"


def test_an_instance_runs_from_a_yaml_file(factory, tmp_path):
    instance = factory.instance(name="y1")
    written = {key: repr(value) for key, value in instance.config.items()}
    written |= {"admin_password": "${PW}", "memtx_memory": "100M", "log_level": "verbose", "peers": instance.address}
    written |= {"failure_domain": "{zone: a, rack: 3}"}
    (tmp_path / "y1.yaml").write_text("---\n" + "\n".join(f"{key}: {value}" for key, value in written.items()))
    env = {**environment(), "PW": PASSWORD}
    process = subprocess.Popen([PROGRAM, "run", tmp_path / "y1.yaml"], env=env, cwd=tmp_path)
    try:
        wait_until(lambda: instance.sql("SELECT 1") == [[1]], "the instance to answer")
        assert instance.eval("return box.cfg.memtx_memory, box.cfg.log_level") == [100 << 20, 6]
        process.terminate()
        assert process.wait(WAIT_S) == 0
    finally:
        process.kill()


@pytest.mark.parametrize(
    "text, word",
    [
        (None, "No such file"),
        ("a: [", "YAML"),
        ("just words", "f.yaml has no table of options"),
        ("", "f.yaml has no table of options"),
        ("failure_domain:\n\tzone: a", "indent with spaces"),
        ("lissten: x", 'did you mean "listen"'),
        ("name: i1\ndata_dir: a\nname: i2", 'line 3: the key "name" is given twice'),
        ("name: i1\n---\npeers: [127.0.0.1:1]", "second document"),
        ("name: i1\nadmin_password: !abc def", "single quotes"),
        ("name: i1\nadmin_password: ${NOT_SET_ANYWHERE}", "NOT_SET_ANYWHERE is not set"),
        ("name: i1\ncluster_secret: größe", "line 2 is not in UTF-8"),
        ("name: i1\nlisten: 0.0.0.0:1\nadvertise: 127.0.0.1:1", "admin_password"),
    ],
)
def test_an_invalid_yaml_file_is_refused_with_the_reason(tmp_path, text, word):
    if text is not None:
        (tmp_path / "f.yaml").write_text(text, encoding="latin-1")
    status, _, err = run("run", tmp_path / "f.yaml", cwd=tmp_path)
    assert status == 1 and word in err, err


@pytest.mark.parametrize(
    "text, value",
    [
        ("a: [\n  'x',\n  \"y\"\n]\nb: z", {"a": ["x", "y"], "b": "z"}),
        ("a: [x,\r\ny]\r\nb: |\r\n z\r\n", {"a": ["x", "y"], "b": "z\n"}),
        ("a:\n  b: {\n  c: 'x',\n  }\n  d: y", {"a": {"b": {"c": "x"}, "d": "y"}}),
        ("a: 'x\n\n y\nz'\nb: z", {"a": "x\ny z", "b": "z"}),
        ("ä:\tx\nb:\t\ty", {"ä": "x", "b": "y"}),
        ("a: [\n\tx:1,\n\ty:2\n]\nb: z", {"a": ["x:1", "y:2"], "b": "z"}),
        ("a:\n  b: {\n\tc: 'x\n\ty'\n\t}\n  d: z", {"a": {"b": {"c": "x y"}, "d": "z"}}),
        ("a: !!binary MDA3", {"a": "007"}),
        ("a: x${y\nb: ${1}${#x}\nc: ${PW}${", {"a": "x${y", "b": "${1}${#x}", "c": "pw${"}),
    ],
)
def test_yaml_accepted_by_tarantools_parser_is_accepted(text, value):
    code = """local value = require('picodata.cli.yaml_file').decode(io.read('*a'), {strings = true, variables = true})
        io.write(require('json').encode(value)) os.exit(0)"""
    env = {**environment(), "PW": "pw"}
    done = subprocess.run(["tarantool", "-e", code], input=text.encode(), env=env, capture_output=True, timeout=WAIT_S)
    assert done.returncode == 0 and json.loads(done.stdout) == value, done.stderr


@pytest.mark.parametrize("folder", ["copies/2026-01-31T10:00", "./10:00", "../me@host"])
def test_a_folder_with_a_colon_is_not_parsed_as_an_address(folder):
    code = f"""local arguments = require('picodata.cli.arguments')
        local commands = require('picodata.cli.commands')
        local given = arguments.parse(arguments.find_command(commands, {{'backup', '{folder}'}}))
        io.write(given.folder) os.exit(0)"""
    done = subprocess.run(["tarantool", "-e", code], env=environment(), capture_output=True, text=True, timeout=WAIT_S)
    assert done.stdout == folder, done.stderr


def test_run_refuses_a_folder_as_its_options_file(tmp_path):
    assert run("run", tmp_path) == (1, "", f"picodata: {tmp_path}: Is a directory\n")


def test_status_without_a_leader_warns_that_it_is_stale(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster.wait_in_sync()
    wait_until(lambda: all(it["voter"] for it in cluster[0].status()["instances"]), "three voters")
    cluster[1].kill()
    cluster[2].kill()
    wait_until(lambda: cluster[0].status()["leader"] is None, "the end of the leader's office")
    status, out, _ = run("status", address(cluster[0]))
    assert status == 3 and "last known state" in out and "No answer now from i2, i3" in out, out
    assert out.count("Online") == 1, out


def test_status_exits_with_3_while_buckets_are_not_served(factory):
    cluster = factory.cluster(3).start()
    at = address(cluster[0])
    wait_until(lambda: all(r["buckets"] for r in cluster[0].status()["replicasets"]), "all to own buckets")
    wait_until(lambda: sum(i["voter"] for i in cluster[0].status()["instances"]) == 3, "three voters")
    assert run("status", at)[0] == 0
    cluster[2].kill()
    out = wait_until(lambda: (done := run("status", at))[0] == 3 and "no leader" not in done[1] and done[1], "status 3")
    assert "are not served" in out and run("status", at, "--json")[0] == 3


def test_status_shows_spares_voters_and_failure_domains(factory):
    cluster = factory.cluster(2, failure_domain={"zone": "a"}).start().wait_balanced()
    db = cluster[0]

    def row(name):
        lines = run("status", address(db))[1].splitlines()
        return next([cell.strip() for cell in line.split("|")] for line in lines if line.strip().startswith(f"{name} "))

    assert "Warning: only i1 votes" in run("status", address(db))[1]
    assert row("i1")[1:4] == ["Online", "master", "yes"] and row("i1")[-1] == "zone=a"
    db.call("set_weight", "default_2", 0)
    wait_until(lambda: row("i2")[1:4] == ["Online", "spare", "no"], "a spare")
    assert row("default_2")[-2:] == ["0", "0"]
    db.call("expel", "i2")
    wait_until(lambda: row("i2")[1:3] == ["Expelled", "-"], "it to leave")


def test_expel_says_how_many_copies_are_left(factory):
    cluster = factory.cluster(2, replication_factor=2).start()
    cluster.wait_in_sync()
    out = run("expel", "i2", address(cluster[0]))[1]
    assert "a single copy of default_1, on i1" in out and "move to other replicasets" not in out, out
    wait_until(lambda: cluster[0].status()["instances"][1]["state"] == "Expelled", "i2 to leave")
    assert run("expel", "i2", address(cluster[0]))[:2] == (0, "i2 is already expelled\n")
