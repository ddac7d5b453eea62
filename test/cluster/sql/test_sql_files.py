"""Runs test/sql/*.slt on PostgreSQL, and on clusters of two replicasets with the executors `auto` and `datafusion`.

The statements of a file rotate over the instances of the cluster.
"""

import re

import pytest
import tarantool

from harness import ROOT, postgres, slt

# Error names by code, from the documentation.
CODES = {
    int(number): name
    for number, name in re.findall(r"^\| (\d+) \| `(\w+)`", (ROOT / "docs" / "errors.md").read_text(), re.MULTILINE)
}
FILES = sorted((ROOT / "test" / "sql").rglob("*.slt"))


def run(record, instance, executor):
    """Runs a record on an instance. Returns a description of the mismatch, or None."""
    try:
        result = instance.call("sql", record.sql, [], {"executor": executor})
    except tarantool.error.DatabaseError as error:
        if record.kind != "error":
            return f"refused with {error.args[0]}: {error.args[1]}"
        pattern = record.expected[0]
        output = f"{CODES.get(error.args[0])}: {error.args[1]}"
        return None if re.search(pattern, output) else f"the error says {output!r}, not {pattern!r}"
    if record.kind == "error":
        return "no error was raised"
    if record.kind == "count":
        found = result.get("row_count")
        return None if found == int(record.expected[0]) else f"{found} rows changed, not {record.expected[0]}"
    return slt.compare(record, result["rows"]) if record.kind == "query" else None


@pytest.fixture(scope="module", params=["auto", "datafusion"])
def executor(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(shared_factory, executor):
    """Each executor gets a new cluster, because the files leave functions and sequences behind. Replicas take no part
    in executing a statement, so one run with them is enough."""
    copies = 2 if executor == "auto" else 1
    cluster = shared_factory.cluster(2 * copies, replication_factor=copies).start().wait_balanced()
    yield cluster
    cluster.kill()


@pytest.mark.parametrize("path", FILES, ids=lambda p: p.stem)
def test_file(cluster, executor, path):
    records = slt.parse(path)
    assert records, "the file holds no record"
    has_global_tables = any("global" in record.sql.lower() for record in records)
    wrong = []
    try:
        for number, record in enumerate(records):
            instance = cluster[number % len(cluster)]
            reason = run(record, instance, executor)
            if has_global_tables and not record.sql.lstrip().upper().startswith("SELECT"):
                cluster.wait_global_writes(instance)
            if reason:
                wrong.append(f"{record} on {instance.name}\n{record.sql}\n{reason}")
    finally:
        for table in slt.created_tables(records):
            cluster[0].sql(f"DROP TABLE IF EXISTS {table} CASCADE")
    assert not wrong, f"{len(wrong)} of {len(records)} records:\n\n" + "\n\n".join(wrong[:20])


def run_on_postgresql(record, connection):
    """Runs a record on PostgreSQL. Returns a description of the mismatch, or None. Error messages are not
    compared."""
    try:
        result = postgres.run(connection, record.sql)
    except postgres.psycopg.Error as error:
        return None if record.kind == "error" else f"refused: {error}"
    if record.kind == "error":
        return "no error was raised"
    if record.kind == "count":
        return None if result == int(record.expected[0]) else f"{result} rows changed, not {record.expected[0]}"
    return slt.compare(record, result) if record.kind == "query" else None


@pytest.mark.parametrize("path", [p for p in FILES if slt.parse(p, "postgresql")], ids=lambda p: p.stem)
def test_sql_logic_file_passes_on_postgresql(server, path):
    records = slt.parse(path, "postgresql")
    connection = server.connect("slt_" + re.sub(r"\W", "_", path.stem))
    wrong = []
    for record in records:
        reason = run_on_postgresql(record, connection)
        if reason:
            wrong.append(f"{record}\n{record.sql}\n{reason}")
    connection.close()
    assert not wrong, f"{len(wrong)} of {len(records)} records:\n\n" + "\n\n".join(wrong[:20])
