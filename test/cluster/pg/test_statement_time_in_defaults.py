"""`statement_timestamp()` in a default is the start of the statement, also within a transaction."""

import pytest

from pg.comparison import execute_in_both, outcome

SCHEMA = """CREATE TABLE event (id int PRIMARY KEY, began timestamptz, at timestamptz DEFAULT statement_timestamp(),
    later timestamptz DEFAULT statement_timestamp() + interval '1 hour', opened timestamptz DEFAULT now());
CREATE PROCEDURE add(n int, t timestamptz) LANGUAGE sql AS 'INSERT INTO event (id, began) VALUES (n, t)'"""
WRITES = [
    "INSERT INTO event (id, began) VALUES (1, statement_timestamp())",
    "INSERT INTO event (id, began) VALUES (2, statement_timestamp())",
    "INSERT INTO event (id, began) SELECT n, statement_timestamp() FROM generate_series(3, 5) n",
    "UPDATE event SET began = statement_timestamp(), at = DEFAULT, later = DEFAULT WHERE id = 1",
    "CALL add(6, statement_timestamp())",
]
CHECK = """SELECT count(*) FROM event
    WHERE at = began AND later = began + interval '1 hour' AND opened = now() AND at > now()"""


@pytest.mark.parametrize("zone", ["UTC", "Asia/Tokyo"])
def test_each_write_has_its_own_time(pair, zone):
    execute_in_both(pair, f"{SCHEMA};\nSET TIME ZONE '{zone}'")
    for connection in pair:
        with connection.transaction():
            for write in WRITES:
                connection.execute(write)
            assert outcome(connection, CHECK) == [[b"6"]]


def test_a_transaction_begins_with_its_first_statement(pair):
    execute_in_both(pair, SCHEMA)
    for connection in pair:
        assert outcome(connection, "SELECT now() = statement_timestamp()") == [[b"t"]]
        connection.execute(f"BEGIN; {WRITES[0]}; COMMIT; {WRITES[2]}")
        connection.execute(WRITES[1])
        assert outcome(connection, "SELECT count(*) FROM event WHERE at = opened") == [[b"5"]]
