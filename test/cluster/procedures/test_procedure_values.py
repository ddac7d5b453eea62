"""Expressions in procedures have the same values as in queries, and a failed call changes nothing."""

from decimal import Decimal

import pytest

from harness.errors import error_of

WRONG_TYPE, UNSUPPORTED = 20107, 20004


@pytest.fixture(scope="module")
def db(cluster):
    cluster[0].sql("CREATE TABLE result (id INT PRIMARY KEY, value TEXT)")
    cluster[0].sql("CREATE TABLE shift (site INT, day DATE, hours INT, PRIMARY KEY (site, day)) DISTRIBUTED BY (site)")
    cluster[0].sql("CREATE TABLE single (n INT PRIMARY KEY)")
    cluster[0].sql("INSERT INTO single VALUES (3)")
    cluster[0].sql("CREATE FUNCTION third(x DECIMAL(5,1)) RETURNS DECIMAL(5,1) LANGUAGE sql AS 'SELECT x / 3'")
    cluster[0].sql("CREATE FUNCTION tag(t CHAR(2), k INT) RETURNS VARCHAR(2) LANGUAGE sql AS 'SELECT t || k || t'")
    return cluster[0]


@pytest.mark.parametrize(
    ("parameters", "arguments", "expression", "expected"),
    [
        ("d DATE, t TIMESTAMP", "'2025-03-01', '2025-03-01 00:00'", "d >= t", "true"),
        ("d DATE", "'2025-02-27'", "d + 2", "2025-03-01"),
        ("t TIMESTAMPTZ", "'2001-01-01 00:00+02'", "t < now()", "true"),
        ("t TIME", "'09:30'", "t < TIME '10:00'", "true"),
        ("k INT", "7", "'no. ' || k || '/' || k::TEXT", "no. 7/7"),
        ("t TEXT, b BOOLEAN", "' 12', true", "t::INT + b::INT", "13"),
        ("t TEXT", "'yes'", "t::BOOLEAN", "true"),
        ("t TEXT", "'abcdef'", "t::VARCHAR(3) || t::CHAR(8) || '.'", "abcabcdef."),
        ("c CHAR(4)", "'ok'", "c = 'ok  '", "true"),
        ("net DECIMAL(10,2)", "10.00", "CAST(net * 19 / 100 AS DECIMAL(10,2))", "1.90"),
        ("k INT, x DECIMAL(10,2)", "7, 1", "CAST(coalesce(k, x) / 2 AS DECIMAL(10,2))", "3.50"),
        ("k INT, x DOUBLE PRECISION", "7, 1", "coalesce(k, x) / 2", "3.5"),
        ("k INT", "7", "k / 2", "3"),
        ("k INT", "1", "CAST(third(k) AS DECIMAL(10,4))", "0.3333"),
        ("t TEXT", "'long  '", "tag(t, 5)", "long5long"),
    ],
)
def test_an_expression_has_the_same_value_in_every_kind_of_body(db, parameters, arguments, expression, expected):
    value = f"CAST(({expression}) AS TEXT)"
    head = f"CREATE OR REPLACE PROCEDURE probe({parameters})"
    db.sql(f"{head} LANGUAGE sql AS $$ DELETE FROM result WHERE id = 1; INSERT INTO result VALUES (1, {value}) $$")
    db.sql(f"CALL probe({arguments})")
    assert db.sql("SELECT value FROM result WHERE id = 1") == [[expected]]
    db.sql("DROP PROCEDURE probe")
    db.sql(f"{head} RETURNS TABLE (r TEXT) LANGUAGE sql AS $$ SELECT {value} FROM single $$")
    assert db.sql(f"CALL probe({arguments})") == [[expected]]
    db.sql("DROP PROCEDURE probe")


@pytest.mark.parametrize(
    ("parameters", "arguments", "expression", "expected"),
    [
        ("j JSON", "'[1]'", "json_build_array(j) -> 0 ->> 0", "1"),
        ("big BIGINT", "2000000000", "n * big", "6000000000"),
        ("big BIGINT", "2000000000", "n * -(big)", "-6000000000"),
        ("a TEXT, b TEXT", "NULL, NULL", "a || b", None),
        ("d DATE", "NULL", "extract(YEAR FROM d + 1)", None),
        ("t TEXT", "NULL", "t IS NULL OR n = t", "true"),
        ("u UUID", f"'{'a' * 32}'", f"u = '{'A' * 32}'", "true"),
        ("k BIGINT", "1", "sum(n) OVER (ORDER BY n ROWS k PRECEDING)", "3"),
    ],
)
def test_variables_keep_their_types_in_queries(db, parameters, arguments, expression, expected):
    body = f"SELECT CAST(({expression}) AS TEXT) FROM single"
    db.sql(f"CREATE OR REPLACE PROCEDURE typed({parameters}) RETURNS TABLE (r TEXT) LANGUAGE sql AS $$ {body} $$")
    assert db.sql(f"CALL typed({arguments})") == [[expected]]


def test_a_date_parameter_matches_a_date_key(db, cluster):
    db.sql("INSERT INTO shift VALUES (1, '2025-03-01', 0)")
    update = "UPDATE shift SET hours = hours + 1 WHERE site = 1 AND day = d"
    db.sql(f"CREATE PROCEDURE work(d DATE) LANGUAGE sql AS '{update}'")
    assert [instance.sql("CALL work('2025-03-01')") for instance in cluster] == [1] * len(cluster)


def test_check_constraints_support_casts_and_refuse_unsupported_expressions(db):
    db.sql(
        "CREATE TABLE pin (n INT PRIMARY KEY CHECK (length(n::TEXT) = 4), t TEXT CHECK (t::INT > 0 AND t <> '#' || n))"
    )
    assert db.sql("INSERT INTO pin VALUES (1234, '5')") == 1
    assert "pin_n_check" in error_of(db.sql, "INSERT INTO pin VALUES (123, '5')").message
    refused = "CREATE TABLE refused (n INT PRIMARY KEY, d DATE, x DECIMAL(5,2), CHECK ({}))"
    assert error_of(db.sql, refused.format("d::INT > 0")).code == WRONG_TYPE
    assert error_of(db.sql, refused.format("x > (SELECT 1)")).code == UNSUPPORTED
    body = "DELETE FROM result WHERE id = 0; DELETE FROM result WHERE id = d::INT"
    assert error_of(db.sql, f"CREATE PROCEDURE refused(d DATE) LANGUAGE sql AS '{body}'").code == WRONG_TYPE


@pytest.mark.parametrize(
    ("condition", "holds"),
    [("1", True), ("0", False), ("'{\"a\": true}'::JSON ->> 'a'", True), ("(SELECT count(*) FROM single)", True)],
)
def test_an_if_condition_is_converted_to_boolean(db, condition, holds):
    body = f"BEGIN IF {condition} THEN RAISE EXCEPTION 'then'; END IF; RAISE EXCEPTION 'else'; END"
    assert ("then" if holds else "else") in error_of(db.sql, f"DO $$ {body} $$").message


def test_a_non_boolean_if_condition_is_an_error(db):
    assert error_of(db.sql, "DO $$ BEGIN IF 'perhaps' THEN NULL; END IF; END $$").code == WRONG_TYPE


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("UPDATE shift SET hours = 9 WHERE site = 2 RETURNING hours INTO STRICT v", "one row"),
        ("UPDATE shift SET hours = 9 WHERE site = 2 RETURNING hours, site INTO v", "2 columns"),
        ("DELETE FROM shift WHERE site = 2 RETURNING 100000 INTO v", "does not fit"),
        ("INSERT INTO shift VALUES (2, '2025-01-03', 1) RETURNING day INTO v", "2025-01-03"),
        ("UPDATE shift SET hours = 9 WHERE site = 2 INTO v", "no RETURNING"),
    ],
)
def test_a_statement_whose_into_clause_fails_changes_nothing(db, change, message):
    db.sql("INSERT INTO shift VALUES (2, '2025-01-01', 1), (2, '2025-01-02', 1) ON CONFLICT DO NOTHING")
    assert message in error_of(db.sql, f"DO $$ DECLARE v SMALLINT; BEGIN {change}; END $$").message
    assert db.sql("SELECT hours FROM shift WHERE site = 2") == [[1], [1]]


def test_a_procedure_returns_the_rows_of_returning(db):
    db.sql("INSERT INTO result VALUES (20, '1.5'), (21, 'many')")
    body = "DELETE FROM result WHERE id = k RETURNING value"
    db.sql(f"CREATE PROCEDURE pop(k INT) RETURNS TABLE (x DECIMAL(3,1)) LANGUAGE sql AS '{body}'")
    assert [Decimal(str(x)) for (x,) in db.sql("CALL pop(20)")] == [Decimal("1.5")]
    assert db.sql("CALL pop(20)") == []
    assert error_of(db.sql, "CALL pop(21)").code == WRONG_TYPE
    assert db.sql("SELECT id FROM result WHERE id IN (20, 21)") == [[21]]


def test_a_variable_cannot_be_read_before_it_is_declared(db):
    for steps in ["NULL;", "DELETE FROM result WHERE id = a; DELETE FROM result WHERE id = b;"]:
        assert error_of(db.sql, f"DO $$ DECLARE a INT := b; b INT := 0; BEGIN {steps} END $$").code == 20102


def test_a_single_insert_may_write_to_several_replicasets(db):
    rows = ", ".join(f"(k + {number}, 'x')" for number in range(40))
    db.sql(f"CREATE PROCEDURE fill(k INT) LANGUAGE sql AS $$ INSERT INTO result VALUES {rows} $$")
    assert db.sql("CALL fill(100)") == 40
    assert db.sql("SELECT count(*) FROM result WHERE id >= 100") == [[40]]


def test_a_procedure_submits_a_task_atomically_with_its_writes(db):
    db.sql("CREATE TABLE guest (id INT PRIMARY KEY)")
    db.sql("CREATE PROCEDURE greet(k INT) LANGUAGE sql AS 'DELETE FROM guest WHERE id = k'")
    submit = "INSERT INTO _pico_task (task, args, delay) VALUES ('greet', json_build_array(k), 1000)"
    create = "CREATE OR REPLACE PROCEDURE arrive(k INT) LANGUAGE plpgsql AS $$ BEGIN {}; END $$"
    db.sql(create.format(f"{submit}; INSERT INTO guest VALUES (k)"))
    assert db.sql("CALL arrive(1)") == 2
    assert "guest" in error_of(db.sql, "CALL arrive(1)").message
    db.sql(create.format(submit))
    assert db.sql("CALL arrive(2)") == 1
    assert db.sql("SELECT args FROM _pico_task WHERE task = 'greet' ORDER BY args") == [["[1]"], ["[2]"]]
    db.sql(
        "CREATE PROCEDURE late() LANGUAGE lua AS $$ picodata.atomic(function() picodata.task.submit('greet') end) $$"
    )
    assert "INSERT INTO _pico_task" in error_of(db.sql, "CALL late()").message
    tasks = "SELECT count(*) FROM _pico_task WHERE task = 'greet'"
    db.sql(
        create.format(f"IF k > 0 THEN {submit}; END IF; DELETE FROM guest; IF k = 4 THEN RAISE EXCEPTION 'no'; END IF")
    )
    assert "no" in error_of(db.sql, "CALL arrive(4)").message
    assert (db.sql(tasks), db.sql("SELECT id FROM guest")) == ([[2]], [[1]])
    assert db.sql("CALL arrive(3)") == 2
    assert (db.sql(tasks), db.sql("SELECT id FROM guest")) == ([[3]], [])
