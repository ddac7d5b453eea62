"""A column of any key can get a new type, and foreign keys compare CHAR with other strings as PostgreSQL does."""

import concurrent.futures
import itertools

import pytest

from migrations.sessions import sqlstate
from migrations.side_by_side import compare, in_both_modes

SCRIPTS = {
    "primary_key": """
        CREATE TABLE p (id int PRIMARY KEY, v int UNIQUE, w int, UNIQUE (w, id))
        INSERT INTO p SELECT g, g, g FROM generate_series(1, 40) g

        INSERT INTO p VALUES (41, 41, 41)
        ALTER TABLE p ALTER id TYPE int USING id / 2 -- 23505
        ALTER TABLE p ALTER id TYPE int USING nullif(id, 7) -- 23502
        ALTER TABLE p ALTER id TYPE varchar(1) -- 22001
        ALTER TABLE p ALTER id TYPE bigint USING 42 - id
        DELETE FROM p WHERE id = 3
        ALTER TABLE p ALTER id TYPE text, ALTER v TYPE text USING 'v' || id

        SELECT * FROM p WHERE id IN ('1', '2', '3', '17')
        INSERT INTO p VALUES ('17', 'x') -- 23505
        INSERT INTO p VALUES ('x', 'v17') -- 23505
        INSERT INTO p VALUES (NULL, 'x') -- 23502
        INSERT INTO p VALUES ('5'), ('y') ON CONFLICT (id) DO UPDATE SET w = 0 RETURNING *
        UPDATE p SET id = 'z' WHERE id = '9'
        SELECT id, w FROM p GROUP BY id""",
    "compound_key": """
        CREATE TABLE p (a uuid, b char(4), v int, PRIMARY KEY (a, b))
        INSERT INTO p SELECT md5(g::text)::uuid, g, g FROM generate_series(1, 20) g

        ALTER TABLE p ALTER a TYPE text, ALTER b TYPE varchar(3)
        ALTER TABLE p ALTER a TYPE uuid USING a::uuid

        SELECT v FROM p WHERE a = md5('3')::uuid AND b = '3'
        ALTER TABLE p DROP CONSTRAINT p_pkey, ADD PRIMARY KEY (v)""",
    "unique_keys": """
        CREATE TABLE p (id int PRIMARY KEY, name varchar(80) UNIQUE, mail text, n numeric(4,1) UNIQUE)
        CREATE UNIQUE INDEX by_mail ON p (lower(mail)) WHERE id > 0
        CREATE TABLE keyless (code int NOT NULL UNIQUE)
        INSERT INTO p SELECT g, 'n' || g, 'M' || g, g / 2.0 FROM generate_series(1, 20) g
        INSERT INTO keyless SELECT id FROM p

        ALTER TABLE p ALTER name TYPE text USING left(name, 2) -- 23505
        ALTER TABLE p ALTER mail TYPE text USING left(mail, 2) -- 23505
        ALTER TABLE p ALTER n TYPE int -- 23505
        ALTER TABLE p ALTER name TYPE varchar(2) -- 22001
        ALTER TABLE p ALTER name TYPE varchar(40), ALTER mail TYPE varchar(9)
        ALTER TABLE keyless ALTER code TYPE int USING code / 2 -- 23505
        ALTER TABLE keyless ALTER code TYPE text

        INSERT INTO p VALUES (30, 'n3') -- 23505
        INSERT INTO p VALUES (30, 'x', 'm3') -- 23505
        INSERT INTO keyless VALUES ('3') -- 23505
        INSERT INTO p VALUES (30, 'n3') ON CONFLICT (name) DO UPDATE SET n = 99""",
    "foreign_keys": """
        CREATE TABLE p (id bigint PRIMARY KEY, code text UNIQUE)
        CREATE TABLE c (id int PRIMARY KEY, p bigint REFERENCES p ON DELETE CASCADE, code text REFERENCES p (code))
        INSERT INTO p SELECT g, 'c' || g FROM generate_series(1, 20) g
        INSERT INTO c SELECT id, id, code FROM p WHERE id < 19

        ALTER TABLE p ALTER id TYPE text -- 42804
        ALTER TABLE c ALTER code TYPE int USING id -- 42804
        ALTER TABLE p ALTER id TYPE int USING id + 1 -- 23503
        ALTER TABLE c ALTER p TYPE int USING p + 9 -- 23503
        ALTER TABLE p ALTER code TYPE text USING upper(code) -- 23503
        ALTER TABLE c ALTER p TYPE int USING p + 1
        ALTER TABLE p ALTER id TYPE numeric(9,2), ALTER code TYPE varchar(5)
        ALTER TABLE c ALTER code TYPE char(6)

        INSERT INTO p VALUES (2.4)
        DELETE FROM p WHERE id IN (2.4, 19)
        DELETE FROM p WHERE id = 1 -- 23503
        INSERT INTO c VALUES (50, 50) -- 23503
        INSERT INTO c VALUES (50, 1, 'no') -- 23503
        INSERT INTO c VALUES (50, 1, 'c2')""",
    "both_ends": """
        CREATE TABLE p (id int PRIMARY KEY, up int REFERENCES p ON UPDATE CASCADE DEFERRABLE INITIALLY DEFERRED)
        CREATE TABLE c (n bigint PRIMARY KEY, up bigint)
        INSERT INTO p SELECT g, nullif(g / 2, 0) FROM generate_series(1, 20) g
        INSERT INTO c VALUES (1, 99)
        ALTER TABLE c ADD FOREIGN KEY (up) REFERENCES c NOT VALID

        ALTER TABLE p ALTER id TYPE text, ALTER up TYPE text USING 'n' || up -- 23503
        ALTER TABLE p ALTER id TYPE text USING 'n' || id, ALTER up TYPE text USING 'n' || up
        ALTER TABLE c ALTER up TYPE int USING up + 1

        UPDATE p SET id = 'two' WHERE id = 'n2'""",
    "sequences": """
        CREATE TABLE p (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n bigserial UNIQUE, v int)
        INSERT INTO p (v) VALUES (1), (2), (3)

        ALTER TABLE p ALTER id TYPE text -- 22023
        ALTER TABLE p ALTER id TYPE int, ALTER n TYPE smallint

        INSERT INTO p (v) VALUES (4) RETURNING id > 3, n > 3
        DELETE FROM p WHERE v = 4
        INSERT INTO p (id) VALUES (9) -- 428C9
        SELECT pg_get_serial_sequence('p', 'id'), pg_get_serial_sequence('p', 'n')
        SELECT data_type::text, max_value FROM pg_sequences WHERE sequencename = 'p_id_seq'""",
    "random_keys": """
        CREATE TABLE p (id serial PRIMARY KEY, v int)
        INSERT INTO p (v) SELECT generate_series(1, 20)

        ALTER TABLE p ALTER id TYPE uuid USING gen_random_uuid() -- 42804
        ALTER TABLE p ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid()
        SELECT count(DISTINCT id) FROM p
        UPDATE p SET id = md5(v::text)::uuid

        SELECT v FROM p WHERE id = md5('3')::uuid""",
    "char_parent": """
        CREATE TABLE p (code char(8) PRIMARY KEY)
        CREATE TABLE c (code varchar(9) PRIMARY KEY, wide char(9), t text)
        INSERT INTO p VALUES ('a'), ('b'), ('c'), ('d'), ('eeeeeeee')
        INSERT INTO c VALUES ('a', 'c', 'd '), ('a ', 'c', 'd       '), ('a       ', NULL, NULL), ('b  ', 'c', 'd ')

        ALTER TABLE c ADD FOREIGN KEY (code) REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE
        ALTER TABLE c ADD FOREIGN KEY (wide) REFERENCES p ON UPDATE CASCADE, ADD FOREIGN KEY (t) REFERENCES p
        ALTER TABLE p ALTER code TYPE varchar(9) -- 23503

        INSERT INTO c VALUES ('eeeeeeee ', 'eeeeeeee', 'eeeeeeee')
        INSERT INTO c VALUES ('eeeeeeeee') -- 23503
        INSERT INTO c VALUES ('x ') -- 23503
        DELETE FROM p WHERE code = 'c' -- 23503
        DELETE FROM p WHERE code = 'd' -- 23503
        DELETE FROM p WHERE code = 'a'
        UPDATE p SET code = code || 'x' WHERE code IN ('b', 'c')""",
    "char_child": """
        CREATE TABLE p (code char(5) PRIMARY KEY)
        CREATE TABLE c (id int PRIMARY KEY, code char(5) REFERENCES p ON UPDATE CASCADE ON DELETE RESTRICT)
        INSERT INTO p VALUES ('a'), ('b')
        INSERT INTO c VALUES (1, 'a'), (2, 'b')

        ALTER TABLE p ALTER code TYPE varchar(9)

        INSERT INTO p VALUES ('a '), ('c    ')
        INSERT INTO c VALUES (3, 'c') -- 23503
        INSERT INTO c VALUES (3, 'a ')
        DELETE FROM p WHERE code = 'a '
        DELETE FROM p WHERE code = 'a' -- 23503
        UPDATE p SET code = 'x ' WHERE code = 'b' -- 23503
        UPDATE p SET code = 'too long' WHERE code = 'b' -- 22001
        UPDATE p SET code = 'x' WHERE code = 'b'
        ALTER TABLE c ALTER code TYPE text""",
}


@pytest.mark.sampled(every=3)
@in_both_modes
@pytest.mark.parametrize("name", SCRIPTS)
def test_a_new_type_of_a_key_has_postgresqls_results(cluster, server, name, in_transaction):
    compare(cluster, server, SCRIPTS[name], in_transaction)


@pytest.mark.parametrize("clause", ["USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_a_table_that_cannot_be_copied_converts_its_foreign_key_but_not_its_primary_key(sessions, clause):
    db = sessions[0]
    db.execute(f"CREATE TABLE w (id INT PRIMARY KEY, t BIGINT REFERENCES t) {clause}")
    db.execute("INSERT INTO w VALUES (1, 1)")
    assert sqlstate(db, "ALTER TABLE w ALTER id TYPE text") == "0A000"
    db.execute("ALTER TABLE w ALTER t TYPE int USING t + 1")
    db.execute("ALTER TABLE t ALTER id TYPE smallint")
    assert [sqlstate(db, f"DELETE FROM t WHERE id = {id}") for id in (1, 2)] == [None, "23503"]


def test_a_conversion_that_cannot_be_checked_beforehand_runs_as_a_transaction(sessions):
    db, text = sessions[0], "ALTER TABLE w ALTER at TYPE timestamp({})"
    db.execute("CREATE TABLE w (id INT PRIMARY KEY, at timestamp UNIQUE)")
    db.execute("INSERT INTO w VALUES (1, '2020-01-01 0:0:0.11'), (2, '2020-01-01 0:0:0.22')")
    assert [sqlstate(db, text.format(digits)) for digits in (0, 1)] == ["23505", None]
    assert db.execute("SELECT at::time::text FROM w ORDER BY id").fetchall() == [("00:00:00.1",), ("00:00:00.2",)]
    db.execute("ALTER TABLE t ADD UNIQUE (v)")
    db.execute("ALTER TABLE t ALTER v TYPE uuid USING gen_random_uuid()")
    db.execute("SET picodata.autocommit_before_ddl = on")
    assert sqlstate(db, text.format(0)) == "0A000"


def test_a_child_that_its_parent_would_not_find_is_refused(sessions):
    db = sessions[0]
    db.execute("CREATE TABLE w (id CHAR(9) PRIMARY KEY, up TEXT REFERENCES w, other TEXT)")
    assert sqlstate(db, "INSERT INTO w VALUES ('a', 'a    ')") == "0A000"
    db.execute("INSERT INTO w VALUES ('a', 'a', 'a    ')")
    assert sqlstate(db, "ALTER TABLE w ADD FOREIGN KEY (other) REFERENCES w") == "23503"


def test_writes_beside_conversions_are_kept_and_leave_no_orphans(sessions):
    db, writer = sessions[:2]
    db.execute("ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t ON DELETE CASCADE")

    def convert():
        for type, column in itertools.product(["int USING {} + 0", "smallint"] * 2, ["t ALTER id", "u ALTER v"]):
            db.execute(f"ALTER TABLE {column} TYPE {type.format(column.split()[-1])}")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        converted, last = pool.submit(convert), 20
        while not converted.done():
            last += 1
            inserts = [f"INSERT INTO {table} VALUES ({last}, {last})" for table in "tu"]
            for text in [*inserts, f"DELETE FROM t WHERE id = {last - 20}"]:
                while state := sqlstate(writer, text):
                    assert state == "40001", text
        converted.result()
    for table in "tu":
        assert db.execute(f"TABLE {table} ORDER BY id").fetchall() == [(n, n) for n in range(last - 19, last + 1)]


def test_rows_move_to_the_buckets_of_their_new_sharding_key(cluster, sessions):
    db = cluster[0]
    db.sql("CREATE TABLE w (id INT, org INT, PRIMARY KEY (id, org)) DISTRIBUTED BY (org)")
    db.sql("INSERT INTO w SELECT * FROM t")
    db.sql("ALTER TABLE w ALTER org TYPE TEXT")
    db.call("crud.insert", "w", [0, "0"])
    for id in range(21):
        assert cluster[id % 4].call("crud.get", "w", [id, str(id)])["rows"] == [[id, str(id)]]
