"""Generates TPC-H data with tpchgen-cli, and loads and queries it on picodata, PostgreSQL and DuckDB.

The table definitions and the 22 queries are in test/tpch, shared by all three.
"""

import concurrent.futures
import csv
import decimal
import functools
import itertools
import multiprocessing
import pathlib
import re
import subprocess
import sys

import msgpack

from harness import ROOT, connect, postgres

FOLDER = ROOT / "test" / "tpch"
DECIMAL_EXTENSION = 1
ROWS_A_CALL = 4000
INDEX_TIMEOUT_S = 600
# Indexes for picodata and PostgreSQL. Without them PostgreSQL scans whole tables for each outer row of a subquery.
FOREIGN_KEYS = ["lineitem (l_partkey, l_suppkey)", "orders (o_custkey)", "partsupp (ps_suppkey)"]
# For each sharded table, a column with many values that no join uses.
UNRELATED_KEYS = {
    "supplier": "s_phone",
    "part": "p_name",
    "partsupp": "ps_supplycost",
    "customer": "c_address",
    "orders": "o_comment",
    "lineitem": "l_extendedprice",
}
# The number of processes that load in parallel.
PARTS = 2


def statements():
    """Returns the CREATE TABLE statements by table name."""
    text = re.sub(r"^--.*\n", "", (FOLDER / "schema.sql").read_text(), flags=re.MULTILINE)
    definitions = [statement.strip() for statement in text.split(";") if statement.strip()]
    return {re.match(r"CREATE TABLE (\w+)", statement)[1]: statement for statement in definitions}


def queries(scale):
    """Returns the 22 queries by number."""
    texts = {int(path.stem[1:]): path.read_text() for path in sorted(FOLDER.glob("q*.sql"))}
    texts = {number: re.sub(r"^--.*\n", "", text).strip() for number, text in texts.items()}
    # This threshold is a fraction of a total that grows with the scale. Above 0.001 hardly any part reaches it.
    fraction = 0.0001 / max(scale, 0.1)
    return {number: text.replace(":fraction", f"{fraction:.10f}") for number, text in texts.items()}


def generate(folder, scale):
    """Writes each table to a CSV file with a header in the folder."""
    program = pathlib.Path(sys.executable).with_name("tpchgen-cli")
    words = ["csv", "-s", str(scale), "--output-dir", str(folder)]
    subprocess.run([program, *words], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def _file(folder, table):
    return pathlib.Path(folder) / f"{table}.csv"


@functools.lru_cache(maxsize=1 << 16)
def _decimal(text):
    """Encodes a decimal with two digits after the point in Tarantool's format."""
    whole, _, part = text.lstrip("-").partition(".")
    digits = (whole + part.ljust(2, "0")).lstrip("0") or "0"
    digits = digits if len(digits) % 2 else "0" + digits
    return msgpack.ExtType(DECIMAL_EXTENSION, bytes([2]) + bytes.fromhex(digits + ("d" if text[0] == "-" else "c")))


def _converters(statement):
    """Returns, for each column, the function that converts a CSV cell to its stored form, or None."""
    converters = []
    for kind, length in re.findall(r"\b\w+ (INTEGER|BIGINT|DECIMAL|DATE|CHAR|VARCHAR)\b(?:\((\d+))?", statement):
        if kind in ("INTEGER", "BIGINT"):
            converters.append(int)
        elif kind == "DECIMAL":
            converters.append(_decimal)
        elif kind == "CHAR":
            converters.append(None if length == "1" else _padded(int(length)))
        else:
            converters.append(None)
    return converters


def _padded(length):
    return lambda text: text.ljust(length)


def _load_part(address, statement, table, path, part):
    """Loads every `PARTS`th batch of a file, starting with batch `part`. Returns the number of rows."""
    connection = connect(*address, timeout_s=120)
    converters = _converters(statement)
    count = 0
    with open(path, newline="") as file:
        next(file)
        for number in itertools.count():
            lines = list(itertools.islice(file, ROWS_A_CALL))
            if not lines:
                break
            if number % PARTS == part:
                rows = [_row(converters, cells) for cells in csv.reader(lines)]
                connection.call("picodata.crud.insert_many", (table, rows, {"noreturn": True}))
                count += len(rows)
    connection.close()
    return count


def _row(converters, cells):
    return [cell if convert is None else convert(cell) for convert, cell in zip(converters, cells, strict=True)]


def _resharded(table, statement):
    """Returns a table that is sharded by its unrelated key, and an index that takes the place of its primary key."""
    named = re.search(r",\s*PRIMARY KEY \((.*?)\)", statement)
    key = named[1] if named else re.search(r"(\w+) \w+ PRIMARY KEY", statement)[1]
    columns = statement[: named.start()] if named else statement.replace(" PRIMARY KEY", "").removesuffix(")")
    unrelated = UNRELATED_KEYS[table]
    definition = f"{columns}, PRIMARY KEY ({key}, {unrelated})) DISTRIBUTED BY ({unrelated})"
    return [definition, f"CREATE INDEX {table}_by_id ON {table} ({key})"]


def load(cluster, folder, is_resharded=False):
    """Creates the tables and loads them from the files in a folder. Returns the row count of each."""
    definitions, counts = statements(), dict.fromkeys(statements(), 0)
    for table, statement in definitions.items():
        for text in _resharded(table, statement) if is_resharded and table in UNRELATED_KEYS else [statement]:
            cluster[0].sql(text)
    addresses = [(instance.host, instance.port) for instance in cluster]
    context = multiprocessing.get_context("fork")
    with concurrent.futures.ProcessPoolExecutor(PARTS, context) as pool:
        work = {
            pool.submit(
                _load_part, addresses[part % len(addresses)], definitions[table], table, _file(folder, table), part
            ): table
            for table in definitions
            for part in range(PARTS)
        }
        for done in concurrent.futures.as_completed(work):
            counts[work[done]] += done.result()
    for index in FOREIGN_KEYS:
        cluster[0].call("sql", f"CREATE INDEX {index.split()[0]}_by_key ON {index}", [], {"timeout": INDEX_TIMEOUT_S})
    return counts


def load_postgresql(connection, folder):
    """Creates and loads the tables in PostgreSQL, then gathers planner statistics."""
    for table, statement in statements().items():
        postgres.run(connection, statement)
        with (
            open(_file(folder, table)) as file,
            connection.cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv, HEADER)") as copy,
        ):
            while text := file.read(1 << 20):
                copy.write(text)
    for index in FOREIGN_KEYS:
        connection.execute(f"CREATE INDEX ON {index}")
    connection.execute("VACUUM ANALYZE")


def load_duckdb(connection, folder):
    """Creates and loads the tables in DuckDB."""
    for table, statement in statements().items():
        connection.execute(re.sub(r"\s+DISTRIBUTED\s+(GLOBALLY|BY\s*\([^)]*\))", "", statement))
        connection.execute(f"COPY {table} FROM '{_file(folder, table)}' (FORMAT csv, HEADER)")


def _cell_difference(ours, theirs):
    numbers = (int, float, decimal.Decimal)
    if not (isinstance(ours, numbers) and isinstance(theirs, numbers)):
        return ours != theirs
    ours, theirs = decimal.Decimal(str(ours)), decimal.Decimal(str(theirs))
    # The scale of a quotient differs between systems; sums must match exactly.
    places = max(ours.as_tuple().exponent, theirs.as_tuple().exponent)
    return abs(ours - theirs) > (decimal.Decimal((0, (1,), places)) if places < -4 else 0)


def difference(ours, theirs):
    """Returns a description of the difference between two results, or None."""
    if len(ours) != len(theirs):
        return f"{len(ours)} rows, not {len(theirs)}"
    for number, (left, right) in enumerate(zip(ours, theirs, strict=True)):
        if len(left) != len(right) or any(map(_cell_difference, left, right)):
            return f"row {number}: {list(left)}, not {list(right)}"
    return None
