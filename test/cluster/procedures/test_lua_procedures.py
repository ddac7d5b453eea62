"""Procedures in Lua, and `picodata.atomic`."""

import concurrent.futures
import threading

import pytest
import tarantool

from harness.errors import error_of
from harness.settings import changed_settings
from harness.users import ACCESS_DENIED, PASSWORD, expect_denied, login, sql
from procedures.helpers import balances

LIMIT_EXCEEDED, UNKNOWN, PROCEDURE = 20200, 20202, 20402

PAY = """CREATE OR REPLACE PROCEDURE lua_pay(b INT, src BIGINT, dst BIGINT, amount INT) LANGUAGE lua
ON TABLE accounts (b) AS $$
  return picodata.atomic(function()
      local from = picodata.crud.get('accounts', {b, src}).rows[1]
      if from == nil or from[3] < amount then error('account ' .. tostring(src) .. ' has too little') end
      picodata.crud.update('accounts', {b, src}, {{'-', 'balance', amount}})
      picodata.crud.update('accounts', {b, dst}, {{'+', 'balance', amount}})
      return {left = tonumber(from[3]) - amount}
  end)
$$"""


@pytest.fixture(scope="module")
def bank(cluster):
    cluster[0].sql(
        "CREATE TABLE accounts (bank INT, id BIGINT, balance INT NOT NULL CHECK (balance >= 0), PRIMARY KEY (bank, id))"
        " DISTRIBUTED BY (bank)"
    )
    cluster[0].sql("CREATE TABLE rates (code TEXT PRIMARY KEY, rate INT) DISTRIBUTED GLOBALLY")
    cluster[0].sql("INSERT INTO rates VALUES ('a', 3)")
    cluster[0].sql("CREATE TABLE slow (id INT PRIMARY KEY) USING vinyl")
    for number in range(1, 9):
        cluster[0].sql("INSERT INTO accounts VALUES (?, 10, 100), (?, 11, 0)", number, number)
    cluster[0].sql(PAY)
    return cluster


def procedure(cluster, body, head="t()"):
    cluster[0].sql(f"CREATE OR REPLACE PROCEDURE {head} LANGUAGE lua AS $$ {body} $$")


def test_a_procedure_runs_on_its_keys_replicaset_and_commits_atomically(bank):
    for number, instance in enumerate([*bank, *bank], start=1):
        assert instance.sql("CALL lua_pay(?, 10, 11, 25)", number) == [['{"left":75}']]
        assert balances(instance, number) == [75, 25]
        code, message = error_of(instance.sql, "CALL lua_pay(?, 10, 11, 76)", number)
        assert (code, "account 10 has too little" in message) == (PROCEDURE, True), message
    # The table's CHECK constraint applies too, and its failure rolls back the first update.
    body = """picodata.atomic(function()
        picodata.crud.update('accounts', {b, 11}, {{'+', 'balance', 1000}})
        picodata.crud.update('accounts', {b, 10}, {{'-', 'balance', 1000}}) end)"""
    bank[0].sql(f"CREATE OR REPLACE PROCEDURE t(b INT) LANGUAGE lua ON TABLE accounts (b) AS $$ {body} $$")
    assert "balance" in error_of(bank[0].sql, "CALL t(1)").message
    assert balances(bank[0], 1) == [75, 25]


def test_concurrent_atomic_payments_do_not_overdraw(bank):
    bank[0].sql("UPDATE accounts SET balance = 50 WHERE id = 10")
    bank[0].sql("UPDATE accounts SET balance = 0 WHERE id = 11")

    def pay(instance):
        for _ in range(60):
            try:
                instance.sql("CALL lua_pay(7, 10, 11, 1)")
            except Exception as failure:
                assert "has too little" in str(failure), failure

    threads = [threading.Thread(target=pay, args=(instance,)) for instance in bank]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    assert balances(bank[0], 7) == [0, 50]


def test_a_procedure_returns_rows_or_json(bank):
    procedure(bank, "return {{1, 'a'}, {n}, {nil, 'c'}}", "rows_of(n INT DEFAULT 7) RETURNS TABLE (a INT, b TEXT)")
    for instance in bank:
        assert instance.sql("CALL rows_of()") == [[1, "a"], [7, None], [None, "c"]]
    procedure(bank, "return {{'x'}}", "wrong() RETURNS TABLE (a INT)")
    assert 'column "a"' in error_of(bank[0].sql, "CALL wrong()").message
    procedure(bank, "return 5", "wrong() RETURNS TABLE (a INT)")
    assert "array of rows" in error_of(bank[0].sql, "CALL wrong()").message
    procedure(bank, "return {{1}, {a = 2}}", "wrong() RETURNS TABLE (a INT)")
    assert "row 2 of the result is not an array" in error_of(bank[0].sql, "CALL wrong()").message
    procedure(bank, "return picodata.sql('SELECT 1')", "wrong() RETURNS TABLE (a INT)")
    assert "return its `rows`" in error_of(bank[0].sql, "CALL wrong()").message
    procedure(bank, "return {1798224509.973809, {a = {}}, 2^53, 'x'}")
    assert bank[0].sql("CALL t()") == [['[1798224509.973809,{"a":[]},9007199254740992,"x"]']]
    procedure(bank, r"return {{'\255', '\\x41'}}", "bytes_of() RETURNS TABLE (a BYTEA, b BYTEA)")
    assert bank[0].sql("CALL bytes_of()") == [[b"\xff", rb"\x41"]]
    procedure(bank, "")
    assert bank[0].sql("CALL t()") == [[None]]
    procedure(bank, "return function() end")
    assert "cannot be encoded" in error_of(bank[0].sql, "CALL t()").message
    assert bank[1].call("call", None, None, None, "rows_of", [9])["rows"][1] == [9, None]


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ("for bank = 1, 8 do picodata.crud.update('accounts', {bank, 10}, {{'=', 'balance', 1}}) end", "ON TABLE"),
        ("picodata.crud.update('accounts', {b, 10}, {{'=', 'balance', 1}}) require('fiber').sleep(0.01)", "yielded"),
        ("picodata.crud.delete('accounts', {b, 10}) picodata.sql('UPDATE rates SET rate = 9')", "within"),
        ("picodata.crud.select('accounts', {{'=', 'bank', b}})", "cannot be called within"),
        ("picodata.crud.insert('rates', {'b', 1})", "is global"),
        ("picodata.atomic(function() end)", "within picodata.atomic"),
        ("picodata.atomic(5)", "expected one argument"),
        ("picodata.crud.insert('slow', {1})", "is on vinyl"),
        ("picodata.set_setting('sql_timeout_s', 1)", "cannot be called within"),
    ],
)
def test_an_operation_not_allowed_in_atomic_fails_and_writes_nothing(bank, body, words):
    before = [balances(bank[0], number) for number in range(1, 9)]
    # Also when the function catches the error.
    for inner in (body, f"pcall(function() {body} end)"):
        text = f"picodata.atomic(function() {inner} end)"
        bank[0].sql(f"CREATE OR REPLACE PROCEDURE t(b INT) LANGUAGE lua ON TABLE accounts (b) AS $$ {text} $$")
        try:
            bank[0].sql("CALL t(1)")
        except Exception as failure:
            assert words in str(failure), failure
        else:
            assert inner != body
        assert [balances(bank[0], number) for number in range(1, 9)] == before
        assert bank[0].sql("SELECT rate FROM rates") == [[3]]


def test_global_tables_can_be_read_inside_atomic(bank):
    body = "return picodata.atomic(function() return picodata.crud.get('rates', 'a').rows[1][2] end)"
    bank[0].sql(f"CREATE OR REPLACE PROCEDURE t(b INT) LANGUAGE lua ON TABLE accounts (b) AS $$ {body} $$")
    assert [bank[0].sql("CALL t(?)", number) for number in range(1, 5)] == [[["3"]]] * 4


def test_a_procedure_that_has_started_is_never_retried_automatically(bank):
    # 20005 is NOT_READY, which is normally retried because it means that nothing was done.
    count = "local outside = getmetatable(_G) and getmetatable(_G).__index or _G outside.begun = (begun or 0) + 1"
    raises = count + " box.error({code = 20005, reason = 'not yet'})"
    procedure(bank, raises)
    code, message = error_of(bank[0].sql, "CALL t()")
    assert (code, "after the function had begun" in message) == (UNKNOWN, True), message
    bank[0].sql(f"CREATE OR REPLACE PROCEDURE t(b INT) LANGUAGE lua ON TABLE accounts (b) AS $$ {raises} $$")
    assert error_of(bank[0].sql, "CALL t(3)").code == UNKNOWN
    for instance in bank:
        instance.eval(f"function global_one() {raises} end")
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        bank[0].call("call", "accounts", [4, 10], "write", "global_one", [])
    assert raised.value.args[0] == UNKNOWN
    assert sum(instance.eval("return begun or 0")[0] for instance in bank) == 3


def test_a_procedure_is_interrupted_at_its_timeout(bank):
    body = "outside.gone_on = false pcall(require('fiber').sleep, 5) outside.gone_on = true"
    procedure(bank, "local outside = getmetatable(_G).__index " + body)
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        bank[0].call("call", None, None, None, "t", [], {"timeout": 0.2})
    assert raised.value.args[0] == UNKNOWN
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        bank[0].call("sql", "CALL t()", [], {"timeout": 0.2})
    assert raised.value.args[0] == UNKNOWN
    assert bank[0].eval("return gone_on")[0] is False


@pytest.mark.no_errors
def test_many_sleeping_procedures_do_not_block_other_requests(bank):
    procedure(bank, "picodata.sql('SELECT count(*) FROM accounts') require('fiber').sleep(0.3) return 1")

    connections = [bank[0].connect(timeout_s=120) for _ in range(600)]
    with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
        calls = [pool.submit(sql, connection, "CALL t()") for connection in connections]
        bank[0].sql("INSERT INTO accounts SELECT bank, 99, 0 FROM accounts WHERE id = 10")
        assert all(call.result() == [["1"]] for call in calls)
    assert bank[0].sql("DELETE FROM accounts WHERE id = 99") == 8


def test_the_number_of_concurrent_procedures_is_limited(bank):
    procedure(bank, "require('fiber').sleep(0.5)")
    count = """
        local fiber, picodata, refused = require('fiber'), require('picodata'), 0
        local left = fiber.channel(2000)
        for _ = 1, 1010 do
            fiber.create(function()
                local is_good, failure = pcall(picodata.call, nil, nil, nil, 't', {})
                left:put(is_good and 0 or failure.code)
            end)
        end
        for _ = 1, 1010 do refused = refused + (left:get() == 20200 and 1 or 0) end
        return refused
    """
    assert bank[0].eval(count)[0] == 10


def test_a_procedure_that_never_yields_is_interrupted(bank):
    with changed_settings(bank[0], lua_busy_max_ms=50):
        for body in ("while true do end", "while true do pcall(function() while true do end end) end"):
            procedure(bank, body)
            code, message = error_of(bank[0].sql, "CALL t()")
            assert (code, "without yielding" in message) == (LIMIT_EXCEEDED, True), message
        # A procedure that yields may run longer.
        procedure(bank, "for _ = 1, 30 do for _ = 1, 1e5 do end require('fiber').sleep(0.005) end return 1")
        assert bank[0].sql("CALL t()") == [["1"]]


def test_a_procedure_named_like_an_internal_script_is_interrupted(bank):
    name = '"picodata.internal_job"'
    with changed_settings(bank[0], lua_busy_max_ms=50):
        # The loop ends by itself, so that a failure does not hang the instance.
        procedure(bank, "for _ = 1, 2e9 do end", head=f"{name}()")
        code, message = error_of(bank[0].sql, f"CALL {name}()")
        assert (code, "without yielding" in message) == (LIMIT_EXCEEDED, True), message
        bank[0].sql(f"DROP PROCEDURE {name}")


def test_only_admin_can_create_or_own_a_lua_procedure_but_others_can_call_it(bank):
    bank[0].sql(f"CREATE USER caller PASSWORD '{PASSWORD}'")
    bank[0].sql("GRANT CREATE ON SCHEMA public TO caller")
    bank[0].sql("CREATE ROLE keeper")
    bank[0].sql("GRANT SELECT ON rates TO keeper")
    caller = login(bank[1], "caller")
    create = "CREATE PROCEDURE mine() LANGUAGE lua AS $$ os.exit() $$"
    assert expect_denied(caller, create)
    sql(caller, "CREATE PROCEDURE mine() LANGUAGE plpgsql AS $$ BEGIN RETURN; END $$")
    assert error_of(bank[0].sql, "CREATE OR REPLACE PROCEDURE mine() LANGUAGE lua AS $$ $$").code == ACCESS_DENIED
    procedure(bank, "return picodata.crud.get('rates', 'a').rows[1][2]")
    assert error_of(bank[0].sql, "ALTER PROCEDURE t OWNER TO caller").code == ACCESS_DENIED
    assert expect_denied(caller, "CALL t()")
    bank[0].sql("GRANT EXECUTE ON PROCEDURE t TO caller")
    # Its calls to picodata use the caller's privileges, or the owner's with SECURITY DEFINER.
    assert expect_denied(caller, "CALL t()")
    procedure(bank, "return picodata.crud.get('rates', 'a').rows[1][2]", "t() SECURITY DEFINER")
    assert sql(caller, "CALL t()") == [["3"]]
    bank[0].sql(PAY)
    bank[0].sql("GRANT EXECUTE ON PROCEDURE lua_pay TO caller")
    for number in range(1, 5):
        assert expect_denied(caller, "CALL lua_pay(?, 10, 11, 1)", number)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("CREATE PROCEDURE bad() LANGUAGE lua AS $$ return + $$", "bad:1:"),
        ('CREATE PROCEDURE bad("end" INT) LANGUAGE lua AS $$ $$', "is not a valid Lua variable name"),
        ("CREATE PROCEDURE bad(a INT) LANGUAGE lua ON TABLE accounts (b) AS $$ $$", "not a parameter"),
        ("CREATE PROCEDURE bad(a INT) LANGUAGE lua ON TABLE accounts () AS $$ $$", "takes a parameter for each"),
        ("CREATE PROCEDURE bad(a INT) LANGUAGE lua ON TABLE rates (a) AS $$ $$", "is global"),
        ("CREATE PROCEDURE bad(a INT) LANGUAGE lua ON TABLE nothing (a) AS $$ $$", "no table"),
        ("CREATE PROCEDURE bad(a INT) LANGUAGE sql ON TABLE accounts (a) AS $$ SELECT 1 $$", "ON TABLE"),
        ("CREATE FUNCTION bad() RETURNS INT LANGUAGE lua AS $$ return 1 $$", "a function in Lua"),
        ("CREATE PROCEDURE bad() LANGUAGE plpgsql AS $$ BEGIN CALL lua_pay(1); DELETE FROM rates; END $$", "lua_pay"),
    ],
)
def test_an_invalid_lua_procedure_definition_is_refused(bank, text, words):
    assert words in " ".join(str(part) for part in error_of(bank[0].sql, text))
    assert "no procedure" in error_of(bank[0].sql, "CALL bad()").message


def test_the_size_of_a_procedures_result_is_limited(factory):
    cluster = factory.cluster(1).start()
    procedure(cluster, "return large")
    cluster[0].eval("large = ('x'):rep(1e8)")
    assert "more than 64 MiB" in error_of(cluster[0].sql, "CALL t()").message


@pytest.mark.no_errors
def test_atomic_waits_for_the_lease_of_a_master_that_was_stalled(factory):
    db = factory.cluster(1).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    db.eval(
        """
        local picodata, clock = require('picodata'), require('clock')
        local after_the_lease = clock.monotonic() + 1.5
        while clock.monotonic() < after_the_lease do end
        picodata.atomic(function() picodata.crud.insert('t', {1}) end)
        """
    )
    assert db.sql("SELECT id FROM t") == [[1]]
