"""Cases of the kinds that other SQL databases have got wrong: cascades, upserts, queues and online constraints.

PostgreSQL gives the right values, except for schema changes beside open transactions, where it would wait.
"""

import itertools
import re

import pytest

from harness.errors import expect_error
from harness.transactions import READ_COMMITTED, REPEATABLE_READ, REPLICASETS, SERIALIZABLE, keys_across, outcome
from transactions.interleaving import Picodata, Postgres, Scenario
from transactions.scripts import compare

# The keys 1, 7 and 11 are on one replicaset, and 5, 10 and 23 on the other.
PLAIN = "CREATE TABLE p (id INT PRIMARY KEY, v INT); INSERT INTO p VALUES (1, 1), (5, 2), (7, 3), (10, 4);"
UNIQUE = """CREATE TABLE p (id INT PRIMARY KEY, u INT UNIQUE, v INT);
    INSERT INTO p VALUES (1, 1, 0), (5, 2, 0), (7, 3, 0);"""
LOCAL_UNIQUE = """CREATE TABLE p (id INT, n INT, u INT, PRIMARY KEY (id, n), UNIQUE (id, u)) DISTRIBUTED BY (id);
    INSERT INTO p VALUES (1, 1, 1), (1, 2, 2), (5, 1, 1), (5, 2, 2);"""
CASCADING = "CREATE TABLE c (id INT PRIMARY KEY, r INT REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);"

SCRIPTS = {
    "more keys shift than one round of actions has": f"""CREATE TABLE p (id INT PRIMARY KEY); {CASCADING}
        INSERT INTO p SELECT n FROM generate_series(1, 700) n; INSERT INTO c SELECT id, id FROM p;
        UPDATE p SET id = id - 1""",
    "two cascades change one referenced key in turn": f"""{PLAIN}
        CREATE TABLE c (id INT PRIMARY KEY, a INT REFERENCES p ON UPDATE CASCADE,
            b INT REFERENCES p ON UPDATE CASCADE, UNIQUE (a, b));
        CREATE TABLE g (id INT PRIMARY KEY, a INT, b INT, FOREIGN KEY (a, b) REFERENCES c (a, b) ON UPDATE CASCADE);
        INSERT INTO c VALUES (1, 1, 5); INSERT INTO g VALUES (5, 1, 5); UPDATE p SET id = id + 100""",
    "two keys of one child have different actions": f"""{PLAIN}
        CREATE TABLE c (id INT PRIMARY KEY, a INT REFERENCES p ON DELETE SET NULL ON UPDATE SET NULL,
            b INT REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
        INSERT INTO c VALUES (1, 5, 5), (5, 7, 7), (7, 1, 1);
        UPDATE p SET id = id, v = 0; UPDATE p SET id = id + 100 WHERE id < 7; DELETE FROM p WHERE id = 7""",
    "a deleted NULL key has no children": """
        CREATE TABLE p (id INT PRIMARY KEY, u INT UNIQUE, r INT REFERENCES p (u) ON DELETE CASCADE);
        INSERT INTO p VALUES (1, 4, NULL), (5, 6, 4), (7, NULL, 6); DELETE FROM p WHERE u = 6""",
    "an upsert cannot take a key from its children": f"""{UNIQUE}
        CREATE TABLE c (id INT PRIMARY KEY, r INT REFERENCES p (u)); INSERT INTO c VALUES (5, 1);
        ! INSERT INTO p VALUES (1, 9, 0) ON CONFLICT (id) DO UPDATE SET u = 9;
        ! INSERT INTO p VALUES (23, 1, 0) ON CONFLICT (u) DO UPDATE SET u = 9;
        ! UPDATE p SET u = NULL WHERE u = 1; UPDATE p SET id = 23 WHERE u = 1""",
    "an upsert has one unique value twice": f"""{UNIQUE}
        ! INSERT INTO p VALUES (11, 8, 0), (23, 8, 1) ON CONFLICT (id) DO UPDATE SET v = 1;
        INSERT INTO p VALUES (11, 8, 0), (23, 8, 1) ON CONFLICT (u) DO NOTHING""",
    "negative zero is zero": """CREATE TABLE p (id INT PRIMARY KEY, f DOUBLE PRECISION UNIQUE);
        CREATE TABLE c (id INT PRIMARY KEY, f DOUBLE PRECISION REFERENCES p (f) ON DELETE CASCADE);
        INSERT INTO p VALUES (1, 0); ! INSERT INTO p VALUES (5, CAST('-0' AS DOUBLE PRECISION));
        INSERT INTO c VALUES (5, CAST('-0' AS DOUBLE PRECISION)); DELETE FROM p""",
    "unique values change places around a savepoint": f"""{LOCAL_UNIQUE}
        BEGIN; UPDATE p SET u = 9 WHERE u = 1; UPDATE p SET u = 1 WHERE u = 2; SAVEPOINT s; DELETE FROM p WHERE u = 1;
        INSERT INTO p VALUES (1, 3, 1); ROLLBACK TO s; UPDATE p SET u = 2 WHERE u = 9; COMMIT""",
    "an old orphan can be updated": f"""{PLAIN} CREATE TABLE c (id INT PRIMARY KEY, r INT, v INT);
        INSERT INTO c VALUES (5, 99, 0); ALTER TABLE c ADD FOREIGN KEY (r) REFERENCES p NOT VALID;
        UPDATE c SET r = r, v = 1; UPDATE c SET id = id, v = 2""",
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_matches_postgresql(connect, reference, name):
    compare(connect(), reference, SCRIPTS[name])


def test_the_keys_of_this_file_are_on_alternating_replicasets(db):
    assert keys_across(db, REPLICASETS, 6) == [1, 5, 7, 10, 11, 23]


_NUMBERS = itertools.count(1)


def with_own_tables(text):
    return re.sub(r"\b[pc]\b", rf"race_\g<0>{next(_NUMBERS)}", text)


class Race(Scenario):
    """A scenario that begins with the statements that create its tables, and a `|`."""

    def __init__(self, text):
        setup, steps = with_own_tables(text).split("|")
        super().__init__(steps, keys=())
        self.setup = list(filter(str.strip, setup.split(";")))
        self.tables = re.findall(r"CREATE TABLE (\w+)", setup)


class _OwnTables:
    def reset(self, scenario):
        for text in scenario.setup:
            self.observer.sql(text)


class RacingPostgres(_OwnTables, Postgres):
    pass


class RacingPicodata(_OwnTables, Picodata):
    pass


TAKE = "UPDATE p SET v = 0 WHERE id IN (SELECT id FROM p WHERE v > 0 ORDER BY id LIMIT 1 FOR UPDATE {}) RETURNING id"
RACES = {
    "a cascade finds a child that commits while it waits": f"""{PLAIN} {CASCADING} |
        a: INSERT INTO c VALUES (5, 1), (1, 5); b: DELETE FROM p WHERE v = 1; x: UPDATE p SET id = 11 WHERE id = 5
        a: COMMIT; b: COMMIT""",
    "a cascade spares the children of a row that no longer matches": f"""{PLAIN} {CASCADING}
        INSERT INTO c VALUES (1, 1), (7, 5) |
        a: UPDATE p SET v = 50 WHERE id = 5; b: DELETE FROM p WHERE v < 10; a: COMMIT; b: COMMIT""",
    "a waiting DELETE does not hold its row": f"""{PLAIN} {CASCADING} | a: INSERT INTO c VALUES (1, 5)
        b: DELETE FROM p WHERE v = 2; a: UPDATE p SET v = 9 WHERE id = 5; a: COMMIT; b: COMMIT""",
    "a DELETE that waits for an update does not take a weaker lock first": f"""{PLAIN} |
        a: SELECT * FROM p WHERE id = 1 FOR KEY SHARE; b: UPDATE p SET v = 9 WHERE id = 1
        d: DELETE FROM p WHERE id <= 1 RETURNING *; a: UPDATE p SET v = v + 1 WHERE id = 1
        b: COMMIT; a: COMMIT; d: COMMIT""",
    "a waiting UPDATE of a referenced column does not hold its row": f"""{UNIQUE}
        CREATE TABLE c (id INT PRIMARY KEY, r INT REFERENCES p (u) ON UPDATE CASCADE) | a: INSERT INTO c VALUES (1, 2)
        b: UPDATE p SET u = 8 WHERE id = 5; a: UPDATE p SET v = 9 WHERE id = 5; a: COMMIT; b: COMMIT""",
    "assigning a key its own value does not wait for children": f"""{PLAIN} {CASCADING} |
        a: INSERT INTO c VALUES (1, 5); b: UPDATE p SET id = 5, v = 8 WHERE id = 5; a: COMMIT; b: COMMIT""",
    "a row that is deleted meanwhile does not move": f"""{PLAIN} |
        a: DELETE FROM p WHERE v = 1; b: UPDATE p SET id = id + 22 WHERE v < 3; a: COMMIT; b: COMMIT""",
    "workers that skip take different rows": f"""{PLAIN} |
        a: {TAKE.format("SKIP LOCKED")}; b: {TAKE.format("SKIP LOCKED")}; a: COMMIT; b: COMMIT""",
    "a worker that waits takes the next row": f"""{PLAIN} |
        a: {TAKE.format("")}; b: {TAKE.format("")}; a: COMMIT; b: COMMIT""",
    "ROLLBACK TO returns to the weaker lock": f"""{PLAIN} | a: SELECT * FROM p FOR KEY SHARE; a: SAVEPOINT s
        a: UPDATE p SET id = id + 100; b: SELECT * FROM p FOR SHARE; a: ROLLBACK TO s; b: COMMIT; x: DELETE FROM p
        a: COMMIT""",
    "an upsert updates a row that is inserted meanwhile": f"""{UNIQUE} | a: INSERT INTO p VALUES (11, 8, 1)
        b: INSERT INTO p VALUES (23, 8, 2) ON CONFLICT (u) DO UPDATE SET v = p.v + 10; a: COMMIT; b: COMMIT""",
    "DO NOTHING meets a row that is inserted meanwhile": f"""{LOCAL_UNIQUE} | a: INSERT INTO p VALUES (1, 3, 8)
        b: INSERT INTO p VALUES (1, 4, 8) ON CONFLICT DO NOTHING; a: COMMIT; b: COMMIT""",
    "a unique value is taken after it was found free": f"""{UNIQUE} | a: SELECT * FROM p WHERE u = 8
        b: SELECT * FROM p WHERE u = 8; a: INSERT INTO p VALUES (11, 8, 0); a: COMMIT
        b: INSERT INTO p VALUES (23, 8, 0); b: COMMIT""",
    "reads count after ROLLBACK TO": f"""{PLAIN} | a: SAVEPOINT s; a: SELECT * FROM p WHERE id = 5; a: ROLLBACK TO s
        b: SELECT * FROM p WHERE id = 1; a: UPDATE p SET v = 0 WHERE id = 1; b: UPDATE p SET v = 0 WHERE id = 5
        b: COMMIT; a: COMMIT""",
}
# The races that do not run at READ COMMITTED alone.
LEVELS_OF = {
    "an upsert updates a row that is inserted meanwhile": (READ_COMMITTED, REPEATABLE_READ),
    "DO NOTHING meets a row that is inserted meanwhile": (READ_COMMITTED, REPEATABLE_READ),
    "a unique value is taken after it was found free": (SERIALIZABLE,),
    "reads count after ROLLBACK TO": (SERIALIZABLE,),
}


@pytest.mark.parametrize(
    ("name", "level"), [(name, level) for name in RACES for level in LEVELS_OF.get(name, [READ_COMMITTED])]
)
def test_a_race_matches_postgresql(cluster, server, reference, name, level):
    race, picodata = Race(RACES[name]), RacingPicodata(cluster[:2])
    expected = RacingPostgres(server, reference).run(race, level)
    try:
        found = picodata.run(race, level, expected)
    finally:
        picodata.observer.close()
    assert found.steps == expected.steps
    assert found.tables == expected.tables


@pytest.mark.parametrize(
    ("change", "action", "expected"),
    [
        ("DELETE FROM p WHERE u = 1", "DO NOTHING", []),
        ("UPDATE p SET v = 9 WHERE u = 1", "DO UPDATE SET v = 1 WHERE p.v > 5", [[1, 9]]),
    ],
)
def test_an_upsert_that_changes_nothing_counts_as_before_an_open_change(db, connect, change, action, expected):
    """PostgreSQL waits instead; docs/transactions.md lists the difference."""
    upsert, query = f"INSERT INTO p VALUES (23, 1, 2) ON CONFLICT (u) {action}", "SELECT id, v FROM p WHERE u = 1"
    *setup, change, upsert, query = with_own_tables(f"{UNIQUE} {change}; {upsert}; {query}").split(";")
    for text in setup:
        db.sql(text)
    writer = connect().begin()
    assert writer.sql(change) == 1
    assert db.sql(upsert) == 0
    writer.sql("COMMIT")
    assert db.sql(query) == expected


ORPHANS = "SELECT * FROM c WHERE r NOT IN (SELECT id FROM p)"
# The tables, an open write, the schema changes beside it, and a query that must find nothing after its COMMIT.
SCHEMA_CHANGES = {
    "a foreign key and a new orphan": f"""{PLAIN} CREATE TABLE c (id INT PRIMARY KEY, r INT)
        | INSERT INTO c VALUES (1, 99) | ALTER TABLE c ADD FOREIGN KEY (r) REFERENCES p | {ORPHANS}""",
    "a second foreign key and a deleted parent": f"""{PLAIN}
        CREATE TABLE c (id INT PRIMARY KEY, other INT REFERENCES p, r INT); INSERT INTO c VALUES (5, 5, 1)
        | DELETE FROM p WHERE id = 1 | ALTER TABLE c ADD FOREIGN KEY (r) REFERENCES p | {ORPHANS}""",
    "a replaced foreign key and a deleted parent": f"""{PLAIN} CREATE TABLE c (id INT PRIMARY KEY, r INT,
        CONSTRAINT old FOREIGN KEY (r) REFERENCES p DEFERRABLE INITIALLY DEFERRED); INSERT INTO c VALUES (5, 1)
        | DELETE FROM p WHERE id = 1
        | ALTER TABLE c DROP CONSTRAINT old; ALTER TABLE c ADD FOREIGN KEY (r) REFERENCES p | {ORPHANS}""",
    "a global parent is deleted while its foreign key is dropped": f"""
        CREATE TABLE p (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY; INSERT INTO p VALUES (1);
        CREATE TABLE c (id INT PRIMARY KEY, r INT, CONSTRAINT k FOREIGN KEY (r) REFERENCES p)
        | INSERT INTO c VALUES (5, 1) | ALTER TABLE c DROP CONSTRAINT k; DELETE FROM p;
        ALTER TABLE c ADD CONSTRAINT k FOREIGN KEY (r) REFERENCES p | {ORPHANS}""",
    "the name of a deferred foreign key passes to a wider one": f"""{PLAIN} CREATE UNIQUE INDEX ON p (id, v);
        CREATE TABLE c (id INT PRIMARY KEY, r INT, v INT,
            CONSTRAINT k FOREIGN KEY (r) REFERENCES p DEFERRABLE INITIALLY DEFERRED); INSERT INTO c VALUES (5, 1, 1)
        | DELETE FROM p WHERE id = 1 | ALTER TABLE c DROP CONSTRAINT k;
        ALTER TABLE c ADD CONSTRAINT k FOREIGN KEY (r, v) REFERENCES p (id, v) | {ORPHANS}""",
    "a unique index and a new duplicate": f"""{PLAIN} | INSERT INTO p VALUES (23, 1) | CREATE UNIQUE INDEX ON p (v)
        | SELECT v FROM p GROUP BY v HAVING count(*) > 1""",
    "an expression index and a row without its key": f"""{PLAIN} | INSERT INTO p VALUES (23, 1)
        | CREATE INDEX ON p ((v + 1))
        | SELECT id FROM p WHERE v = 1 EXCEPT SELECT id FROM p WHERE v + 1 = 2""",
    "an index on a new column and rows without it": f"""{PLAIN} | UPDATE p SET v = 0
        | ALTER TABLE p ADD COLUMN w INT NOT NULL DEFAULT 7; CREATE INDEX ON p (w)
        | SELECT id FROM p EXCEPT SELECT id FROM p WHERE w = 7""",
}


@pytest.mark.parametrize("name", SCHEMA_CHANGES)
def test_an_open_write_cannot_break_a_new_constraint_or_index(db, connect, name):
    setup, write, changes, violations = with_own_tables(SCHEMA_CHANGES[name]).split("|")
    for text in filter(str.strip, setup.split(";")):
        db.sql(text)
    writer = connect().begin()
    assert writer.sql(write) > 0
    for text in changes.split(";"):
        db.sql(text)
    assert outcome(writer.sql, "COMMIT") in (0, "CONFLICT", "FOREIGN_KEY_VIOLATION")
    assert db.sql(violations) == []


@pytest.mark.no_errors
def test_checks_do_not_walk_over_all_rows_that_the_transaction_has_deleted(db, connect):
    """If each check did, these statements would exceed their timeout many times over."""
    count = 10_000
    db.sql("CREATE TABLE folders (id INT PRIMARY KEY)")
    db.sql("CREATE TABLE files (id INT PRIMARY KEY, folder INT REFERENCES folders)")
    db.sql(f"INSERT INTO folders SELECT n FROM generate_series(1, {count}) n")
    db.sql("INSERT INTO files SELECT id, id FROM folders")
    session = connect().begin()
    assert [session.sql("DELETE FROM files"), session.sql("DELETE FROM folders")] == [count, count]
    session.sql("COMMIT")
    assert db.sql("SELECT count(*) FROM folders") == [[0]]


def test_a_handle_among_the_fields_of_a_task_is_refused_with_its_right_place(db):
    assert "second argument" in expect_error("ARGUMENT", db.call, "task.submit", {"task": "x", "transaction": "1"})
