"""`status` compares Tarantool's actual schema with the catalog, and masters repair differences that involve no
rows."""

import pytest
import tarantool

from harness import wait_until

CORRUPTED = "20401"
MANUAL_CHANGES = {
    "index by_page of visits is missing": "box.space.visits.index.by_page:drop()",
    "index by_page of visits differs": "box.space.visits.index.by_page:alter({parts = {{2, 'integer'}}})",
    "index more of visits is not in the catalog": "box.space.visits:create_index('more', {parts = {2, 'integer'}})",
    "the space of visits has another name or format": "box.space.visits:rename('other') box.space.other:format({})",
    "user app is missing": "box.schema.user.drop('app')",
    "user app has another name or password": "box.schema.user.passwd('app', 'another one')",
    "user app has other grants in Tarantool": "box.schema.user.grant('app', 'super')",
    "function picodata.crud.count is missing": "box.schema.func.drop('picodata.crud.count')",
}


@pytest.fixture(scope="module")
def shop(cluster):
    cluster[0].sql("CREATE TABLE visits (id INT PRIMARY KEY, page INT); CREATE INDEX by_page ON visits (page)")
    cluster[0].sql("INSERT INTO visits SELECT n, n % 2 FROM generate_series(1, 100) g (n)")
    cluster[0].sql("CREATE USER app PASSWORD 'a good password'")
    cluster[0].sql("GRANT SELECT ON visits TO app")
    return cluster


@pytest.mark.parametrize("difference", MANUAL_CHANGES)
def test_manual_changes_to_indexes_users_and_functions_are_repaired(shop, difference):
    _, master, replica, _ = shop.pick()
    logged = len(master.log())
    master.eval(MANUAL_CHANGES[difference])
    wait_until(lambda: f"schema: {difference}" in master.log()[logged:], "the difference in the log")
    wait_until(lambda: not master.status()["differs"], "the schema to be repaired")
    shop.wait_one_schema()
    app = wait_until(lambda: replica.connect("app", "a good password"), "the log-in")
    assert app.call("picodata.crud.count", ("visits", [["==", "by_page", 1]]))[0] == 50
    with pytest.raises(tarantool.error.DatabaseError):
        app.eval("return 1")


def test_an_unrepairable_difference_is_reported_by_every_instance(shop):
    _, master, replica, other = shop.pick()
    other.sql("CREATE TABLE pairs (a INT, b INT, PRIMARY KEY (a, b), CONSTRAINT once UNIQUE (a)) DISTRIBUTED BY (a)")
    master.eval("local s = box.space.pairs s.index.once:drop() s:insert{1, 1, 1} s:insert{1, 1, 2}")
    wanted = sorted(f"{i.name}: index once of pairs is missing" for i in (master, replica))
    wait_until(lambda: all(i.status()["differs"] == wanted for i in shop), "all to tell")
    digests = {i["name"]: i["schema_digest"] for i in other.status()["instances"]}
    assert digests[master.name] == digests[replica.name] != digests[other.name]
    other.sql("TRUNCATE pairs")
    shop.wait_one_schema()


def test_users_created_directly_in_tarantool_are_reported(shop):
    _, master, replica, other = shop.pick()
    master.eval("box.schema.user.create('legacy')")
    wanted = {i.name: ["legacy"] if i in (master, replica) else [] for i in shop}
    wait_until(lambda: {i["name"]: i["users_by_hand"] for i in other.status()["instances"]} == wanted, "the user")


@pytest.mark.parametrize("kind", ["", "DISTRIBUTED GLOBALLY"])
def test_a_table_that_lost_its_space_is_unusable_until_truncated(factory, kind):
    cluster = factory.pairs()
    name, master, replica, other = cluster.pick()
    master.sql(f"CREATE TABLE gone (id INT PRIMARY KEY) {kind}")
    master.sql("INSERT INTO gone SELECT * FROM generate_series(1, 100)")
    # A query waits until all replicasets have applied a commit, which `box.space` does not.
    assert master.sql("SELECT count(*) FROM gone") == [[100]]
    [key] = master.eval("local key = box.space.gone.index[0]:min().id box.space.gone:drop() return key")
    wanted = sorted(f"{i.name}: table gone has lost its space, with its rows" for i in (master, replica))
    wait_until(lambda: other.status()["differs"] == wanted, "the loss to be told")
    # Neither another schema change nor a switchover recreates the space.
    other.sql("ALTER TABLE t ADD a INT, ADD b INT")
    other.call("switchover", name)
    for call in [
        ("sql", "SELECT * FROM gone"),
        ("crud.get", "gone", key),
        ("crud.len", "gone"),
        ("crud.replace", "gone", [key]),
    ]:
        with pytest.raises(tarantool.error.DatabaseError, match=f"{CORRUPTED}.*TRUNCATE"):
            master.call(*call)
    assert master.sql("INSERT INTO t SELECT * FROM generate_series(1, 10)") == 10
    other.sql("TRUNCATE gone")
    master.sql("INSERT INTO gone VALUES (?)", key)
    assert master.sql("SELECT * FROM gone") == [[key]]
    cluster.wait_one_schema()


def test_a_manually_created_space_survives_an_id_collision_with_a_new_table(shop):
    _, master, _, other = shop.pick()
    other.sql("CREATE TABLE last (id INT PRIMARY KEY)")
    master.eval("box.schema.space.create('own', {id = box.space.last.id + 1}):create_index('pk') box.space.own:put{1}")
    text = "CREATE TABLE next (id INT PRIMARY KEY); DROP TABLE last"
    with pytest.raises(tarantool.error.DatabaseError, match='is named "own"'):
        other.sql(text)
    other.sql(text)
    assert master.eval("return box.space.own:len()") == [1]


@pytest.mark.long_timers
def test_a_function_that_a_starting_master_has_yet_to_create_is_no_difference(factory, tmp_path):
    failpoints = tmp_path / "failpoints"
    cluster = factory.cluster(1, env={"PICODATA_FAILPOINTS": str(failpoints)}).start()
    db, name = cluster[0], "picodata.crud.count"
    # The trigger prevents a repair in this process, so the storage is like that of an older release.
    db.eval("box.schema.func.drop(...) box.space._func:on_replace(function() error('no repair') end)", name)
    db.kill()
    logged = len(db.log())
    failpoints.write_text("lead.begins park 1200")
    cluster.start().wait_one_schema()
    assert db.eval("return box.schema.func.exists(...)", name) == [True]
    assert not failpoints.exists() and f"{name} is missing" not in db.log()[logged:]
