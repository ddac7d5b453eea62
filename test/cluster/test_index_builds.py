"""Indexes that are built beside writes which fail have exactly the rows of their tables."""

import pytest
import tarantool

ROWS = 100_000
# Runs a function in every turn of the event loop in which an index of t is being built, while a statement builds it.
BESIDE_BUILD = """
    local text, write = ...
    local picodata, fiber, is_over, turns = require('picodata'), require('fiber'), false, 0
    write = loadstring('local picodata, row = ... ' .. write)
    fiber.create(function()
        while not is_over do
            local t = box.space.t
            if box.space._index:get{t.id, 1} ~= nil and t.index[1] == nil then
                turns = turns + 1
                fiber.create(pcall, write, picodata, t.index[0]:min())
            end
            fiber.yield()
        end
    end)
    local is_done, failure = pcall(picodata.sql, text)
    is_over = true
    assert(turns > 0, 'no write met the build')
    assert(is_done, tostring(failure))
"""


@pytest.fixture
def only(workshop):
    only = workshop.cluster(1).start()[0]
    only.sql("CREATE TABLE t (id INT, part INT, v INT CHECK (v > 0), PRIMARY KEY (id, part)) DISTRIBUTED BY (id)")
    only.sql(f"INSERT INTO t SELECT n, 1, n FROM generate_series(1, {ROWS}) g (n)")
    return only


@pytest.mark.parametrize(
    "write",
    [
        "picodata.crud.update('t', {row.id, 1}, {{'=', 'v', -1}})",
        "picodata.crud.insert_many('t', {{row.id, 0, 5}, {row.id, 1, 5}}, {rollback_on_error = true})",
        "picodata.atomic(function() picodata.crud.delete('t', {row.id, 1}) error('no') end)",
    ],
    ids=["update", "insert", "delete"],
)
def test_writes_that_are_taken_back_leave_nothing_in_it(only, write):
    only.eval(BESIDE_BUILD, "CREATE INDEX by_v ON t (v)", write)
    in_order = "return box.space.t.index.by_v:pairs():enumerate():all(function(n, row) return row.v == n end)"
    assert only.eval(f"{in_order}, box.space.t.index.by_v:len(), box.space.t:len()") == [True, ROWS, ROWS]


def test_a_duplicate_among_other_writes_keeps_a_unique_one_from_being_made(only):
    write = "if row.part == 1 then picodata.crud.insert_many('t', {{row.id, 0, row.v}, {row.id, -1, row.v + 1}}) end"
    with pytest.raises(tarantool.error.DatabaseError, match="undone"):
        only.eval(BESIDE_BUILD, "CREATE UNIQUE INDEX once ON t (id, v)", write)
