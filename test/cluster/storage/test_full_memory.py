"""With full memory each statement is applied or refused with 53200, reads go on, and deleting rows makes room."""

import itertools
import random

import psycopg
import pytest

from harness import pg, wait_until
from harness.soak import short_and_long

pytestmark = pytest.mark.long_timers

MIB = 1 << 20
TABLE = "CREATE TABLE t (id int PRIMARY KEY, body text)"
INSERT = "INSERT INTO t SELECT n, repeat('x', {}) FROM generate_series({}, {}) n"


def start(factory, memory_mib, replicasets=1, members=1, **config):
    cluster = factory.cluster(
        replicasets * members, replication_factor=members, memtx_memory=memory_mib * MIB, **config
    )
    pg.start(cluster, tls=False).wait_balanced().wait_in_sync()
    db = pg.connect(cluster[0])
    db.execute(TABLE)
    return cluster, db


def is_applied(db, statement):
    try:
        db.execute(statement)
    except psycopg.errors.OutOfMemory:
        return False
    return True


def count(db, table="t"):
    return db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def fill(db, size, batches=(8000, 500, 30, 1), first=0):
    """Inserts rows in ever smaller batches until each is refused. Returns the first key that is not used."""
    for batch in batches:
        while is_applied(db, INSERT.format(size, first, first + batch - 1)):
            first += batch
    return first


def await_checkpoints(cluster):
    """Tarantool keeps the rows that are deleted during a checkpoint until it ends."""
    code = "return box.info.gc().checkpoint_is_in_progress"
    wait_until(lambda: not any(instance.eval(code)[0] for instance in cluster), "checkpoints to end")


class RandomLoad:
    """Changes the table t at random, and remembers the length that each row must have."""

    def __init__(self, db, seed, batch_bytes):
        self.db, self.random, self.batch_bytes = db, random.Random(seed), batch_bytes
        self.lengths, self.keys, self.refusals = {}, itertools.count(100_000), 0

    def length(self):
        return int(10 * 50_000 ** self.random.random())

    def copy(self, lengths):
        with self.db.cursor().copy("COPY t FROM STDIN") as copy:
            copy.write("".join(f"{key}\t{'x' * length}\n" for key, length in lengths.items()))
        self.lengths |= lengths

    def load(self):
        lengths = [self.length() for _ in range(self.random.choice((1, 1, 3, 30)))]
        rows = self.random.randint(1, min(3000, self.batch_bytes // max(lengths)))
        self.copy({next(self.keys): self.random.choice(lengths) for _ in range(rows)})

    def some_rows(self, rows_max):
        first = self.random.choice(list(self.lengths) or [0])
        keys = range(first, first + self.random.randint(1, rows_max))
        return f"id >= {keys.start} AND id < {keys.stop}", self.lengths.keys() & keys

    def update(self):
        length = self.length()
        condition, keys = self.some_rows(min(2000, self.batch_bytes // length))
        assert self.db.execute(f"UPDATE t SET body = repeat('x', {length}) WHERE {condition}").rowcount == len(keys)
        self.lengths |= dict.fromkeys(keys, length)

    def delete(self, condition, keys):
        assert self.db.execute(f"DELETE FROM t WHERE {condition}").rowcount == len(keys)
        return {key: self.lengths.pop(key) for key in sorted(keys)}

    def step(self):
        if self.random.random() < 0.1:
            self.delete(*self.some_rows(1500))
        try:
            self.random.choice((self.load, self.load, self.update))()
        except psycopg.errors.OutOfMemory:
            self.refusals += 1
        assert count(self.db) == len(self.lengths)

    def check(self):
        assert dict(self.db.execute("SELECT id, octet_length(body) FROM t").fetchall()) == self.lengths


@short_and_long("runs", [(64, 1, 8)], [(128, 2, 100), (256, 2, 100), (1024, 1, 100)])
def test_random_writes_up_to_full_memory_are_applied_or_refused(factory, runs):
    for memory_mib, replicasets, refusals in runs:
        cluster, db = start(factory, memory_mib, replicasets, members=2)
        load = RandomLoad(db, memory_mib, memory_mib * MIB // 20)
        while load.refusals < refusals:
            load.step()
        first = next(load.keys)
        load.lengths |= dict.fromkeys(range(first, fill(db, 3000, (2000, 100, 1), first)), 3000)
        load.check()
        deleted = list(load.delete("id % 2 = 0", [key for key in load.lengths if key % 2 == 0]).items())
        await_checkpoints(cluster)
        for part in (0, 2):
            load.copy(dict(deleted[part::4]))
        load.check()
        cluster.wait_in_sync()
        assert sum(instance.eval("return box.space.t:len()")[0] for instance in cluster) == 2 * len(load.lengths)
        assert cluster[0].status()["transactions_in_doubt"] == []
        cluster.kill()


@pytest.mark.soak
def test_rows_of_1_kb_fill_80_percent_of_1_gib(factory):
    _, db = start(factory, 1024, members=2)
    rows = fill(db, 1000)
    print(f"{rows * 1000 / (1024 * MIB):.1%} of the memory is data")
    assert count(db) == rows and rows * 1000 > 0.8 * 1024 * MIB


def test_records_of_many_sizes_and_refused_rows_take_little_memory(factory):
    cluster, db = start(factory, 128, replicasets=2)
    db.execute("CREATE TABLE g (id int PRIMARY KEY, body text) DISTRIBUTED GLOBALLY")
    for rows, table in itertools.product(range(40, 400, 30), "tg"):
        db.execute(f"INSERT INTO {table} SELECT n, repeat('x', 1000) FROM generate_series(1, {rows}) n")
        db.execute(f"DELETE FROM {table}")
    # Tarantool 2.6 needs a slab of 16 MiB for each of these sizes, and would keep them after a rollback.
    stored = 60 * is_applied(db, INSERT.format("90000 + 5000 * n", 1, 60))
    assert count(db) == stored
    for instance in cluster:
        assert instance.eval("return box.slab.info().items_size")[0] < (64 if stored else 16) * MIB
    replicaset = wait_until(
        lambda: next((it for it in cluster[0].status()["replicasets"] if it["memory_taken"]), None), "sizes"
    )
    assert replicaset["memory_used"] < replicaset["memory_taken"] < replicaset["memory"]


def test_rows_are_deleted_and_tables_dropped_with_full_memory(factory):
    cluster, db = start(factory, 64)
    db.execute("""CREATE TABLE wide (key text PRIMARY KEY);
        CREATE TABLE g (key text PRIMARY KEY) DISTRIBUTED GLOBALLY;
        CREATE TABLE audit (id int PRIMARY KEY, note text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO audit VALUES (OLD.id, left(OLD.body, 1500)); RETURN OLD; END $$""")
    for table, rows in (("wide", 3000), ("g", 50)):
        db.execute(f"INSERT INTO {table} SELECT n || repeat('k', 2000) FROM generate_series(1, {rows}) n")
    rows = fill(db, 4000, (2000, 100, 1))
    assert not is_applied(db, "CREATE INDEX ON t (upper(body))")
    assert not is_applied(db, "ALTER TABLE t DROP CONSTRAINT t_pkey")
    db.execute("UPDATE t SET body = body || 'x' WHERE id < 300")
    db.execute("CREATE TRIGGER noted AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION note()")
    db.execute("DELETE FROM t WHERE id < 10")
    db.execute("DELETE FROM g")
    # The record of these keys is larger than the reserve, and the WAL with it must still be replayed.
    db.execute("DELETE FROM wide")
    cluster.kill()
    db = pg.connect(cluster.start()[0])
    assert [count(db, table) for table in ("t", "audit", "g", "wide")] == [rows - 10, 10, 0, 0]
    fill(db, 4000, (500,), rows)
    assert cluster[0].eval("return box.slab.info().items_used")[0] < 48 * MIB, "rows must not use the headroom"
    db.execute("DROP TABLE t")


@pytest.mark.parametrize("writer", ["crud", "box"])
def test_other_writers_cannot_keep_a_prepared_commit_from_being_applied(factory, tmp_path, writer):
    failpoints = tmp_path / "failpoints"
    cluster, db = start(factory, 64, env={"PICODATA_FAILPOINTS": str(failpoints)})
    db.execute("CREATE TABLE filler (id int PRIMARY KEY, body text)")
    failpoints.write_text("home.decided park 1500")
    by_crud = "require('picodata').crud.insert, 'filler', {"
    insert = by_crud if writer == "crud" else "box.space.filler.insert, box.space.filler, {1, "
    cluster[0].eval(f"""box.space._pico_decided:on_replace(function(old)
        if old ~= nil then return end
        require('fiber').new(function()
            for id = 1, math.huge do
                if not pcall({insert}id, ('x'):rep(9000)}}) then return rawset(_G, 'filled', id) end
            end
        end)
    end)""")
    db.execute(INSERT.format(4000, 1, 5000))
    assert wait_until(lambda: cluster[0].eval("return rawget(_G, 'filled') or false")[0], "full memory") > 100
    assert cluster[0].eval("return box.space.t:len()") == [5000]
    if writer == "crud":
        assert cluster[0].eval("return box.space.t:bsize() + box.space.filler:bsize()")[0] < 48 * MIB


def test_a_decided_commit_that_needs_headroom_is_applied_after_a_crash(factory, tmp_path):
    failpoints = tmp_path / "failpoints"
    cluster, db = start(factory, 64, env={"PICODATA_FAILPOINTS": str(failpoints)})
    failpoints.write_text("home.decided exit")
    with pytest.raises(psycopg.OperationalError):
        db.execute(INSERT.format(4000, 1, 9000))
    assert cluster[0].exit_code() == 137
    cluster.kill()
    db = pg.connect(cluster.start()[0])
    assert not is_applied(db, INSERT.format(4000, 10_000, 14_000))
    assert count(db) == 9000


def test_a_member_joins_a_master_that_uses_its_headroom(factory):
    cluster = pg.start(factory.cluster(1, replication_factor=2, memtx_memory=64 * MIB), tls=False)
    db = pg.connect(cluster[0])
    db.execute(TABLE)
    db.execute(INSERT.format(4000, 1, 9000))
    cluster[0].eval("box.atomic(function() for id = 1, 6000 do box.space.t:insert{1, -id, ('x'):rep(4000)} end end)")
    replica = cluster.add().start()
    cluster.wait_ready().wait_in_sync()
    assert replica.eval("return box.space.t:len()") == [15_000]


@pytest.mark.soak
def test_a_decided_commit_that_needs_headroom_is_applied_after_a_failover(factory, tmp_path):
    failpoints = tmp_path / "failpoints"
    cluster, _ = start(factory, 64, members=3, env={"PICODATA_FAILPOINTS": str(failpoints)})
    master = cluster.master_of("default_1")
    other = next(instance for instance in cluster if instance is not master)
    failpoints.write_text("home.decided exit")
    with pytest.raises(psycopg.OperationalError):
        pg.connect(master).execute(INSERT.format(4000, 1, 9000))
    assert master.exit_code() == 137
    master.kill()
    other.wait_for_failover("default_1", master)
    assert count(pg.connect(other)) == 9000
    master.start()
    wait_until(lambda: all(it.eval("return box.space.t:len()") == [9000] for it in cluster), "all rows on all members")


@pytest.mark.soak
def test_one_delete_empties_a_memory_that_is_full_of_keys(factory):
    cluster, db = start(factory, 128, members=2)
    db.execute("CREATE TABLE wide (key text PRIMARY KEY)")
    insert, rows = "INSERT INTO wide SELECT n || repeat('k', 2000) FROM generate_series({0}, {0} + 1999) n", 0
    while is_applied(db, insert.format(rows)):
        rows += 2000
    assert db.execute("DELETE FROM wide").rowcount == rows > 45_000
    wait_until(lambda: all(it.eval("return box.space.wide:len()") == [0] for it in cluster), "all members to be empty")
