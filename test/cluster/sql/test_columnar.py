"""Tables that are scanned repeatedly get a columnar copy, which changes only the speed of queries."""

import random
import re

import pytest
import tarantool

from harness import wait_until
from harness.placement import is_balanced

pytestmark = [pytest.mark.usefixtures("on_datafusion"), pytest.mark.long_timers]

ROWS = 12_000
TOTALS = "SELECT count(*), sum(v), max(s), count(DISTINCT v) FROM t"


def columnar_bytes(cluster):
    return [instance["columnar_bytes"] for instance in cluster[0].call("queries")["instances"]]


def triggers(cluster, table="t"):
    return [instance.trigger_count(table) for instance in cluster]


def fill(cluster, rows=ROWS):
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT, s TEXT)")
    for first in range(0, rows, 3000):
        cluster[0].call("crud.insert_many", "t", [[id, id % 100, f"s{id}"] for id in range(first, first + 3000)])


def read_from_copies(cluster, query=TOTALS):
    """Returns the number of rows read from columnar copies, according to EXPLAIN ANALYZE."""
    lines = [row[0] for row in cluster[0].sql(f"EXPLAIN ANALYZE {query}")]
    counts = [re.search(r"columnar_rows=([\d.]+)( K)?", line) for line in lines if "Scan t" in line]
    assert counts, lines
    return sum(round(float(count[1]) * (1000 if count[2] else 1)) for count in counts if count)


def wait_until_copied(cluster, query=TOTALS, rows=ROWS):
    """Rows are cached only once earlier writes are known to be in the WAL. EXPLAIN rounds the count to tens."""
    wait_until(lambda: abs(read_from_copies(cluster, query) - rows) <= 10, "all rows to come from copies")


@pytest.fixture
def cluster(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    fill(cluster)
    return cluster


def test_a_table_scanned_twice_gets_a_columnar_copy(cluster):
    expected = [[ROWS, sum(id % 100 for id in range(ROWS)), "s9999", 100]]
    assert cluster[0].sql(TOTALS) == expected
    assert columnar_bytes(cluster) == [0, 0]
    wait_until(lambda: triggers(cluster) == [0, 0], "the trigger of the query's snapshot to go")
    assert cluster[0].sql(TOTALS) == expected
    assert triggers(cluster) == [1, 1]
    wait_until_copied(cluster)
    assert cluster[0].sql(TOTALS) == expected
    # Other columns are added on demand, and a write invalidates only the chunk that contains its row.
    before = columnar_bytes(cluster)
    for _ in range(2):
        assert cluster[0].sql("SELECT count(*) FROM t WHERE id % 2 = 0") == [[ROWS // 2]]
    assert all(after > bytes_ for after, bytes_ in zip(columnar_bytes(cluster), before, strict=True))
    cluster[0].call("crud.update", "t", 7, [["=", "v", 1_000_000]])
    assert ROWS // 4 < read_from_copies(cluster) < ROWS
    assert cluster[0].sql("SELECT max(v) FROM t") == [[1_000_000]]
    assert read_from_copies(cluster) == ROWS


def test_a_join_looks_up_fewer_keys_once_a_scan_would_read_a_copy(cluster):
    db = cluster[0]
    db.sql("CREATE TABLE picks (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO picks SELECT * FROM generate_series(1, 200)")
    join = "SELECT sum(t.v) FROM picks JOIN t ON t.id = picks.id"

    def lookups():
        lines = [row[0] for row in db.sql(f"EXPLAIN ANALYZE {join}")]
        return sum(int(count) for line in lines for count in re.findall(r", lookups=(\d+) by", line))

    wait_until_copied(cluster, "SELECT max(id), sum(v) FROM t")
    assert lookups() == 0
    db.call("set_setting", "sql_columnar_max_mb", 0)
    wait_until(lambda: lookups() == 200, "each key to be looked up")
    assert db.sql(join) == [[2 * sum(range(100))]]


def test_sql_columnar_max_mb_limits_the_copies(cluster):
    wait_until_copied(cluster)
    assert all(columnar_bytes(cluster))
    with pytest.raises(tarantool.error.DatabaseError):
        cluster[0].call("set_setting", "sql_columnar_max_mb", -1)
    cluster[0].call("set_setting", "sql_columnar_max_mb", 0)
    wait_until(lambda: columnar_bytes(cluster) == [0, 0] and triggers(cluster) == [0, 0], "the copies to go")
    for _ in range(3):
        cluster[0].sql(TOTALS)
    assert columnar_bytes(cluster) == [0, 0]
    cluster[0].call("set_setting", "sql_columnar_max_mb", None)
    wait_until_copied(cluster)
    assert all(columnar_bytes(cluster))
    cluster[0].sql("DROP TABLE t")
    wait_until(lambda: columnar_bytes(cluster) == [0, 0], "the copies to go with their table")


def test_a_table_that_is_only_written_to_loses_its_copy(cluster):
    for _ in range(3):
        cluster[0].sql(TOTALS)
    assert triggers(cluster) == [1, 1]
    for _ in range(4):
        rows = [[id, 1, "s"] for id in range(ROWS)]
        cluster[0].call("crud.replace_many", "t", rows)
    wait_until(lambda: triggers(cluster) == [0, 0], "writers to pay nothing for queries that nobody asks")
    assert cluster[0].sql(TOTALS) == [[ROWS, ROWS, "s", 1]]


class Model:
    """The expected rows, with methods that apply the same change to them and to the cluster."""

    def __init__(self, cluster, seed):
        self.cluster, self.rng = cluster, random.Random(seed)
        self.rows = {id: [id, id % 100, f"s{id}"] for id in range(ROWS)}

    def ids(self, count):
        return self.rng.sample(sorted(self.rows), min(count, len(self.rows)))

    def crud(self):
        for id in self.ids(20):
            self.cluster[0].call("crud.replace", "t", [id, -id, "replaced"])
            self.rows[id] = [id, -id, "replaced"]
        for id in self.ids(20):
            self.cluster[0].call("crud.delete", "t", id)
            del self.rows[id]

    def appended(self):
        first = max(self.rows, default=0) + 1
        rows = [[id, 7, "new"] for id in range(first, first + 2000)]
        self.cluster[0].call("crud.insert_many", "t", rows)
        self.rows.update({row[0]: row for row in rows})

    def statement(self):
        low = self.rng.randrange(ROWS)
        self.cluster[0].sql("UPDATE t SET v = v + 1, s = 'updated' WHERE id BETWEEN ? AND ? + 50", low, low)
        for id in range(low, low + 51):
            if id in self.rows:
                self.rows[id] = [id, self.rows[id][1] + 1, "updated"]
        self.cluster[0].sql("DELETE FROM t WHERE id BETWEEN ? AND ? + 700", low + 100, low + 100)
        self.rows = {id: row for id, row in self.rows.items() if not low + 100 <= id <= low + 800}

    def refused(self):
        """A failing INSERT, which writes some rows before the one that fails."""
        there = self.ids(1)[0]
        first = max(self.rows) + 1
        values = ", ".join(f"({id}, 1, 'never')" for id in [*range(first, first + 40), there])
        with pytest.raises(tarantool.error.DatabaseError):
            self.cluster[0].sql(f"INSERT INTO t VALUES {values}")
        # Replicasets on which the statement did not fail keep their rows.
        for id, v, s in self.cluster[0].sql("SELECT id, v, s FROM t WHERE id >= ?", first):
            self.rows[id] = [id, v, s]

    def raw(self):
        """Writes directly to the space in Tarantool transactions, and rolls some of them back."""
        code = """
            local ending, count = ...
            local keys = {}
            for _, tuple in box.space.t:pairs({}, {iterator = 'GE'}) do
                if #keys == count then break end
                table.insert(keys, {tuple[1], tuple[2]})
            end
            box.begin()
            for at, key in ipairs(keys) do
                if at % 3 == 0 then box.space.t:delete(key) else box.space.t:update(key, {{'=', 3, 5}}) end
            end
            box[ending]()
            local ids = {}
            for at, key in ipairs(keys) do table.insert(ids, {key[2], at % 3 == 0}) end
            return ids
        """
        for instance in self.cluster:
            instance.eval(code, "rollback", 30)
            for id, is_deleted in instance.eval(code, "commit", 30)[0]:
                if is_deleted:
                    del self.rows[id]
                else:
                    self.rows[id][1] = 5

    def truncated(self):
        if self.rng.random() < 0.5:
            self.cluster[0].sql("TRUNCATE TABLE t")
        else:
            for instance in self.cluster:
                instance.eval("box.space.t:truncate()")
        self.rows = {}
        for _ in range(6):
            self.appended()

    def check(self):
        for gateway in self.cluster:
            found = gateway.sql("SELECT id, v, s FROM t")
            assert len(found) == len(self.rows)
            assert sorted(found) == [self.rows[id] for id in sorted(self.rows)]


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("seed", [1, 2])
def test_results_stay_correct_after_every_kind_of_write(cluster, seed):
    model = Model(cluster, seed)
    model.check()
    for _ in range(25):
        kinds = [model.crud, model.appended, model.statement, model.refused, model.raw, model.truncated]
        model.rng.choices(kinds, [4, 3, 4, 2, 4, 2])[0]()
        model.check()
    model.check()
    wait_until_copied(cluster, "SELECT id, v, s FROM t", len(model.rows))
    # Existing rows get the new column too.
    cluster[0].sql("ALTER TABLE t ADD COLUMN added INT DEFAULT 3")
    for _ in range(3):
        assert cluster[0].sql("SELECT sum(added) FROM t") == [[3 * len(model.rows)]]


# Empties the table and puts its first and last rows back, so that nothing is written to most chunks of the copy.
EMPTY_BY_HAND = """
    local rows = box.space.t:select()
    box.space.t:truncate()
    for at, row in ipairs(rows) do
        if at <= 4500 or at > #rows - 500 then box.space.t:insert(row) end
    end
"""


def test_a_space_truncated_directly_invalidates_the_copy(factory):
    cluster = factory.cluster(1).start()
    # Enough rows that reinserting 5000 does not count as too many writes to keep the copy.
    fill(cluster, 4 * ROWS)
    wait_until_copied(cluster, TOTALS, 4 * ROWS)
    cluster[0].eval(EMPTY_BY_HAND)
    for _ in range(3):
        assert cluster[0].sql("SELECT count(*), count(v) FROM t") == [[5000, 5000]]


@pytest.mark.no_errors
def test_a_copy_stays_correct_while_buckets_move(factory):
    rows = 2 * ROWS
    cluster = factory.cluster(2).start().wait_balanced()
    fill(cluster, rows)
    expected = [[rows, sum(id % 100 for id in range(rows)), "s9999", 100]]
    for _ in range(3):
        assert cluster[0].sql(TOTALS) == expected
    cluster.add().start()

    def is_ready():
        assert cluster[0].sql(TOTALS) == expected
        return cluster.is_ready()

    wait_until(is_ready, "the joining instance")
    wait_until(lambda: is_balanced(cluster[0]), "equal shares")

    for _ in range(40):
        assert cluster[0].sql(TOTALS) == expected
    wait_until_copied(cluster, TOTALS, rows)


def test_a_global_table_gets_a_columnar_copy_on_each_instance_that_reads_it(factory):
    cluster = factory.cluster(2, replication_factor=2).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    for first in range(0, ROWS, 3000):
        cluster[0].call("crud.insert_many", "t", [[id, 1] for id in range(first, first + 3000)])
    query = "SELECT sum(v) FROM t"
    for gateway in cluster:
        wait_until(lambda gateway=gateway: gateway.sql(query) == [[ROWS]], "the rows to arrive")
        wait_until(lambda gateway=gateway: read_from_copies([gateway], query) == ROWS, "the copy of one instance")
    # The change arrives through Raft, also on the replica, which accepts no other writes.
    cluster[0].call("crud.update", "t", 5, [["=", "v", 100]])
    for gateway in cluster:
        wait_until(lambda gateway=gateway: gateway.sql(query) == [[ROWS + 99]], "the change to arrive")
        assert [gateway.sql(query) for _ in range(3)] == [[[ROWS + 99]]] * 3
