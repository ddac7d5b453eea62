"""`picodata.atomic` and `box.space` beside the locks and constraints of transactions."""

import pytest

from harness.errors import expect_error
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
