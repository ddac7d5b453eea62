"""A query sees one read view of each replicaset while writers run."""

import threading

import pytest

from harness import wait_until

pytestmark = pytest.mark.long_timers

# Only DataFusion uses read views.
OPTIONS = {"executor": "datafusion"}
ACCOUNTS = 20_000
BALANCE = 100

# Transfers money between local accounts, one transaction per transfer, until stopped. It pairs the first rows of the
# index with the last, and deletes and reinserts rows, so that a scan in several slices without a read view would miss
# some rows and see others twice.
TRANSFERS = """
    local fiber = require('fiber')
    local first, second = box.space[...], box.space[select(2, ...)]
    local rows = {}
    for _, space in ipairs({first, second}) do
        for _, tuple in space:pairs() do
            table.insert(rows, {space = space, key = {tuple[1], tuple[2]}})
        end
    end
    rawset(_G, 'transfers', {running = true, count = 0})
    fiber.create(function()
        local n = #rows
        local at = 0
        while transfers.running do
            at = at % n + 1
            local from, to = rows[at], rows[n - at + 1]
            box.begin()
            local amount = at % 7
            if from.key[2] ~= to.key[2] then
                local old = from.space:delete(from.key)
                from.space:insert(old:update({{'-', 3, amount}}))
                to.space:update(to.key, {{'+', 3, amount}})
            end
            box.commit()
            transfers.count = transfers.count + 1
        end
        transfers.done = true
    end)
"""


@pytest.fixture
def bank(factory):
    """Two replicasets of one instance each, with money in two tables and writers on both."""
    cluster = factory.cluster(2).start().wait_balanced()
    for name in ("savings", "current"):
        cluster[0].sql(f"CREATE TABLE {name} (id BIGINT PRIMARY KEY, balance BIGINT)")
        for first in range(0, ACCOUNTS, 5000):
            rows = [[first + i, BALANCE] for i in range(5000)]
            cluster[0].call("crud.insert_many", name, rows)
    for instance in cluster:
        instance.eval(TRANSFERS, "savings", "current")
    yield cluster
    for instance in cluster:
        instance.eval("transfers.running = false")


def transfers(cluster):
    return [instance.eval("return transfers.count")[0] for instance in cluster]


QUERIES = [
    "SELECT sum(balance), count(*) FROM (SELECT * FROM savings UNION ALL SELECT * FROM current) AS both_tables",
    "SELECT (SELECT sum(balance) FROM savings) + (SELECT sum(balance) FROM current),"
    " (SELECT count(*) FROM savings) + (SELECT count(*) FROM current)",
    "SELECT a.total + b.total, a.n + b.n FROM (SELECT sum(balance) AS total, count(*) AS n FROM savings) AS a"
    " CROSS JOIN (SELECT sum(balance) AS total, count(*) AS n FROM current) AS b",
    "SELECT sum(s.balance + c.balance), 2 * count(*) FROM savings AS s JOIN current AS c ON s.id = c.id",
    "SELECT sum(s.balance + c.balance), 2 * count(*) FROM savings AS s JOIN current AS c ON s.id = c.id + 0",
]


@pytest.mark.parametrize("query", QUERIES)
def test_a_query_sees_a_constant_total_during_transfers(bank, query):
    expected = [[2 * ACCOUNTS * BALANCE, 2 * ACCOUNTS]]
    before = transfers(bank)
    results = []

    def run_queries(instance):
        connection = instance.connect()
        for _ in range(5):
            results.append(connection.call("picodata.sql", (query, [], OPTIONS))[0]["rows"])

    threads = [threading.Thread(target=run_queries, args=(instance,)) for instance in bank]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == [expected] * 10
    assert all(after > count for after, count in zip(transfers(bank), before, strict=True)), "nobody wrote meanwhile"


@pytest.mark.usefixtures("on_datafusion")
def test_read_view_triggers_are_removed_when_no_query_runs(bank):
    for query in QUERIES:
        bank[0].sql(query)
    for instance in bank:
        wait_until(
            lambda instance=instance: instance.trigger_count("savings") + instance.trigger_count("current") == 0,
            "no trigger on a table that no query reads",
        )


# Deletes and reinserts local rows in small batches, so that the row count varies.
DELETE_AND_REINSERT = """
    local fiber = require('fiber')
    local space = box.space[...]
    local rows = space:select({}, {limit = 2000})
    rawset(_G, 'transfers', {running = true, count = 0})
    fiber.create(function()
        while transfers.running do
            for _, change in ipairs({'delete', 'insert'}) do
                for first = 1, #rows, 7 do
                    box.begin()
                    for at = first, math.min(first + 6, #rows) do
                        local row = rows[at]
                        space[change](space, change == 'delete' and {row[1], row[2]} or row)
                    end
                    box.commit()
                    transfers.count = transfers.count + 1
                end
            end
        end
    end)
"""


def test_count_and_scan_in_one_query_see_the_same_rows(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    cluster[0].sql("CREATE TABLE savings (id BIGINT PRIMARY KEY, balance BIGINT)")
    for first in range(0, ACCOUNTS, 5000):
        cluster[0].call("crud.insert_many", "savings", [[first + i, 1] for i in range(5000)])
    assert cluster[0].sql("SELECT count(*) FROM savings") == [[ACCOUNTS]]
    assert cluster[0].sql("SELECT count(*) FROM (SELECT 1 FROM savings LIMIT 11000) AS t") == [[11_000]]
    for instance in cluster:
        instance.eval(DELETE_AND_REINSERT, "savings")
    connection = cluster[0].connect()
    seen = set()
    before = transfers(cluster)
    while len(seen) < 10:
        for query in (
            "SELECT count(*), (SELECT sum(balance) FROM savings) FROM savings",
            "SELECT (SELECT sum(balance) FROM savings), count(*) FROM savings",
        ):
            [[one, other]] = connection.call("picodata.sql", (query, [], OPTIONS))[0]["rows"]
            assert one == other
            seen.add(one)
    assert all(after > count for after, count in zip(transfers(cluster), before, strict=True)), "nobody wrote"
    for instance in cluster:
        instance.eval("transfers.running = false")
    # Every deleted row is eventually reinserted.
    wait_until(lambda: cluster[0].sql("SELECT count(*) FROM savings") == [[ACCOUNTS]], "all rows to be back")


# Transfers money between the two halves of a table, one transaction per transfer.
HALVES = """
    local fiber, space = require('fiber'), box.space.purse
    local halves = {{}, {}}
    for _, tuple in space:pairs() do
        table.insert(halves[tuple[2]], {tuple[1], tuple[2], tuple[3]})
    end
    rawset(_G, 'transfers', {running = true, count = 0})
    fiber.create(function()
        while transfers.running do
            for at, from in ipairs(halves[1]) do
                local amount = transfers.count % 7 - 3
                box.begin()
                space:update(from, {{'-', 4, amount}})
                space:update(halves[2][at], {{'+', 4, amount}})
                box.commit()
                transfers.count = transfers.count + 1
            end
        end
    end)
"""


@pytest.mark.usefixtures("on_datafusion")
def test_successive_range_scans_share_one_read_view(factory):
    """The primary key does not begin with the sharding key, so each range may have rows in any bucket."""
    cluster = factory.cluster(1).start()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE purse (half INT, id INT, balance BIGINT, PRIMARY KEY (half, id)) DISTRIBUTED BY (id)")
    gateway.call("crud.insert_many", "purse", [[half, i, BALANCE] for half in (1, 2) for i in range(200)])
    gateway.eval(HALVES)
    try:
        for _ in range(100):
            assert gateway.sql("SELECT sum(balance), count(*) FROM purse WHERE half IN (1, 2)") == [
                [400 * BALANCE, 400]
            ]
        wait_until(lambda: transfers(cluster)[0] > 1000, "money to have moved meanwhile")
    finally:
        gateway.eval("transfers.running = false")


def test_a_lookup_of_several_keys_never_sees_half_a_transaction(factory):
    cluster = factory.cluster(2, replication_factor=2).start().wait_balanced()
    master = cluster.master_of("default_1")
    replica = next(instance for instance in cluster if instance is not master)
    master.sql("CREATE TABLE account (id INT PRIMARY KEY, balance INT)")
    master.sql("CREATE TABLE empty (id INT PRIMARY KEY)")
    master.sql("INSERT INTO account VALUES (1, 100), (2, 100)")
    master.eval(TRANSFERS, "account", "empty")
    seen, count = set(), 0
    # Different balances show that transfers ran meanwhile.
    while count < 300 or len(seen) < 2:
        balances = tuple(balance for [balance] in replica.sql("SELECT balance FROM account WHERE id IN (1, 2, 3)"))
        assert (len(balances), sum(balances)) == (2, 200)
        seen.add(balances)
        count += 1
    master.eval("transfers.running = false")
