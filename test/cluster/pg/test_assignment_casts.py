"""A value that is stored in a column of another type is converted alike, whichever statement stores it."""

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

VALUES = {
    "bool": "true",
    "int2": "2",
    "int4": "70000",
    "int8": "5000000000",
    "numeric": "2.50",
    "numeric(6,2)": "-3.5",
    "real": "2.5",
    "float8": "0.1234567890123456",
    "text": "ab ",
    "varchar(40)": "ab ",
    "char(40)": "ab",
    "bytea": "a\\000",
    "uuid": "6ba7b810-9dad-11d1-80b4-00c04fd430c8",
    "date": "2024-11-03",
    "time": "01:30:00.5",
    "timestamp": "2024-11-03 01:30",
    "timestamptz": "2024-11-03 02:30Z",
    "interval": "1 day 02:30",
    "inet": "::1",
    "json": '{"b":1,  "a":2}',
    "jsonb": '{"b":1,  "a":2}',
    "bit(3)": "101",
    "varbit": "101",
    "mood": "ok",
}
TYPES = [*VALUES, *(f"{ty}[]" for ty in VALUES)]
PLACES = {
    "select list": "INSERT INTO target (id, c{to}) SELECT id, c{of} FROM source RETURNING c{to}",
    "window": "INSERT INTO target (id, c{to}) SELECT rank() OVER (), c{of} FROM source RETURNING c{to}",
    "variable": "SELECT store{of}({to})",
}


def literal(ty):
    return f"ARRAY['{VALUES[ty[:-2]]}', NULL]::{ty}" if ty.endswith("[]") else f"'{VALUES[ty]}'"


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("place", PLACES)
def test_each_assignment_cast_has_the_value_of_postgresql(pair, place):
    columns = ", ".join(f"c{at} {ty}" for at, ty in enumerate(TYPES))
    execute_in_both(
        pair,
        f"""CREATE TYPE mood AS ENUM ('ok');
        CREATE TABLE source (id int PRIMARY KEY, {columns});
        CREATE TABLE target (id int, {columns});
        INSERT INTO source VALUES (1, {", ".join(map(literal, TYPES))});
        SET TIME ZONE 'America/New_York';
        SET IntervalStyle = iso_8601;
        SET bytea_output = escape""",
    )
    for of, ty in enumerate(TYPES if place == "variable" else []):
        steps = [
            f"WHEN {to} THEN INSERT INTO target (c{to}) VALUES (x) RETURNING format('%s', c{to}) INTO v;"
            for to in range(len(TYPES))
        ]
        body = f"DECLARE x {ty} := {literal(ty)}; v text; BEGIN CASE k {' '.join(steps)} END CASE; RETURN v; END"
        for session in pair:
            session.execute(f"CREATE FUNCTION store{of}(k int) RETURNS text LANGUAGE plpgsql AS $$ {body} $$".encode())
    differences = []
    for of, source in enumerate(TYPES):
        for to, target in enumerate(TYPES):
            text = PLACES[place].format(of=of, to=to)
            expected = outcome(pair[1], text)
            # picodata also converts some pairs for which PostgreSQL has no cast.
            if expected != "42804" and (found := outcome(pair[0], text)) != expected:
                differences.append(f"{source} to {target}: {found}, but PostgreSQL gives {expected}")
    assert not differences, "\n".join(differences)


def test_a_computed_array_keeps_its_text(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, s text)")
    sources = [
        "indkey FROM pg_index WHERE indrelid = 't'::regclass",
        "conkey FROM pg_constraint WHERE conrelid = 't'::regclass",
        "ARRAY[1 / 3.0, 2.0, 1e50]",
        "array_agg(x / 3.0) FROM generate_series(1, 3) x",
        "ARRAY[[1, 2], [3, 4]]",
        "ARRAY[ROW(1, 'a b')]",
        "NULL::int[]",
    ]
    assert_same(pair, [f"INSERT INTO t SELECT {key}, {source} RETURNING s" for key, source in enumerate(sources)])


def test_an_array_of_char_is_sent_with_its_padding(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, c char(3)[])")
    texts = [
        "INSERT INTO t VALUES (1, '{é,NULL,abc}') RETURNING *",
        "SELECT c FROM t WHERE id = 1",
        "UPDATE t SET c = '{b}' RETURNING c, id + 1",
        "DELETE FROM t RETURNING c",
    ]
    assert_same(pair, [(text, None, is_binary) for is_binary in (False, True) for text in texts])
