"""The places where an expression can stand. Both servers get the same statements.

A place is a function that returns an outcome for each row of a case, or raises `StatementError` if the server refuses
its definition. The table `operands` holds the rows. Each table has a key `id`, the operands, and a result column `r`.

A CHECK and an index do not show their value. Their outcome is whether it equals `expected`, that of PostgreSQL's query.
"""

import contextlib

from expressions.cases import ROWS
from expressions.session import Outcome, StatementError
from expressions.values import constant, quote

CHECK_VIOLATION = "23514"
IDS = range(ROWS)
PLACES = {}
# These need no table of operands.
WITHOUT_TABLE = {"constants", "parameters"}


def place(function):
    PLACES[function.__name__] = function
    return function


@contextlib.contextmanager
def operands_table(session, case):
    with _table(session, case, name="operands"):
        for row in IDS:
            session.run(_insert(case, row, "operands"))
        yield


def expected_values(reference, case):
    """Returns PostgreSQL's value for each row, or None after an error. A CHAR loses its padding, as in `r`."""
    cast = "::text" if case.type == "bpchar" else ""
    return [reference.value(f"SELECT {case.with_constants(row)}{cast}").value for row in IDS]


@place
def light(session, case, _):
    return _on_executor(session, case, "light")


@place
def datafusion(session, case, _):
    return _on_executor(session, case, "datafusion")


@place
def constants(session, case, _):
    return [session.value(f"SELECT {case.with_constants(row)}") for row in IDS]


@place
def parameters(session, case, _):
    return [session.value(f"SELECT {case.with_parameters()}", parameters=case.values(row)) for row in IDS]


@place
def view(session, case, _):
    with session.defined("VIEW", "computed", f"AS SELECT id, {case.with_names()} AS r FROM operands"):
        return _select(session, "r", "computed")


@place
def insert(session, case, _):
    text = f"INSERT INTO target (r, id) VALUES ({case.with_parameters()}, ${len(case.operands) + 1}) RETURNING r"
    with _table(session, case):
        return [session.value(text, parameters=[*case.values(row), str(row)]) for row in IDS]


@place
def update(session, case, _):
    return [session.value(f"UPDATE operands SET r = {case.with_names()} WHERE id = {row} RETURNING r") for row in IDS]


@place
def default(session, case, _):
    def outcome(row):
        change = f"ALTER TABLE target ALTER r SET DEFAULT ({case.with_constants(row)})"
        return session.value(change, f"INSERT INTO target (id) VALUES ({row}) RETURNING r")

    with _table(session, case):
        return [outcome(row) for row in IDS]


@place
def check(session, case, expected):
    condition = f"{_comparable(case, case.with_names())} IS NOT DISTINCT FROM {_comparable(case, 'r')}"
    with _table(session, case, f"CHECK ({condition})"):
        found = [session.value(f"{_insert(case, row, r=expected[row])} RETURNING true") for row in IDS]
    return [Outcome("f", "bool") if outcome.sqlstate == CHECK_VIOLATION else outcome for outcome in found]


@place
def generated(session, case, _):
    with _table(session, case, f"GENERATED ALWAYS AS ({case.with_names()}) STORED"):
        return _inserted_results(session, case)


@place
def index(session, case, expected):
    key = _comparable(case, case.with_names())

    def is_found(row):
        value = expected[row]
        test = "IS NULL" if value is None else f"= {_comparable(case, constant(value, case.column_type))}"
        # A condition on `id` in WHERE would choose the primary key.
        query = f"SELECT coalesce(bool_or(id = {row}), false) FROM target WHERE {key} {test}"
        return session.value(_insert(case, row), query)

    with _table(session, case):
        session.run(f"CREATE INDEX by_expression ON target (({key}))")
        return [is_found(row) for row in IDS]


@place
def sql_function(session, case, _):
    return _function(session, case, "sql", f"SELECT {case.with_names()}")


@place
def plpgsql_function(session, case, _):
    return _function(session, case, "plpgsql", f"BEGIN RETURN {case.with_names()}; END")


@place
def plpgsql_statement(session, case, _):
    query = f"SELECT {case.with_names()} INTO v FROM one_row WHERE id = 0"
    return _function(session, case, "plpgsql", f"DECLARE v {case.variable_type}; BEGIN {query}; RETURN v; END")


@place
def procedure(session, case, _):
    def outcome(row):
        call = f"CALL store({', '.join([str(row), *case.constants(row)])})"
        return session.value(call, f"SELECT r FROM operands WHERE id = {row}")

    # The body is basic, so in UTC picodata does not run it on the interpreter of functions.
    signature = ", ".join(["k int", *(f"p{declaration}" for declaration in case.declarations())])
    steps = f"v := {case.with_names('p')}; UPDATE operands SET r = v WHERE id = k"
    body = f"DECLARE v {case.variable_type}; BEGIN {steps}; END"
    with session.defined("PROCEDURE", "store", f"({signature}) LANGUAGE plpgsql AS $body$ {body} $body$"):
        return [outcome(row) for row in IDS]


@place
def trigger(session, case, _):
    body = f"BEGIN NEW.r := {case.with_names('NEW.')}; RETURN NEW; END"
    definition = f"() RETURNS trigger LANGUAGE plpgsql AS $body$ {body} $body$"
    with session.defined("FUNCTION", "fill", definition), _table(session, case):
        session.run("CREATE TRIGGER fill BEFORE INSERT ON target FOR EACH ROW EXECUTE FUNCTION fill()")
        return _inserted_results(session, case)


def _table(session, case, clause="", name="target"):
    columns = ["id int PRIMARY KEY", *case.declarations(), f"r {case.column_type} {clause}"]
    return session.defined("TABLE", name, f"({', '.join(columns)})")


def _insert(case, row, table="target", **others):
    values = {operand.name: operand.values[row] for operand in case.operands} | others
    columns, literals = ["id", *values], [str(row), *map(quote, values.values())]
    return f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({', '.join(literals)})"


def _inserted_results(session, case):
    return [session.value(f"{_insert(case, row)} RETURNING r") for row in IDS]


def _select(session, expression, table="operands"):
    """Reads all rows at once. If that fails, reads them one by one to find those that cause the error."""
    try:
        return session.column(f"SELECT {expression} FROM {table} ORDER BY id")
    except StatementError:
        return [session.value(f"SELECT {expression} FROM {table} WHERE id = {row}") for row in IDS]


def _on_executor(session, case, executor):
    # To PostgreSQL, this is a custom parameter without effect.
    session.run(f"SET picodata.executor = {executor}")
    found = _select(session, case.with_names())
    session.run("RESET picodata.executor")
    return found


def _function(session, case, language, body):
    head = f"({', '.join(case.declarations())}) RETURNS {case.variable_type} LANGUAGE {language}"
    with session.defined("FUNCTION", "compute", f"{head} AS $body$ {body} $body$"):
        return _select(session, f"compute({', '.join(operand.name for operand in case.operands)})")


def _comparable(case, expression):
    """JSON has no equality, and a decimal must be rounded like the column `r`."""
    if case.type == "json":
        return f"({expression})::text"
    return f"({expression})::{case.column_type}" if case.type.startswith("numeric") else f"({expression})"
