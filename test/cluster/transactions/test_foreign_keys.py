"""Foreign keys behave as in PostgreSQL wherever their rows are, and no writer can leave an orphan."""

import collections
import itertools
import random

import pytest

from harness.errors import error_of, expect_error
from harness.programs import deploy, run
from harness.soak import short_and_long
from harness.transactions import is_error, outcome, run_together, wait_no_locks
from transactions.scripts import compare

GLOBAL = "DISTRIBUTED GLOBALLY"
PLACEMENTS = {
    "sharded": ("", ""),
    "global parent": (GLOBAL, ""),
    "global child": ("", GLOBAL),
    "both global": (GLOBAL, GLOBAL),
}
ACTIONS = ("NO ACTION", "RESTRICT", "CASCADE", "SET NULL", "SET DEFAULT")
SINGLE_COLUMN = """CREATE TABLE p (id INT PRIMARY KEY, v INT) {parent};
    CREATE TABLE c (id INT PRIMARY KEY, ref INT DEFAULT 1 REFERENCES p ON DELETE {action} ON UPDATE {action}) {child};
    INSERT INTO p VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0);
    INSERT INTO c VALUES (1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 2), (7, NULL);
    ! INSERT INTO c VALUES (8, 1), (9, 9); ! UPDATE c SET ref = ref + 3; UPDATE p SET id = id, v = 1;
    DELETE FROM p WHERE id = 5; {blocked} UPDATE p SET id = 30 WHERE id = 3; {blocked} DELETE FROM p WHERE id IN (2, 4);
    {no_default} DELETE FROM p WHERE id = 1"""


@pytest.mark.parametrize(("action", "placement"), list(itertools.product(ACTIONS, PLACEMENTS)))
def test_each_action_matches_postgresql(connect, reference, action, placement):
    parent, child = PLACEMENTS[placement]
    blocked, no_default = ("!" * (action in group) for group in (ACTIONS[:2], (*ACTIONS[:2], "SET DEFAULT")))
    script = SINGLE_COLUMN.format(parent=parent, child=child, action=action, blocked=blocked, no_default=no_default)
    compare(connect(), reference, script)


PARENT = "CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1), (2), (3);"
SCRIPTS = {
    "in one bucket": f"""{PARENT}
        CREATE TABLE c (ref INT REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE, n INT, PRIMARY KEY (ref, n))
            DISTRIBUTED BY (ref);
        INSERT INTO c VALUES (1, 1), (1, 2), (2, 1), (3, 1); ! INSERT INTO c VALUES (4, 1);
        ! UPDATE c SET ref = 9 WHERE ref = 3; UPDATE p SET id = id + 10; DELETE FROM p WHERE id = 11""",
    "composite": """CREATE TABLE p (a INT, b TEXT, PRIMARY KEY (a, b)); INSERT INTO p VALUES (1, 'x'), (2, 'y');
        CREATE TABLE c (id INT PRIMARY KEY, b TEXT, a INT,
            FOREIGN KEY (b, a) REFERENCES p (b, a) ON UPDATE CASCADE ON DELETE SET NULL);
        INSERT INTO c VALUES (1, 'x', 1), (2, 'y', 2), (3, NULL, 9); ! INSERT INTO c VALUES (4, 'x', 2);
        ! UPDATE c SET b = 'x' WHERE id = 3; UPDATE p SET b = 'z' WHERE a = 1; DELETE FROM p WHERE a = 2""",
    "MATCH FULL": """CREATE TABLE p (a INT, b INT, PRIMARY KEY (a, b)); INSERT INTO p VALUES (1, 2);
        CREATE TABLE c (id INT PRIMARY KEY, a INT, b INT, FOREIGN KEY (a, b) REFERENCES p MATCH FULL);
        INSERT INTO c VALUES (1, 1, 2), (2, NULL, NULL); ! INSERT INTO c VALUES (3, 1, NULL);
        ! UPDATE c SET a = NULL""",
    "to a unique column": """CREATE TABLE p (id INT PRIMARY KEY, code TEXT UNIQUE);
        CREATE TABLE c (id INT PRIMARY KEY, code TEXT REFERENCES p (code) ON UPDATE CASCADE);
        INSERT INTO p VALUES (1, 'x'), (2, NULL); INSERT INTO c VALUES (1, 'x'), (2, NULL);
        ! INSERT INTO c VALUES (3, 'y'); UPDATE p SET id = 7 WHERE id = 1; UPDATE p SET code = 'y' WHERE id = 7;
        DELETE FROM p WHERE id = 2; ! DELETE FROM p""",
    "other integer types": f"""{PARENT} CREATE TABLE c (id INT PRIMARY KEY, ref BIGINT REFERENCES p);
        INSERT INTO c VALUES (1, 2); ! INSERT INTO c VALUES (2, 4294967298); ! DELETE FROM p WHERE id = 2""",
    "exact numbers of one scale": """CREATE TABLE p (id DECIMAL(20,0) PRIMARY KEY, u DECIMAL(12,2) UNIQUE);
        CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p ON UPDATE CASCADE, u DECIMAL(4,2) REFERENCES p (u));
        INSERT INTO p VALUES (1, 1.5), (4294967298, 1000); INSERT INTO c VALUES (1, 1, 1.5);
        ! INSERT INTO c VALUES (2, 2, NULL); ! INSERT INTO c VALUES (2, NULL, 1.51); DELETE FROM p WHERE id > 1;
        UPDATE p SET id = 7; ! UPDATE p SET u = 2; ! DELETE FROM p""",
    "to a unique key with NULLs": """CREATE TABLE p (a INT, b INT, UNIQUE (a, b));
        CREATE TABLE c (a INT, b INT, FOREIGN KEY (a, b) REFERENCES p (a, b));
        INSERT INTO p VALUES (1, 1), (1, NULL), (1, NULL); INSERT INTO c VALUES (1, 1), (1, NULL);
        ! INSERT INTO p VALUES (1, 1); DELETE FROM p WHERE b IS NULL; ! DELETE FROM p""",
    "ON DELETE sets some columns": """CREATE TABLE p (shop INT, id INT, PRIMARY KEY (shop, id)) DISTRIBUTED BY (shop);
        CREATE TABLE c (shop INT, id INT, a INT, b INT DEFAULT 1, PRIMARY KEY (shop, id),
            FOREIGN KEY (shop, a) REFERENCES p ON DELETE SET NULL (a) ON UPDATE CASCADE,
            FOREIGN KEY (b, shop) REFERENCES p (id, shop) ON DELETE SET DEFAULT (b, b)) DISTRIBUTED BY (shop);
        INSERT INTO p VALUES (5, 1), (5, 2), (5, 3); INSERT INTO c VALUES (5, 1, 2, 3), (5, 2, 3, 2);
        DELETE FROM p WHERE id = 2; DELETE FROM p WHERE id = 3; ! DELETE FROM p""",
    "to itself": """CREATE TABLE p (id INT PRIMARY KEY, up INT REFERENCES p);
        INSERT INTO p VALUES (3, 2), (2, 1), (1, 1); ! INSERT INTO p VALUES (4, 5); ! DELETE FROM p WHERE id = 2;
        UPDATE p SET id = id + 10, up = up + 10; DELETE FROM p""",
    "a cascade in a cycle of rows": """CREATE TABLE p (id INT PRIMARY KEY, up INT REFERENCES p ON DELETE CASCADE);
        INSERT INTO p VALUES (1, 4), (2, 1), (3, 2), (4, 3), (5, 4), (6, 6), (7, NULL);
        DELETE FROM p WHERE id = 2; DELETE FROM p WHERE id = 6""",
    "a cascade in a cycle of tables": """CREATE TABLE p (id INT PRIMARY KEY, ref INT);
        CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p ON DELETE CASCADE);
        ALTER TABLE p ADD FOREIGN KEY (ref) REFERENCES c ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED;
        BEGIN; INSERT INTO p VALUES (1, 2), (2, 1), (3, NULL); INSERT INTO c VALUES (1, 1), (2, 2); COMMIT;
        DELETE FROM c WHERE id = 1""",
    "a cascade that is refused further down": f"""{PARENT}
        CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p ON DELETE CASCADE);
        CREATE TABLE g (id INT PRIMARY KEY, ref INT REFERENCES c);
        INSERT INTO c VALUES (1, 1), (2, 1), (3, 2); INSERT INTO g VALUES (1, 2);
        ! DELETE FROM p; DELETE FROM p WHERE id > 1""",
    "an action that violates another constraint": f"""{PARENT}
        CREATE TABLE c (id INT PRIMARY KEY,
            ref INT NOT NULL CHECK (ref < 9) REFERENCES p ON DELETE SET NULL ON UPDATE CASCADE);
        INSERT INTO c VALUES (1, 1); ! DELETE FROM p; ! UPDATE p SET id = 9 WHERE id = 1""",
    "deferred": f"""{PARENT} CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p DEFERRABLE INITIALLY DEFERRED);
        ! INSERT INTO c VALUES (1, 4); BEGIN; INSERT INTO c VALUES (1, 4); ! COMMIT;
        BEGIN; INSERT INTO c VALUES (1, 4), (2, 5); INSERT INTO p VALUES (4); DELETE FROM c WHERE id = 2; COMMIT;
        BEGIN; DELETE FROM p; INSERT INTO p VALUES (4); COMMIT; BEGIN; DELETE FROM p; ! COMMIT;
        BEGIN; SAVEPOINT s; INSERT INTO c VALUES (3, 9); ROLLBACK TO s; COMMIT;
        BEGIN; INSERT INTO c VALUES (3, 9); SAVEPOINT s; DELETE FROM c; ROLLBACK TO s; ! COMMIT""",
    "SET CONSTRAINTS": f"""{PARENT}
        CREATE TABLE c (id INT PRIMARY KEY, a INT CONSTRAINT later REFERENCES p DEFERRABLE, b INT REFERENCES p);
        BEGIN; ! INSERT INTO c VALUES (1, 4, 1); ROLLBACK;
        BEGIN; SET CONSTRAINTS later DEFERRED; INSERT INTO c VALUES (1, 4, 1); INSERT INTO p VALUES (4); COMMIT;
        BEGIN; SET CONSTRAINTS ALL DEFERRED; ! INSERT INTO c VALUES (2, 1, 5); ROLLBACK;
        BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO c VALUES (2, 5, 1);
        ! SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK""",
    "ALTER CONSTRAINT": f"""{PARENT} CREATE TABLE c (id INT PRIMARY KEY, ref INT CONSTRAINT link REFERENCES p);
        INSERT INTO c VALUES (1, 1); ALTER TABLE c ALTER CONSTRAINT link DEFERRABLE INITIALLY DEFERRED;
        BEGIN; INSERT INTO c VALUES (2, 4); INSERT INTO p VALUES (4); COMMIT; BEGIN; DELETE FROM p; ! COMMIT;
        ALTER TABLE c ALTER CONSTRAINT link NOT DEFERRABLE;
        BEGIN; SET CONSTRAINTS ALL DEFERRED; ! INSERT INTO c VALUES (3, 5); ROLLBACK; ! DELETE FROM p""",
    "RESTRICT is never deferred": f"""{PARENT}
        CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p ON DELETE RESTRICT DEFERRABLE INITIALLY DEFERRED);
        INSERT INTO c VALUES (1, 1); BEGIN; ! DELETE FROM p; ROLLBACK""",
    "added to a table with rows": f"""{PARENT} CREATE TABLE c (id INT PRIMARY KEY, ref INT);
        INSERT INTO c VALUES (1, 1), (2, 9); ! ALTER TABLE c ADD CONSTRAINT link FOREIGN KEY (ref) REFERENCES p;
        INSERT INTO c VALUES (3, 8); ALTER TABLE c ADD CONSTRAINT link FOREIGN KEY (ref) REFERENCES p NOT VALID;
        ! INSERT INTO c VALUES (4, 8); ! DELETE FROM p; ! ALTER TABLE c VALIDATE CONSTRAINT link;
        DELETE FROM c WHERE ref > 3; ALTER TABLE c VALIDATE CONSTRAINT link;
        ALTER TABLE c DROP CONSTRAINT link; DELETE FROM p""",
    "ON CONFLICT": f"""{PARENT} CREATE TABLE c (id INT PRIMARY KEY, ref INT REFERENCES p); INSERT INTO c VALUES (1, 1);
        INSERT INTO c VALUES (1, 9) ON CONFLICT DO NOTHING;
        ! INSERT INTO c VALUES (1, 9) ON CONFLICT (id) DO UPDATE SET ref = excluded.ref;
        INSERT INTO c VALUES (1, 9) ON CONFLICT (id) DO UPDATE SET ref = 2""",
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_matches_postgresql(connect, reference, name):
    compare(connect(), reference, SCRIPTS[name])


# The primary key and the placement of the child, and the placement of the parent.
LAYOUTS = {
    "local": ("PRIMARY KEY (ref, id)) DISTRIBUTED BY (ref)", ""),
    "remote": ("PRIMARY KEY (id))", ""),
    "global": ("PRIMARY KEY (id))", GLOBAL),
}
NUMBERS = itertools.count(1)


def create_family(db, layout, action="NO ACTION"):
    """Creates a parent with the rows 1 to 3 and an empty child, and returns their names."""
    number, (ending, placement) = next(NUMBERS), LAYOUTS[layout]
    parent, child = f"parent{number}", f"child{number}"
    db.sql(f"CREATE TABLE {parent} (id INT PRIMARY KEY, v INT) {placement}")
    db.sql(f"CREATE TABLE {child} (id INT, ref INT REFERENCES {parent} ON DELETE {action}, {ending}")
    db.sql(f"INSERT INTO {parent} VALUES (1, 0), (2, 0), (3, 0)")
    body = f"BEGIN IF k > 0 THEN INSERT INTO {child} VALUES (k, r); END IF; END"
    db.sql(f"CREATE PROCEDURE add_{child}(k INT, r INT) LANGUAGE plpgsql AS $$ {body} $$")
    return parent, child


@pytest.mark.parametrize("layout", LAYOUTS)
def test_crud_and_procedures_are_checked(db, connect, layout):
    parent, child = create_family(db, layout)
    session = connect()
    assert session.crud("insert", child, [1, 1]) == [[1, 1]]
    session.sql(f"CALL add_{child}(2, 2)")
    for refused in (
        (session.crud, "insert", child, [3, 9]),
        (session.crud, "replace", child, [1, 9]),
        (session.crud, "upsert", child, [3, 9], []),
        (session.crud, "insert_many", child, [[3, 9]]),
        (session.crud, "delete", parent, 1),
        (session.sql, f"CALL add_{child}(3, 9)"),
        (session.sql, f"BEGIN; INSERT INTO {child} VALUES (3, 3); DELETE FROM {parent} WHERE id = 3; COMMIT"),
    ):
        assert child in expect_error("FOREIGN_KEY_VIOLATION", *refused), refused
    assert session.crud("replace", parent, [1, 5]) + session.crud("delete", parent, 3) == [[1, 5], [3, 0]]
    assert db.sql(f"SELECT * FROM {child} ORDER BY id") == [[1, 1], [2, 2]]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_crud_delete_cascades(db, connect, layout):
    parent, child = create_family(db, layout, "CASCADE")
    db.sql(f"INSERT INTO {child} VALUES (1, 1), (2, 1), (3, 1), (4, 2)")
    assert connect().crud("delete", parent, 1) == [[1, 0]]
    assert db.sql(f"SELECT * FROM {child}") == [[4, 2]]


def test_a_task_handler_is_checked_in_its_bucket_and_refused_elsewhere(db):
    deploy(db, "w", "function role.tasks.insert(tx, name, row) tx.insert(name, row) end")
    (parent, local), (_, remote) = create_family(db, "local"), create_family(db, "remote")
    tasks = [(local, 1), (local, 9), (remote, 1)]
    done = [run(db, "w.insert", key, child, [key, key], table=parent, attempts=1) for child, key in tasks]
    assert [task["state"] for task in done] == ["done", "dead", "dead"]
    assert "FOREIGN_KEY_VIOLATION" in done[1]["error"]
    assert [db.sql(f"SELECT * FROM {child}") for child in (local, remote)] == [[[1, 1]], []]


def test_a_referenced_table_cannot_be_dropped_or_truncated(db):
    parent, child = create_family(db, "remote")
    db.sql(f"INSERT INTO {child} VALUES (1, 1)")
    for refused in (
        (db.sql, f"DROP TABLE {parent}"),
        (db.sql, f"TRUNCATE TABLE {parent}"),
        (db.call, "crud.truncate", parent),
    ):
        assert child in error_of(*refused).message
    db.sql(f"DROP TABLE {child}")
    assert db.sql(f"DELETE FROM {parent}") == 3
    db.sql(f"DROP TABLE {parent}")


@short_and_long("rounds", 25, 1500)
@pytest.mark.parametrize(("layout", "action"), list(itertools.product(LAYOUTS, ["NO ACTION", "CASCADE"])))
def test_concurrent_writers_leave_no_orphan(db, connect, layout, action, rounds):
    parent, child = create_family(db, layout, action)
    ids, results = itertools.count(1), []

    def writer(*actions):
        session = connect()

        def step(number):
            result = outcome(actions[number % len(actions)], session, random.randint(1, 3))
            results.append(result if is_error(result) else "done")

        return step

    def adder():
        return writer(
            lambda session, key: session.sql(f"INSERT INTO {child} VALUES (?, ?)", next(ids), key),
            lambda session, key: session.crud("insert", child, [next(ids), key]),
            lambda session, key: session.sql(f"CALL add_{child}(?, ?)", next(ids), key),
        )

    remover = writer(
        lambda session, key: session.sql(f"DELETE FROM {child}"),
        lambda session, key: session.sql(f"DELETE FROM {parent} WHERE id = ?", key),
        lambda session, key: session.crud("delete", parent, key),
        lambda session, key: session.crud("replace", parent, [key, 0]),
    )
    reader = connect()

    def check(_):
        assert reader.sql(f"SELECT * FROM {child} WHERE ref NOT IN (SELECT id FROM {parent})") == []

    # Rows of global tables have no locks, so contention on them is an error.
    allowed = {"done", "FOREIGN_KEY_VIOLATION", *(["CONFLICT"] if layout == "global" else [])}
    try:
        run_together([adder(), adder(), remover, check], rounds)
        check(None)
    finally:
        assert set(results) <= allowed, collections.Counter(results)
    assert "done" in results, collections.Counter(results)


@short_and_long("count", 2000, 200_000)
def test_a_cascade_deletes_many_rows(db, count):
    parent, child = create_family(db, "remote", "CASCADE")
    db.sql(f"INSERT INTO {child} SELECT n, 1 FROM generate_series(1, {count}) AS numbers (n)")
    db.sql(f"INSERT INTO {child} VALUES (0, 2)")
    assert db.sql(f"DELETE FROM {parent} WHERE id = 1") == 1
    assert db.sql(f"SELECT * FROM {child}") == [[0, 2]]
    wait_no_locks(db)


def test_an_import_keeps_children_that_precede_their_parents_when_other_rows_fail(db):
    db.sql("CREATE TABLE staff (id INT PRIMARY KEY, boss INT REFERENCES staff)")
    result = db.call("import_rows", "staff", [[1, 3], [2, 99], [3, 5], [4, 2], [5, 6], [6, None], [6, 1]])
    assert [error["row"] for error in result["errors"]] == [2, 4, 7]
    assert db.sql("SELECT * FROM staff ORDER BY id") == [[1, 3], [3, 5], [5, 6], [6, None]]
