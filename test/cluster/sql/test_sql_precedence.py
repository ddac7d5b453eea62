"""Every pair of operators, written without parentheses, has the value that PostgreSQL gives it.

An operator is a pattern with a letter for the type of each operand: `b` boolean, `i` integer, `t` text, `j` JSON,
`a` array, `s` timestamp. One operator is put into each operand of the other that has its result's type. Whichever way
PostgreSQL groups the text, we have to compute the same for every row. Texts that PostgreSQL refuses are left out.
"""

import itertools
import random
import re

import pytest
from tarantool.error import DatabaseError

from harness import postgres, slt

COMPARISONS = ["=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"]
MATCHES = ["LIKE", "NOT LIKE", "ILIKE", "NOT ILIKE", "SIMILAR TO", "NOT SIMILAR TO"]
PATTERN_SIGNS = ["~", "~*", "!~", "!~*", "~~", "~~*", "!~~", "!~~*"]
TESTS = ["IS TRUE", "IS NOT TRUE", "IS FALSE", "IS NOT FALSE", "IS UNKNOWN", "IS NOT UNKNOWN"]
NULL_TESTS = ["IS NULL", "IS NOT NULL", "ISNULL", "NOTNULL"]

# The patterns by the type of their result. An operator that takes any type has one for booleans, which can be the
# result of any other, and one for each type whose operators bind more tightly than it does.
OPERATORS = {
    "b": [
        "{b} OR {b}",
        "{b} AND {b}",
        "NOT {b}",
        "NOT EXISTS (SELECT 1)",
        *(f"{{b}} {test}" for test in TESTS),
        *(f"{{{ty}}} {test}" for test in NULL_TESTS for ty in "bi"),
        *(f"{{{ty}}} {sign} {{{ty}}}" for sign in COMPARISONS for ty in "bi"),
        "{t} IS NULL",
        "{t} < {t}",
        "{t} IS DISTINCT FROM {t}",
        "{s} < {s}",
        *(f"{{{ty}}} {word} {{{ty}}} AND {{{ty}}}" for word in ("BETWEEN", "NOT BETWEEN") for ty in "bi"),
        *(f"{{{ty}}} {word} ({{{ty}}}, {{{ty}}})" for word in ("IN", "NOT IN") for ty in "bi"),
        "{b} IN (SELECT true)",
        "{b} = ANY (SELECT true)",
        "{i} < ALL (SELECT 2)",
        "{b} = ANY (ARRAY[true])",
        *(f"{{t}} {word} {{t}}" for word in MATCHES + PATTERN_SIGNS),
        "{t} LIKE {t} ESCAPE '!'",
        "{t} LIKE ANY (ARRAY['a%', 'b'])",
        "{t} NOT ILIKE ALL (ARRAY['a%', 'b'])",
        "{t} ~ ANY (ARRAY['^a', 'b$'])",
        "{a} @> {a}",
        "{a} <@ {a}",
        "{i}::boolean",
    ],
    "i": [
        *(f"{{i}} {sign} {{i}}" for sign in ("+", "-", "*", "/", "%", "^", "&", "|", "#", "<<", ">>")),
        *(f"{sign} {{i}}" for sign in ("-", "+", "~", "@")),
        "{b}::int",
        "{i}::bigint",
        "{a}[1]",
    ],
    "t": ["{t} || {t}", "{t} || {i}", "{b} || {t}", "{j} ->> 'k'", "{b}::text", "{i}::text", '{t} COLLATE "C"'],
    "j": ["{j} -> 'j'"],
    "a": ["{a} || {a}"],
    "s": ["{s} AT TIME ZONE 'Asia/Tokyo'", "{s} + INTERVAL '10 hours'"],
}

# The two differences that docs/sql.md lists: a pattern operator binds less tightly than `||`, and ESCAPE takes a
# literal.
SIGNS = "|".join(map(re.escape, PATTERN_SIGNS))
DOCUMENTED = re.compile(rf"\w ({SIGNS}) \w+ \|\||ESCAPE '!'( \|\||::)")

TYPES = {"b": "BOOLEAN", "i": "INT", "t": "TEXT", "j": "JSONB", "s": "TIMESTAMP"}
VALUES = {
    "b": ["true", "false", "NULL"],
    "i": ["1", "2", "3", "NULL"],
    "t": ["'a'", "'b'", "'A'", "'ab'", "'a%'", "'true'", "NULL"],
    "j": ["""'{"k": "a", "j": {"k": "b", "j": {"k": "ab"}}}'""", "NULL"],
    "s": ["'2024-01-01 00:00'", "'2024-01-01 09:30'", "NULL"],
}
# Columns of each type: two operators have up to five operands.
COLUMNS = 5
ROWS = 60
EXPRESSIONS_IN_A_QUERY = 50


def pairs():
    """Returns each operator with each other operator as one of its operands."""
    texts = {}
    for outer in itertools.chain(*OPERATORS.values()):
        for operand in re.finditer(r"\{(\w)\}", outer):
            for inner in OPERATORS[operand[1]]:
                texts[with_columns(outer[: operand.start()] + inner + outer[operand.end() :])] = None
    return [text for text in texts if not DOCUMENTED.search(text)]


def with_columns(pattern):
    numbers = itertools.count()
    return re.sub(r"\{(\w)\}", lambda operand: f"{operand[1]}{next(numbers)}", pattern)


def definitions():
    rng = random.Random(1)
    columns = [(f"{letter}{at}", letter) for letter in TYPES for at in range(COLUMNS)]
    rows = (", ".join([str(key), *(rng.choice(VALUES[letter]) for _, letter in columns)]) for key in range(ROWS))
    arrays = (f"ARRAY[coalesce(i{at}, 1)] AS a{at}" for at in range(COLUMNS))
    return [
        f"CREATE TABLE stored (id INT PRIMARY KEY, {', '.join(f'{name} {TYPES[letter]}' for name, letter in columns)})",
        f"INSERT INTO stored VALUES ({'), ('.join(rows)})",
        f"CREATE VIEW operands AS SELECT *, {', '.join(arrays)} FROM stored",
    ]


def query(texts):
    return f"SELECT id, {', '.join(f'({text}) AS c{at}' for at, text in enumerate(texts))} FROM operands"


def shown(value):
    """Normalizes a value: powers are doubles here and may be decimals in PostgreSQL, and JSON spacing differs."""
    if isinstance(value, (bool, str, list)) or value is None:
        return slt.show(value).replace(" ", "")
    return f"{float(value):.9g}"


def columns_of(rows):
    return [[shown(value) for value in column] for column in zip(*sorted(rows), strict=True)][1:]


@pytest.fixture(scope="module")
def instance(shared_factory):
    instance = shared_factory.cluster(1).start()[0]
    for statement in definitions():
        instance.sql(statement)
    return instance


@pytest.fixture(scope="module")
def expected(server):
    """Returns PostgreSQL's values for each expression that it accepts."""
    values = {}
    with server.connect("precedence") as connection:
        for statement in definitions():
            postgres.run(connection, statement)
        for text in pairs():
            try:
                [values[text]] = columns_of(postgres.run(connection, query([text])))
            except postgres.psycopg.Error:
                continue
    return values


def differences(instance, texts, expected):
    """Returns the expressions whose values differ from PostgreSQL's. A view is used, so each is also printed and
    reparsed."""
    try:
        instance.sql(f"CREATE VIEW pairs AS {query(texts)}")
        try:
            found = columns_of(instance.sql("SELECT * FROM pairs"))
        finally:
            instance.sql("DROP VIEW pairs")
    except DatabaseError as error:
        if len(texts) == 1:
            return [f"{texts[0]}: {error.args[1]}"]
        half = len(texts) // 2
        return differences(instance, texts[:half], expected) + differences(instance, texts[half:], expected)
    return [f"{text}: other values" for text, values in zip(texts, found, strict=True) if values != expected[text]]


@pytest.mark.slow
def test_every_pair_of_operators_groups_as_in_postgresql(instance, expected):
    texts = list(expected)
    assert len(texts) > len(pairs()) / 2, "most pairs are valid"
    wrong = []
    for start in range(0, len(texts), EXPRESSIONS_IN_A_QUERY):
        wrong += differences(instance, texts[start : start + EXPRESSIONS_IN_A_QUERY], expected)
    assert not wrong, f"{len(wrong)} of {len(texts)}:\n" + "\n".join(wrong)


def test_conditions_in_procedures_use_the_same_precedence(instance):
    instance.sql("CREATE TABLE kept (id INT PRIMARY KEY)")
    instance.sql("INSERT INTO kept VALUES (1), (2)")
    block = "DO $$ BEGIN IF true IS DISTINCT FROM true {} THEN DELETE FROM kept WHERE id = {}; END IF; END $$"
    instance.sql(block.format("AND false", 1))
    instance.sql(block.format("OR true", 2))
    assert instance.sql("SELECT id FROM kept") == [[1]]
