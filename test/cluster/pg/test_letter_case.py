"""Letters have the cases of Unicode 17 in every place, so that stored keys stay right with a newer compiler."""

import pytest

# Unicode 18 gives the first letter the second as its capital.
SMALL, CAPITAL = "\u0277", "\ua7dd"
WORD = f"{SMALL}é{CAPITAL}É"
CALLS = {"upper(s)": f"{SMALL}É{CAPITAL}É", "lower(s)": f"{SMALL}é{CAPITAL}é", "initcap(left(s, 2))": f"{SMALL}é"}


@pytest.mark.parametrize("protocol", ["postgresql", "iproto"])
@pytest.mark.parametrize("call", CALLS)
def test_queries_and_definitions(pg_cluster, conn, protocol, call):
    db, expected = pg_cluster[0], CALLS[call]
    run = conn.execute if protocol == "postgresql" else db.sql
    run("DROP TABLE IF EXISTS words")
    run(f"CREATE TABLE words (id INT PRIMARY KEY, s TEXT, stored TEXT GENERATED ALWAYS AS ({call}) STORED)")
    run(f"CREATE INDEX ON words ({call})")
    run(f"INSERT INTO words (id, s) VALUES (1, '{WORD}'), (2, 'a'), (3, NULL)")
    query = f"SELECT stored, {call} FROM words WHERE {call} = '{expected}'"
    assert conn.execute(query).fetchall() == [(expected, expected)]
    assert db.sql(query) == db.sql(query, executor="datafusion") == [[expected, expected]]
    assert db.sql(f"SELECT {call} FROM (VALUES ('{WORD}')) AS v (s)", executor="datafusion") == [[expected]]
