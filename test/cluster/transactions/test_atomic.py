"""`picodata.atomic` and `box.space` beside the locks and constraints of transactions."""

import pytest

from harness.errors import expect_error
from harness.programs import deploy, submit, wait_finished
from harness.transactions import REPLICASETS, wait_blocked

ADD = "UPDATE t SET v = v + 1 WHERE id = ?"
CRUD_ADD = "picodata.crud.update('t', key, {{'+', 'v', 100}})"


@pytest.fixture
def local(cluster, connect):
    """A session on the master of the first and the third key."""
    return connect(cluster.master_of(REPLICASETS[0]))


def atomic(body):
    return f"local key, other = ... picodata.atomic(function() {body} end)"


@pytest.mark.parametrize(
    "write",
    [
        CRUD_ADD,
        "picodata.crud.replace('t', {key, picodata.crud.get('t', key).rows[1][2] + 100})",
        f"assert(pcall(function() {CRUD_ADD} end), 'an error of its own')",
        "box.space.t:update({picodata.bucket_id('t', key), key}, {{'+', 3, 100}})",
    ],
)
def test_atomic_waits_for_a_lock_and_takes_effect_once(db, keys, connect, local, write):
    key, _, other, _ = keys
    holder = connect().begin()
    holder.sql(ADD, key)
    waiting = local.start(local.lua, atomic("picodata.crud.insert('t', {other, 30}) " + write), key, other)
    wait_blocked(db)
    holder.sql("COMMIT")
    waiting()
    assert db.sql("SELECT v FROM t ORDER BY id") == [[111], [20], [30]]


def test_a_function_that_has_waited_for_something_else_is_not_repeated(db, keys, connect, local):
    connect().begin().sql(ADD, keys[0])
    local.lua("rawset(_G, 'runs', 0)")
    expect_error("CONFLICT", local.lua, atomic("runs = runs + 1 require('fiber').sleep(0.001) " + CRUD_ADD), keys[0])
    assert local.lua("return runs") == 1


def test_a_space_with_locked_rows_cannot_be_truncated(db, keys, connect, local):
    connect().begin().sql(ADD, keys[0])
    expect_error("CONFLICT", local.lua, "box.space.t:truncate()")
    assert db.sql("SELECT count(*) FROM t") == [[2]]


def test_direct_writes_cannot_leave_orphans(db, keys, local):
    key, _, other, _ = keys
    db.sql("CREATE TABLE team (id INT PRIMARY KEY)")
    db.sql("CREATE TABLE coach (id INT PRIMARY KEY REFERENCES team)")
    local.lua(atomic("picodata.crud.insert('team', {key}) picodata.crud.insert('coach', {key})"), key)
    delete = "box.space.team:delete({picodata.bucket_id('team', key), key})"
    insert = "picodata.crud.get('team', key) box.space.coach:insert({picodata.bucket_id('coach', other), other})"
    for code in (atomic(delete), atomic(insert), "box.space.team:truncate()"):
        expect_error("NEEDS_TRANSACTION", local.lua, code, key, other)
    deploy(db, "w", f"function role.tasks.disband(tx) local key, picodata = tx.key, require('picodata') {delete} end")
    assert "only a transaction can check" in str(wait_finished(db, submit(db, "w.disband", key, attempts=1))["error"])
    assert db.sql("SELECT * FROM team") == db.sql("SELECT * FROM coach") == [[key]]
    db.sql("TRUNCATE team CASCADE")
    assert db.sql("SELECT * FROM coach") == []
