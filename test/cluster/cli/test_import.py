"""`picodata import` and `picodata export` on a healthy cluster. src/import/tests has the many spellings of a file."""

import csv
import io
import json
import os

import pytest

from harness import ROOT, users
from harness.cli import run_examples
from harness.errors import expect_error
from harness.imports import Files
from harness.placement import add_tier
from harness.waiting import WAIT_S

pytestmark = pytest.mark.long_timers

# Three values of each type, as SQL.
VALUES = {
    "BOOLEAN": ("true", "false", "true"),
    "SMALLINT": ("-32768", "0", "32767"),
    "BIGINT": ("'-9223372036854775808'", "9007199254740993", "9223372036854775807"),
    "UNSIGNED": ("0", "1", "9223372036854775807"),
    "REAL": ("0.1", "'-Infinity'", "'3.4028235e38'"),
    "DOUBLE": ("'NaN'", "'5e-324'", "'0.30000000000000004'"),
    "DECIMAL(38,3)": ("1.234", "-0.05", "99999999999999999999999999999999999.999"),
    "CHAR(4)": ("''", "'a'", "' é'"),
    "VARCHAR(9)": ("'\\N'", "'NULL'", "'a;b,\"c\"'"),
    "TEXT": ("''", "E' two\\r\\nlines\\t'", "'=1+😀'"),
    "VARBINARY": ("x''", "x'00ff0a'", "x'5c78'"),
    "UUID": ("'64d22e4d-ac92-4a23-899a-e59f34af5479'",) * 3,
    "DATE": ("'0001-01-01'", "'2024-02-29'", "'9999-12-31'"),
    "TIME": ("'00:00'", "'12:00:00.5'", "'23:59:59.999999'"),
    "TIMESTAMP": ("'1969-12-31 23:59:59.999999'", "'2024-01-02 03:04'", "'0001-01-01'"),
    "TIMESTAMPTZ": ("'2024-01-02 03:04+05:30'", "'1900-01-01'", "'9999-12-31 23:59:59Z'"),
    "JSON": ("'null'", "'\"null\"'", 'E\'{"a":\\n[1.0, ""]} \''),
    "JSONB": ("'{\"a\": 1}'", "'\"12\"'", "'\"\"'"),
}


@pytest.fixture(scope="module")
def db(cluster):
    # A bucket move would end the snapshot of an export.
    cluster[0].call("balance", "off")
    return cluster[0]


@pytest.fixture
def files(tmp_path, db):
    return Files(tmp_path, db)


def rows(db, text):
    return db.call("sql", text)["rows"]


def texts(db, table):
    """Returns all rows of a table in some order, in a form in which NaN equals itself."""
    return sorted(map(repr, rows(db, f"SELECT * FROM {table}")))


@pytest.mark.parametrize("name", ["all.csv", "all.jsonl"])
def test_an_export_imports_as_the_same_rows(db, files, name):
    columns = ", ".join(f'"c {at}," {kind}' for at, kind in enumerate(VALUES))
    db.sql(f"DROP TABLE IF EXISTS source, copy; CREATE TABLE source ({columns}); CREATE TABLE copy ({columns})")
    for row in [*zip(*VALUES.values(), strict=True), ["NULL"] * len(VALUES)]:
        db.sql(f"INSERT INTO source VALUES ({', '.join(row)})")
    status, out, err = files.run("export", "source", name)
    # A slow export prints its progress before that line.
    assert (status, out, err.splitlines()[-1]) == (0, "", f"4 rows exported to {name}")
    assert files.load("copy", name) == (4, 0)
    assert texts(db, "copy") == texts(db, "source")
    assert sorted(path.name for path in files.folder.iterdir()) == [name, "state"] and not files.journals()


@pytest.mark.parametrize("name", ["arrays.csv", "arrays.jsonl"])
def test_arrays_of_types_with_a_length_or_a_scale_import_as_they_were_exported(db, files, name):
    columns = "a DECIMAL(5,2)[], b DECIMAL[], c VARCHAR(3)[], d CHAR(3)[]"
    db.sql(f"DROP TABLE IF EXISTS source, copy; CREATE TABLE source ({columns}); CREATE TABLE copy ({columns})")
    db.sql("INSERT INTO source VALUES ('{1.5,NULL,-2}', '{}', '{a,b}', '{c}')")
    assert files.run("export", "source", name)[0] == 0
    assert files.load("copy", name) == (1, 0)
    assert texts(db, "copy") == texts(db, "source")


@pytest.mark.parametrize(
    ("element", "given", "literal"),
    [
        ("INT", "[1, null, 2]", "{1,NULL,2}"),
        ("INT", "[]", "{}"),
        ("BOOLEAN", "[true,false]", "{t,f}"),
        ("DECIMAL(5,2)", '[1.5,"2"]', "{1.5,2}"),
        ("TEXT", r'["a,b","","NULL",null,"\"\\","\u00e9"]', r'{"a,b","","NULL",NULL,"\"\\",é}'),
        ("JSONB", '[{"a":1},[2],"b"]', r'{"{\"a\":1}",[2],"\"b\""}'),
    ],
)
def test_a_json_array_fills_an_array_column(db, files, element, given, literal):
    db.sql(f"DROP TABLE IF EXISTS lists; CREATE TABLE lists (a {element}[])")
    assert files.load("lists", "-", text=f'{{"a":{given}}}\n{json.dumps({"a": literal})}\n') == (2, 0)
    first, second = texts(db, "lists")
    assert first == second


def test_a_json_array_that_would_be_changed_is_rejected(db, files):
    db.sql("DROP TABLE IF EXISTS lists; CREATE TABLE lists (a TEXT[])")
    files.write("a.jsonl", '{"a":[["x"]]}\n{"a":["\\ud800"]}\n{"a":["x"]}\n')
    assert files.load("lists", "a.jsonl") == (1, 2)
    assert rows(db, "SELECT a FROM lists") == [[["x"]]]


def test_rows_get_the_defaults_and_checks_of_insert(db, files):
    db.sql("""CREATE TABLE orders (
        id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item VARCHAR(5) NOT NULL, count INT CHECK (count > 0),
        state TEXT DEFAULT 'new', token UUID DEFAULT gen_random_uuid(), at TIMESTAMPTZ DEFAULT now())""")
    files.write("o.csv", 'Count,Item\n1,a\n0,b\n2,\n3,too long\n=4,"x""y"\n1.5,c\n5,d\n6,e\n')
    assert files.load("orders", "o.csv", "--batch-rows", "2") == (3, 5)
    assert rows(db, "SELECT item, state FROM orders ORDER BY id") == [["a", "new"], ["d", "new"], ["e", "new"]]
    assert rows(db, "SELECT count(DISTINCT token), count(at) FROM orders") == [[3, 3]]
    expected = [(3, "orders_count_check"), (4, "cannot be null"), (5, "too long"), (6, "not a number"), (7, "1.5")]
    for (line, reason, _), (expected_line, words) in zip(files.rejected("o.csv"), expected, strict=True):
        assert line == expected_line and words in reason
    assert files.rejected("o.csv")[3][2] == '\'=4,"x""y"'

    files.write("ids.jsonl", '{"id": 1000, "item": "f", "state": null}\n{"id": 1001, "item": "g"}\n[1]\n')
    assert "--overriding-system-value" in files.error("import", "orders", "ids.jsonl")
    assert files.load("orders", "ids.jsonl", "--overriding-system-value", "--rejects", "/dev/null") == (2, 1)
    assert rows(db, "SELECT id, state FROM orders WHERE id >= 1000 ORDER BY id") == [[1000, None], [1001, "new"]]


@pytest.mark.parametrize("clause", ["", "USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_of_rows_with_one_key_the_first_is_imported(db, files, clause):
    db.sql(f"DROP TABLE IF EXISTS keyed; CREATE TABLE keyed (id INT PRIMARY KEY, line INT) {clause}")
    files.write("k.csv", "id,line\n" + "".join(f"{line % 25},{line}\n" for line in range(2, 42)))
    assert files.load("keyed", "k.csv", "--batch-rows", "30") == (25, 15)
    assert rows(db, "SELECT min(line), max(line) FROM keyed") == [[2, 26]]
    assert [line for line, _, _ in files.rejected("k.csv")] == list(range(27, 42))
    status, out, _ = files.run("export", "keyed", "--columns", "line", "--batch-rows", "3")
    assert status == 0 and sorted(map(int, out.split()[1:])) == list(range(2, 27))


def test_foreign_keys_and_unique_indexes_reject_only_their_rows(db, files):
    db.sql("""CREATE TABLE staff (
        id INT PRIMARY KEY, mail TEXT UNIQUE, boss INT REFERENCES staff DEFERRABLE INITIALLY DEFERRED)""")
    files.write("s.csv", "id,mail,boss\n1,a,\n2,b,1\n3,a,1\n4,d,99\n5,e,2\n6,f,5\n")
    assert files.load("staff", "s.csv", "--batch-rows", "5") == (4, 2)
    assert rows(db, "SELECT id FROM staff ORDER BY id") == [[1], [2], [5], [6]]
    assert [line for line, _, _ in files.rejected("s.csv")] == [4, 5]


def test_a_table_is_created_for_a_spreadsheet_from_a_pipe(db, files):
    sheet = 'Report;;\r\n\r\nOrder No.;"Sum; ""net""";Day\r\n7;1.234,5;01/02/2024\r\n8;-0,25;13/02/2024\r\n'
    assert "--create" in files.error("import", 'My "sheet"', "-", text=sheet)
    assert files.load('My "sheet"', "-", "--create", "--primary-key", "Order No.", text=sheet) == (2, 0)
    found = rows(db, 'SELECT order_no, sum_net::text, day FROM "My ""sheet""" ORDER BY 1')
    assert found == [[7, "1234.50", "2024-02-01"], [8, "-0.25", "2024-02-13"]]


@pytest.mark.parametrize(
    ("content", "words"), [(b"PK\x03\x04\0", "workbook"), (b"", "empty"), (b"day\n01/02/2024\n", "--date-order")]
)
def test_a_file_that_cannot_be_read_changes_nothing(db, files, content, words):
    assert words in files.error("import", "nothing", files.write("f.csv", content), "--create")
    expect_error("NO_SUCH_TABLE", db.sql, "SELECT * FROM nothing")
    assert not files.journals()


def test_a_created_table_keeps_codes_and_takes_given_types(db, files):
    text = "ip\tversion\tload\tzip\n192.168.100.200\t1.1\t1.250\t12345\n10.100.100.101\t1.10\t2.500\t54321\n"
    words = ("import", "hosts", files.write("h.tsv", text), "--create")
    assert '"1.250" on line 2 is ambiguous' in files.error(*words)
    assert "--decimal" in files.error(*words, "--type", "load=decimal(6,3)")
    assert files.run(*words, "--type", "zip")[0] == 2
    status, _, err = files.run(*words, "--decimal", "point", "--type", "ZIP=varchar(5)")
    assert status == 0 and 'column "version" is text because "1.10" on line 3' in err, err
    assert rows(db, "SELECT min(zip) FROM hosts") == [["12345"]]
    assert sorted(files.run("export", "hosts", "--delimiter", "tab")[1].splitlines()) == sorted(text.splitlines())


@pytest.mark.parametrize(
    ("column", "ids", "following"),
    [
        ("SERIAL", [3, 1, 9, 4, 2], 10),
        ("BIGSERIAL", [2**60, 5], 2**60 + 1),
        ("INT GENERATED ALWAYS AS IDENTITY (INCREMENT -10)", [-25, 7], -31),
    ],
)
def test_a_sequence_continues_after_the_imported_ids(db, files, column, ids, following):
    db.sql(f"DROP TABLE IF EXISTS numbered; CREATE TABLE numbered (id {column} PRIMARY KEY, v INT CHECK (v > 0))")
    files.write("n.csv", "id,v\n" + "".join(f"{id},1\n" for id in ids) + "5000,0\n")
    assert files.load("numbered", "n.csv", "--overriding-system-value", "--batch-rows", "2") == (len(ids), 1)
    assert rows(db, "INSERT INTO numbered (v) VALUES (1) RETURNING id") == [[following]]


@pytest.mark.parametrize(
    ("column", "given", "stored"),
    [
        ("SERIAL", [1, None], [1, 2]),
        ("SERIAL", [None, 3, None, "1", None], [2, 3, 4, 1, 5]),
        ("SERIAL", [None, *range(1, 250)], [250, *range(1, 250)]),
        ("INT GENERATED BY DEFAULT AS IDENTITY (INCREMENT -10)", [None, -11, -1, None], [-21, -11, -1, -31]),
    ],
)
def test_generated_ids_avoid_those_of_their_batch(db, files, column, given, stored):
    db.sql(f"DROP TABLE IF EXISTS mixed; CREATE TABLE mixed (id {column}, v INT)")
    objects = [{"v": v} if id is None else {"id": id, "v": v} for v, id in enumerate(given)]
    assert files.load("mixed", "-", text="\n".join(map(json.dumps, objects))) == (len(given), 0)
    assert rows(db, "SELECT id FROM mixed ORDER BY v") == [[id] for id in stored]


def test_generated_ids_avoid_those_of_earlier_batches(db, files):
    db.sql("DROP TABLE IF EXISTS mixed; CREATE TABLE mixed (id SERIAL, v INT)")
    text = '{"id":1}\n{"v":0}\n{"id":3}\n{"id":4}\n{"v":0}\n{"v":0}\n'
    assert files.load("mixed", "-", "--batch-rows", "2", text=text) == (6, 0)
    assert rows(db, "SELECT count(DISTINCT id) FROM mixed") == [[6]]


def test_no_instance_keeps_a_lease_of_imported_ids(cluster, db, files):
    db.sql("CREATE TABLE leased (id SERIAL PRIMARY KEY, v INT)")
    insert = "INSERT INTO leased (v) VALUES (1) RETURNING id"
    for first in (1, 201):
        assert rows(cluster[1], insert) + rows(db, insert) == [[first], [first + 100]]
        assert files.load("leased", "-", text=f"id\n{first + 1}\n") == (1, 0)
    assert rows(cluster[1], insert) == [[401]]


def test_moving_a_sequence_needs_the_privilege_of_setval(db, files):
    db.sql("CREATE TABLE guarded (id SERIAL PRIMARY KEY, v INT)")
    db.sql(f"CREATE USER clerk PASSWORD '{users.PASSWORD}'")
    db.sql("GRANT INSERT ON guarded TO clerk")
    login, insert = f"clerk:{users.PASSWORD}@{db.address}", "INSERT INTO guarded (v) VALUES (1) RETURNING id"
    status, _, err = files.run("import", "guarded", "-", "--batch-rows", "1", text="id\n7\n8\n", login=login)
    assert status == 0 and err.count("may repeat imported values") == 1, err
    assert rows(db, insert) == [[1]]
    db.sql("GRANT UPDATE ON SEQUENCE guarded_id_seq TO clerk")
    assert files.load("guarded", "-", text="id\n2\n500\n", login=login) == (2, 0)
    assert rows(db, insert) == [[501]]


def test_names_are_read_as_in_sql_unless_one_matches_exactly(db, files):
    files.write("n.csv", "id,v\n1,a\n")
    for name in ("Goods", "public.wares", '"Goods"'):
        assert files.load(name, "n.csv", "--create", "--primary-key", "ID") == (1, 0)
        assert rows(db, f"SELECT * FROM {name}") == [[1, "a"]]
    db.sql('ALTER TABLE "Goods" RENAME COLUMN v TO "V"')
    assert files.run("export", "Goods", "--columns", "V, ID")[1] == "V,id\na,1\n"
    assert files.run("export", "public.Goods", "--columns", "V, ID")[1] == "v,id\na,1\n"
    db.sql(f"CREATE USER seller PASSWORD '{users.PASSWORD}'")
    db.sql('GRANT INSERT ON "Goods" TO seller')
    assert files.load("Goods", "-", text="id\n2\n", login=f"seller:{users.PASSWORD}@{db.address}") == (1, 0)


def test_quotes_and_backslashes_are_read_as_the_options_say(db, files):
    db.sql("CREATE TABLE dialects (id INT, v TEXT)")
    _, _, err = files.run("import", "dialects", "-", "--quote", "none", text='id\tv\n1\t"a\\tb"\n')
    assert "--backslash-escapes" in err
    assert files.load("dialects", "-", "--backslash-escapes", text='id\tv\n2\t"a\\tb"\n') == (1, 0)
    assert rows(db, "SELECT v FROM dialects ORDER BY id") == [['"a\\tb"'], ['"a\tb"']]


def test_skipped_lines_and_an_existing_table_are_named(files):
    status, _, err = files.run("import", "sparse", files.write("s.csv", "v\n1\n\n2\n\n"), "--create")
    assert status == 0 and "such as line 3, are skipped" in err
    assert "leave out --create" in files.error("import", "sparse", "s.csv", "--create")


def test_written_files_expose_no_rows_and_replace_no_other_file(db, files):
    db.sql("CREATE TABLE secret (v INT)")
    folder = files.folder
    (folder / files.write("s.csv", "v\nx\n")).chmod(0o400)
    assert files.load("secret", "s.csv") == files.load("secret", "-", text="v\nx\n") == (0, 1)
    (folder / files.write("old.csv", "")).chmod(0o600)
    assert files.run("export", "secret", "old.csv")[0] == 0
    for name in ("s.csv.rejected.csv", "stdin.rejected.csv", "old.csv"):
        assert (folder / name).stat().st_mode & 0o777 == 0o600, name

    os.mkfifo(folder / "pipe")
    assert "not an import journal" in files.error("import", "secret", "s.csv", "--journal", "pipe")
    assert (folder / "pipe").is_fifo()
    (folder / "new.csv.partial").symlink_to(files.write("other", "kept"))
    assert "new.csv.partial" in files.error("export", "secret", "new.csv")
    assert (folder / "other").read_text() == "kept"


def test_an_export_warns_of_an_ending_that_promises_another_format(db, files):
    db.sql("CREATE TABLE plain (v INT)")
    for name, warns in [("p.XLSX", True), ("p.csv.gz", True), ("p.txt", False), ("p", False)]:
        status, _, err = files.run("export", "plain", name)
        assert (status, "plain CSV" in err) == (0, warns), name


def test_a_short_export_to_a_full_disk_fails(db, files):
    db.sql("CREATE TABLE short (v INT)")
    with open("/dev/full", "w") as full:
        process = files.start("export", "short", stdout=full)
    _, err = process.communicate(timeout=WAIT_S)
    assert process.returncode == 1 and "No space left" in err, err


def test_formulas_are_escaped_on_request_and_restored(db, files):
    cells = ["=1+1", "+1", "-x", "@a", "\t=1", "'=1", "'a", "a;=1"]
    db.sql('CREATE TABLE cells (id INT PRIMARY KEY, "=v" TEXT); CREATE TABLE restored (id INT PRIMARY KEY, "=v" TEXT)')
    db.call("crud.insert_many", "cells", [[-at, cell] for at, cell in enumerate(cells, 1)])
    _, out, _ = files.run("export", "cells", "--escape-formulas", "--bom")
    header, *lines = csv.reader(io.StringIO(out))
    assert header == ["\ufeffid", "'=v"] and '"a;=1"' in out
    assert sorted(lines) == [[str(-at), "'" * (at <= 6) + cell] for at, cell in enumerate(cells, 1)]
    assert files.load("restored", "-", "--unescape-formulas", text=out) == (len(cells), 0)
    assert texts(db, "restored") == texts(db, "cells")


def test_formulas_in_the_result_of_a_query_are_escaped_on_request(files):
    query = """SELECT '=1+1' AS "@a", 'x;=1' AS b, -1 AS c, -1.5::decimal(3,1) AS d, NULL AS e"""
    assert files.run("sql", "--csv", "--escape-formulas", "-c", query)[1].splitlines() == [
        '"\'@a",b,c,d,e',
        '"\'=1+1","x;=1",-1,-1.5,',
    ]
    assert files.run("sql", "--escape-formulas", "-c", query)[0] == 2


def test_privileges_are_those_of_insert_and_select(db, files):
    db.sql("CREATE TABLE private (id SERIAL PRIMARY KEY, v INT)")
    db.sql(f"CREATE USER loader PASSWORD '{users.PASSWORD}'")
    login, name = f"loader:{users.PASSWORD}@{db.address}", files.write("p.csv", "v\n1\n")
    assert "20003" in files.error("import", "private", name, login=login)
    db.sql("GRANT INSERT ON private TO loader")
    assert files.load("private", name, login=login) == (1, 0)
    files.write("old.csv", "old")
    assert "20003" in files.error("export", "private", "old.csv", login=login)
    assert (files.folder / "old.csv").read_text() == "old" and not list(files.folder.glob("*.partial"))
    db.sql("GRANT SELECT ON private TO loader")
    assert files.run("export", "private", "--columns", "v", login=login)[:2] == (0, "v\n1\n")
    assert "20101" in files.error("export", "_pico_task_row")


def test_a_repeated_batch_changes_nothing_and_has_the_same_result(cluster):
    first, second = cluster[0], cluster[3]
    first.sql("CREATE TABLE once (id SERIAL PRIMARY KEY, v INT NOT NULL)")
    batch, options = [{"v": v} for v in range(40)] + [{"id": 10**6, "v": 0}] * 2 + [{}], {"idempotency_key": "a"}
    for db in (first, second):
        result = db.call("import_rows", "once", batch, options)
        errors = [(error["row"], error["code"]) for error in result["errors"]]
        assert (result["row_count"], errors) == (41, [(42, 20109), (43, 20108)])
    assert rows(first, "SELECT count(*) FROM once") == [[41]]
    expect_error("IDEMPOTENCY_MISMATCH", first.call, "import_rows", "once", batch[:1], options)
    expect_error("IDEMPOTENCY_MISMATCH", first.call, "import_rows", "once", batch, {"after": "b"})
    for rows_given in ([[1]], [{"w": 1}], [5], "text"):
        expect_error(
            "NO_SUCH_COLUMN" if "w" in str(rows_given) else "ARGUMENT", first.call, "import_rows", "once", rows_given
        )
    for change in ("TRUNCATE once", "DROP TABLE once; CREATE TABLE once (id SERIAL PRIMARY KEY, v INT NOT NULL)"):
        first.sql(change)
        assert first.call("import_rows", "once", batch, options)["row_count"] == 41
        assert rows(first, "SELECT count(*) FROM once") == [[41]]


def test_an_export_reads_one_snapshot_in_pages(cluster, db):
    db.sql("CREATE TABLE paged (k INT, id INT, gone INT, PRIMARY KEY (k, id)) DISTRIBUTED BY (k)")
    db.call("crud.insert_many", "paged", [[min(id, 60), id, 0] for id in range(100)])
    db.sql("ALTER TABLE paged DROP COLUMN gone, ADD COLUMN v INT DEFAULT 7")
    expect_error("ARGUMENT", db.call, "export_rows", "paged")
    options = {"transaction": db.call("sql", "BEGIN ISOLATION LEVEL REPEATABLE READ")["transaction"]}
    options |= {"format": "json", "rows_max": 9}
    expect_error("ARGUMENT", db.call, "export_rows", "paged", {**options, "cursor": "x"})
    pages = [db.call("export_rows", "paged", options)]
    cluster[1].sql("UPDATE paged SET id = id + 1000, v = 8")
    while pages[-1]["cursor"]:
        pages.append(db.call("export_rows", "paged", {**options, "cursor": pages[-1]["cursor"]}))
    db.call("sql", "COMMIT", [], {"transaction": options["transaction"]})
    found = [json.loads(line) for page in pages for line in page["text"].splitlines()]
    assert sorted(found, key=lambda row: row["id"]) == [{"k": min(id, 60), "id": id, "v": 7} for id in range(100)]
    assert max(page["row_count"] for page in pages) == 9


def test_rows_of_all_tiers_are_imported_and_exported(factory, tmp_path):
    cluster = factory.cluster(1, bucket_count=300).start()
    add_tier(cluster, "eu", 1, "bucket_count = 70000")
    db, files = cluster[0], Files(tmp_path, cluster[0])
    db.sql("CREATE TABLE split (id INT PRIMARY KEY); CREATE TABLE far (id INT) DISTRIBUTED BY (id) IN TIER eu")
    db.sql("ALTER TABLE split ADD RULE high WHERE id > 50 IN TIER eu WAIT APPLIED GLOBALLY")
    lines = ["id", *map(str, range(100))]
    for table in ("split", "far"):
        assert files.load(table, "-", text="\n".join(lines)) == (100, 0)
        assert sorted(files.run("export", table)[1].split()) == sorted(lines)


def test_the_examples_of_the_manual_work(db, tmp_path):
    run_examples((ROOT / "docs" / "import.md").read_text(), db, tmp_path)
