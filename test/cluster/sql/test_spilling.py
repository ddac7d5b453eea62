"""Sorts, aggregates and joins that exceed their memory use temporary files, within a limit, and leave none behind."""

import concurrent.futures
import os
import pathlib
import re
import stat
import subprocess

import pytest

from harness import wait_until
from harness.errors import code_or_none, expect_error

SMALL = {"memory_max_mb": 8}
# 400,000 rows, computed on the storages. `id` is the sharding key, `k` is unique, and each `s` occurs twice.
ROWS = """(
    SELECT t.id, g.id AS n, t.id * 200 + g.id AS k, t.price, g.name || t.name AS s, nullif(t.id % 7, 0) AS maybe
    FROM t CROSS JOIN g) r"""
SORT = f"SELECT k, s FROM {ROWS} ORDER BY s DESC, k OFFSET 399990"
# Spills on the storages for hours.
ENDLESS = "SELECT t.id + a.id + b.id + c.id + d.id AS k FROM t, g a, g b, g c, g d ORDER BY k"


def sample(query):
    """Returns a query for the number of rows of another, a checksum of its column `v`, and the greatest value."""
    return f"SELECT count(*), sum(ascii(md5(v::TEXT))), max(v::TEXT) FROM ({query}) q"


# Each query, the operator that must spill, and whether it does so on the storages or on the router.
QUERIES = {
    "sort": (SORT, "SortExec", "storages"),
    "sort-by-one-string": (f"SELECT s FROM {ROWS} ORDER BY s OFFSET 399990", "SortExec", "storages"),
    "sort-with-nulls": (
        f"SELECT maybe, k, price FROM {ROWS} ORDER BY maybe DESC, k OFFSET 399990",
        "SortExec",
        "storages",
    ),
    "sort-on-router": (
        f"SELECT k, s FROM (SELECT k, s FROM {ROWS} LIMIT 400000) l ORDER BY s, k OFFSET 399990",
        "SortExec",
        "router",
    ),
    "sort-of-wide-rows": (
        "SELECT id, length(w) FROM (SELECT t.id, t.name || w AS w FROM t, (VALUES (repeat('x', 3000))) v (w)) x "
        "ORDER BY w, id OFFSET 1990",
        "SortExec",
        "storages",
    ),
    "two-windows": (
        f"""SELECT sum(a * b % 1000) FROM (
            SELECT row_number() OVER (ORDER BY s, k) AS a, row_number() OVER (ORDER BY n, k) AS b FROM {ROWS}) w""",
        "SortExec",
        "router",
    ),
    "groups-on-storages": (
        f"""SELECT count(*), sum(a * n), sum(b), max(c) FROM (
            SELECT n, sum(price) AS a, avg(price) AS b, min(s) AS c FROM {ROWS} GROUP BY id, n) q""",
        "AggregateExec",
        "storages",
    ),
    "groups-on-router": (
        f"""SELECT count(*), sum(a * c), sum(b), max(s) FROM (
            SELECT s, sum(k) AS a, sum(k::FLOAT8) AS b, count(maybe) AS c FROM {ROWS} GROUP BY s) q""",
        "AggregateExec",
        "router",
    ),
    "sorted-groups": (
        f"SELECT s, sum(k) AS a FROM {ROWS} GROUP BY s ORDER BY a, s OFFSET 199990",
        "SortExec",
        "router",
    ),
    "distinct": (f"SELECT count(DISTINCT s) FROM {ROWS}", "AggregateExec", "router"),
    "distinct-aggregates": (
        sample(f"SELECT sum(DISTINCT k) * count(DISTINCT maybe) AS v FROM {ROWS} WHERE n < 100 GROUP BY k % 30011"),
        "AggregateExec",
        "router",
    ),
    "ordered-aggregates": (
        sample(f"SELECT string_agg(s, ',' ORDER BY k DESC) AS v FROM {ROWS} WHERE n < 100 GROUP BY k % 3001"),
        "AggregateExec",
        "router",
    ),
    "lists-on-storages": (
        f"SELECT count(*), sum(cardinality(l)) FROM (SELECT array_agg(s) AS l FROM {ROWS} GROUP BY id) q",
        "AggregateExec",
        "storages",
    ),
    "union-of-a-sort-and-an-aggregate": (
        f"""SELECT max(a) FROM (SELECT row_number() OVER (PARTITION BY id ORDER BY s, k) AS a FROM {ROWS}
            UNION ALL SELECT length(max(s)) FROM {ROWS} GROUP BY id, n) u""",
        "AggregateExec",
        "storages",
    ),
    "groups-by-an-array": (
        f"SELECT count(*), max(c) FROM (SELECT count(*) AS c FROM {ROWS} GROUP BY ARRAY[maybe, k % 30011]) q",
        "AggregateExec",
        "router",
    ),
    "hash-join": (f"SELECT count(*) FROM {ROWS} JOIN (SELECT s FROM {ROWS}) o ON r.s = o.s", "Join in parts", "router"),
    "grouping-sets": (
        f"SELECT count(*), sum(a), max(s) FROM (SELECT s, sum(k) AS a FROM {ROWS} GROUP BY ROLLUP (s)) q",
        "AggregateExec",
        "router",
    ),
}


def start(factory, size, **config):
    cluster = factory.cluster(size, **config).start().wait_balanced()
    # Otherwise no large group would be left for the router.
    cluster[0].sql("ALTER ROLE ALL SET picodata.shuffle = never")
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, name TEXT, price DECIMAL(10, 2))")
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, name TEXT) DISTRIBUTED GLOBALLY")
    cluster[0].sql("INSERT INTO t SELECT i, md5((i % 1000)::TEXT), i * 0.01 FROM generate_series(0, 1999) i")
    cluster[0].sql("INSERT INTO g SELECT i, 'name ' || i FROM generate_series(0, 199) i")
    return cluster


@pytest.fixture(scope="module")
def loaded(shared_factory):
    return start(shared_factory, 2)


def folder(instance):
    return pathlib.Path(instance.config["data_dir"]) / "picodata.spill"


def files(instance):
    return list(folder(instance).glob("*"))


def wait_until_released(cluster):
    def is_released():
        in_use = [i["memory_bytes"] for i in cluster[0].call("queries")["instances"]]
        return not any(in_use) and not any(files(instance) for instance in cluster)

    wait_until(is_released, "all memory and temporary files to be released")


def run(instance, text, options):
    """Runs a query on a new connection, which can wait for it."""
    connection = instance.connect(timeout_s=120)
    try:
        return connection.call("picodata.sql", (text, [], options))[0]["rows"]
    finally:
        connection.close()


def spilling_operators(instance, text, options):
    """Returns the operators for which EXPLAIN ANALYZE shows spilled bytes, each with the place where it ran."""
    found, place = [], "router"
    for (line,) in run(instance, f"EXPLAIN ANALYZE {text}", options):
        place = "storages" if re.match(r"Gather \d+, ", line) else place
        if (spilled := re.search(r"spilled_bytes=([\d.]+)", line)) and float(spilled[1]) > 0:
            found.append((re.split("[:,]", line)[0].strip(), place))
    return found


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(("text", "operator", "place"), QUERIES.values(), ids=QUERIES)
def test_a_query_that_spills_gives_the_same_rows(loaded, text, operator, place):
    assert run(loaded[0], text, SMALL) == run(loaded[0], text, {})
    # Each of the two storages must spill: the router's own, and the one that gets a fragment.
    assert spilling_operators(loaded[0], text, SMALL).count((operator, place)) >= (2 if place == "storages" else 1)
    wait_until_released(loaded)


def test_a_query_that_fits_in_memory_does_not_spill(loaded):
    assert spilling_operators(loaded[0], SORT, {}) == []


@pytest.mark.parametrize(
    "text",
    [
        f"SELECT max(length(v)) FROM (SELECT string_agg(s, ',') AS v FROM {ROWS} GROUP BY id / 5000) q",
        f"SELECT k FROM {ROWS} ORDER BY s, k LIMIT 1 OFFSET 399990",
        "SELECT count(l) FROM (SELECT array_agg(repeat('x', 5000000)) AS l FROM t GROUP BY id) q",
    ],
    ids=["one-large-group", "top-k", "lists-of-a-long-string"],
)
def test_what_cannot_spill_is_limited_by_memory(loaded, text):
    expect_error("LIMIT_EXCEEDED", run, loaded[0], text, SMALL)
    wait_until_released(loaded)


@pytest.mark.parametrize(("table", "ty", "value"), [("texts", "TEXT", "{}"), ("lists", "TEXT[]", "ARRAY[{}]")])
def test_a_sort_with_a_limit_needs_memory_only_for_its_best_rows(loaded, table, ty, value):
    loaded[0].sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, w {ty})")
    wide = value.format("repeat(md5(i::TEXT), 30)")
    loaded[0].sql(f"INSERT INTO {table} SELECT i, {wide} FROM generate_series(1, 20000) i")
    text = f"SELECT id, w FROM {table} ORDER BY id * 7919 % 20011 LIMIT 100"
    assert run(loaded[0], text, SMALL) == run(loaded[0], text, {})


def test_a_sort_with_a_limit_does_not_copy_a_string_for_each_row_that_shares_it(loaded):
    wide = "(SELECT id, repeat(name, 100) AS w FROM t WHERE id < 100 LIMIT 100) l"
    best = f"SELECT i, w FROM generate_series(1, 60000) i JOIN {wide} ON i % 100 = id ORDER BY -i LIMIT 10000"
    assert run(loaded[0], f"SELECT min(i), sum(length(w)) FROM ({best}) b", SMALL) == [[50001, 32_000_000]]


def test_files_are_deleted_when_a_query_fails_or_stops_early(loaded):
    ranked = f"SELECT row_number() OVER (ORDER BY s, k) AS a FROM {ROWS}"
    expect_error("DIVISION_BY_ZERO", run, loaded[0], f"SELECT sum(1 / (a - 50000)) FROM ({ranked}) w", SMALL)
    wait_until_released(loaded)
    assert run(loaded[0], f"SELECT a FROM ({ranked}) w WHERE a > 0 LIMIT 1", SMALL) == [[1]]
    wait_until_released(loaded)


def test_files_are_deleted_when_a_query_times_out(loaded):
    expect_error("TIMEOUT", run, loaded[0], ENDLESS, {**SMALL, "timeout": 1})
    wait_until_released(loaded)


def test_files_are_private_and_are_deleted_when_a_query_is_cancelled(loaded):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        query = pool.submit(run, loaded[0], ENDLESS, SMALL)
        for instance in loaded:
            file = wait_until(lambda instance=instance: files(instance), "a temporary file")[0]
            assert [stat.S_IMODE(path.stat().st_mode) for path in (folder(instance), file)] == [0o700, 0o600]
        [running] = loaded[1].call("queries")["queries"]
        assert loaded[1].call("cancel", running["id"]) is True
        expect_error("CANCELLED", query.result)
    wait_until_released(loaded)


def test_files_of_a_killed_process_are_not_backed_up_and_are_deleted_at_its_start(factory, tmp_path):
    instance = start(factory, 1)[0]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(code_or_none, run, instance, ENDLESS, SMALL)
        wait_until(lambda: files(instance), "a temporary file")
        instance.call("backup", str(tmp_path / "backup"))
        instance.kill()
    assert not list((tmp_path / "backup").rglob("*spill*"))
    assert files(instance)
    instance.start()
    wait_until(instance.is_listening, "the instance to start")
    assert not files(instance)


def test_the_total_size_of_files_is_limited(factory):
    cluster = start(factory, 1, sql_spill_max="40M")
    message = expect_error("LIMIT_EXCEEDED", run, cluster[0], ENDLESS, SMALL)
    assert f"limit of {40 << 20} bytes" in message and "sql_spill_max" in message
    wait_until_released(cluster)
    # Each query takes more than half of the limit, so the previous one must have returned its part.
    for _ in range(2):
        assert len(run(cluster[0], SORT, SMALL)) == 10
        wait_until_released(cluster)


def test_a_limit_of_zero_disables_spilling(factory):
    instance = start(factory, 1, sql_spill_max=0)[0]
    assert "memory limit" in expect_error("LIMIT_EXCEEDED", run, instance, SORT, SMALL)
    assert not folder(instance).exists()


@pytest.fixture
def small_disk(tmp_path):
    """A file system with a little more space than queries must leave free."""
    if os.geteuid() != 0:
        pytest.skip("only root can make a small file system")
    path = tmp_path / "disk"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=270m", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


def test_a_query_fails_before_it_fills_the_disk(factory, small_disk):
    cluster = start(factory, 1, data_dir=str(small_disk / "data"))
    message = expect_error("LIMIT_EXCEEDED", run, cluster[0], ENDLESS, SMALL)
    assert "not enough disk space" in message and "data_dir" in message
    wait_until_released(cluster)
    assert cluster[0].sql("INSERT INTO t VALUES (-1, 'a', 0)") == 1
