"""The names of tables and of result columns, beside PostgreSQL's."""

import pytest


@pytest.mark.parametrize(
    "query",
    [
        "SELECT * FROM Städte_Ü",
        "SELECT Städte_Ü.id FROM public.Städte_Ü",
        "SELECT max(s.id) AS id FROM Städte_Ü s JOIN t USING (id)",
        "SELECT id FROM Städte_Ü FOR UPDATE",
        "SELECT attnum::int AS id FROM pg_attribute WHERE attrelid = 'Städte_Ü'::regclass AND attnum > 0",
    ],
)
def test_a_table_with_capitals_beyond_ascii_is_found_without_quotes(both, query):
    both.query("CREATE TABLE Städte_Ü (id INT PRIMARY KEY)", "INSERT INTO Städte_Ü VALUES (1)")
    try:
        assert both.query(query)[1] == "D 1"
    finally:
        both.query("DROP TABLE Städte_Ü")


def test_a_column_of_nextval_has_that_name(both):
    both.query("CREATE SEQUENCE counter")
    try:
        found = both.query("SELECT nextval('counter'), (nextval('counter'))::int, (SELECT nextval('counter'))")
        assert found[0] == "T nextval:20 nextval:23 nextval:20"
        both.run("SELECT nextval('counter')")
        assert "T nextval:20" in both.sync()
    finally:
        both.query("DROP SEQUENCE counter")
