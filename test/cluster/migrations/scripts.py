"""Random scripts of schema changes, writes, savepoints and errors, run on picodata and PostgreSQL side by side."""

import random
from collections import Counter

import psycopg

TABLES = ("p", "q", "r")
COLUMNS = ("a", "b", "c")

WRITES = [
    "INSERT INTO {t} (id, {c}) VALUES ({n}, '{m}')",
    "INSERT INTO {t} (id) SELECT g FROM generate_series({n}0, {n}3) g",
    "INSERT INTO {t} (id, {c}) VALUES ({n}, '{m}') ON CONFLICT (id) DO UPDATE SET {c} = '{n}'",
    "UPDATE {t} SET {c} = '{m}' WHERE id = {n}",
    "UPDATE {t} SET {c} = NULL WHERE id = {n}",
    "UPDATE {t} SET {c} = '{m}' WHERE {c} IS NULL",
    "UPDATE {t} SET {c} = id",
    "DELETE FROM {t} WHERE id > {n}",
    "DELETE FROM {t} WHERE {c} = '{m}'",
]
QUERIES = [
    "SELECT * FROM {t}",
    "SELECT * FROM {t} WHERE id = {n} FOR UPDATE",
    "SELECT id FROM {t} WHERE {c} = '{m}'",
    "SELECT x.id, y.{c} FROM {t} x JOIN {u} y ON x.id = y.id + 1",
    "SELECT * FROM v",
    "SELECT f()",
    "SELECT nextval('s')",
    "SELECT 1 / 0",
]
CHANGES = [
    "CREATE TABLE {t} (id INT CONSTRAINT {name} PRIMARY KEY, a INT, b INT NOT NULL DEFAULT {m})",
    "CREATE TABLE IF NOT EXISTS {t} (id INT, a INT, b INT)",
    "CREATE TABLE {t} AS SELECT id, id AS a FROM {u}",
    "DROP TABLE IF EXISTS {t} CASCADE",
    "TRUNCATE {t} CASCADE",
    "ALTER TABLE {t} RENAME TO {u}",
    "ALTER TABLE {t} ADD {c} INT",
    "ALTER TABLE {t} ADD {c} INT NOT NULL DEFAULT {m}",
    "ALTER TABLE {t} ADD {c} TEXT DEFAULT '{m}'",
    "ALTER TABLE {t} DROP {c}",
    "ALTER TABLE {t} RENAME {c} TO {d}",
    "ALTER TABLE {t} ALTER {c} SET NOT NULL",
    "ALTER TABLE {t} ALTER {c} DROP NOT NULL",
    "ALTER TABLE {t} ALTER {c} SET DEFAULT '{m}'",
    "ALTER TABLE {t} ALTER {c} DROP DEFAULT, ALTER {c} TYPE BIGINT USING {c}::int + {m}",
    "ALTER TABLE {t} ADD CONSTRAINT {name} CHECK ({c}::int <> {m})",
    "ALTER TABLE {t} ADD CONSTRAINT {name} UNIQUE ({c})",
    "ALTER TABLE {t} ADD CONSTRAINT {name} UNIQUE (id, {c})",
    "ALTER TABLE {t} ADD CONSTRAINT {name} PRIMARY KEY (id)",
    "ALTER TABLE {t} ADD CONSTRAINT {name} FOREIGN KEY (id) REFERENCES {u} (id) ON DELETE CASCADE",
    "ALTER TABLE {t} DROP CONSTRAINT {old}",
    "CREATE INDEX {name} ON {t} ({c})",
    "CREATE UNIQUE INDEX {name} ON {t} ({c})",
    "CREATE INDEX {name} ON {t} ((id + {m}))",
    "COMMENT ON TABLE {t} IS '{m}'",
    "GRANT SELECT ON {t} TO PUBLIC",
    "REVOKE SELECT ON {t} FROM PUBLIC",
    "CREATE OR REPLACE VIEW v AS SELECT {m} AS m",
    "DROP VIEW v",
    "CREATE OR REPLACE FUNCTION f() RETURNS BIGINT LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM {t}); END'",
    "CREATE SEQUENCE s START {n} CACHE 1",
    "ALTER SEQUENCE s RESTART {n}",
    "DROP SEQUENCE s",
    "LOCK {t} IN SHARE MODE",
]
IN_SCHEMA = "JOIN pg_namespace n ON n.oid = c.relnamespace AND n.nspname = current_schema()"
CATALOG = [
    f"""SELECT relname::text, attname::text, atttypid::int, attnotnull, obj_description(c.oid, 'pg_class'),
        has_table_privilege('public', c.oid, 'SELECT')
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid {IN_SCHEMA}
    WHERE relkind IN ('r', 'v') AND attnum > 0 AND NOT attisdropped""",
    f"""SELECT relname::text, conname::text, contype::text
    FROM pg_constraint JOIN pg_class c ON c.oid = conrelid {IN_SCHEMA}""",
    # A foreign key may get an index that PostgreSQL lacks.
    f"SELECT relname::text, relkind::text FROM pg_class c {IN_SCHEMA} WHERE relname ~ '^(.|k[0-9]+)$'",
]


def outcome(connection, text):
    """The rows of a statement in any order, its tag, or its SQLSTATE."""
    try:
        cursor = connection.execute(text, prepare=False)
    except psycopg.Error as error:
        return "error", error.sqlstate, str(error)
    if cursor.description is None:
        return "done", cursor.statusmessage
    return "rows", sorted([repr(value) for value in row] for row in cursor)


class Comparison:
    """Each script begins with what the earlier ones have left."""

    def __init__(self, ours, theirs, seed):
        self.ours, self.theirs, self.random = ours, theirs, random.Random(seed)
        self.history, self.names, self.counts = [], [("p", "k0")], Counter()

    def run(self, text):
        """Runs a statement on both sides, and returns whether it has succeeded."""
        ours, theirs = outcome(self.ours, text), outcome(self.theirs, text)
        self.history.append(f"{text}; -- {theirs[:2] if theirs[0] == 'error' else ''}")
        # Of several violated constraints, or several wrong names, either may be reported.
        are_alike = ours[0] == theirs[0] == "error" and ours[1][:2] == theirs[1][:2] in ("23", "42")
        assert are_alike or ours[:2] == theirs[:2], "\n".join([*self.history, f"{ours} != {theirs}"])
        self.counts[ours[0]] += 1
        return ours[0] != "error"

    def statement(self):
        pick = self.random
        template = pick.choice(pick.choice([WRITES, WRITES, QUERIES, CHANGES, CHANGES, CHANGES]))
        (t, u), (c, d), name = pick.sample(TABLES, 2), pick.sample(COLUMNS, 2), f"k{len(self.history)}"
        owner, old = pick.choice(self.names[-4:])
        self.names += [(t, name)] * ("CONSTRAINT {name}" in template)
        t = owner if "{old}" in template else t
        return template.format(t=t, u=u, c=c, d=d, n=pick.randint(1, 6), m=pick.randint(1, 4), name=name, old=old)

    def reset(self):
        self.history.clear()
        self.run("DROP TABLE IF EXISTS p, q, r CASCADE; DROP SEQUENCE IF EXISTS s")
        self.run("DROP VIEW IF EXISTS v; DROP FUNCTION IF EXISTS f")
        self.run("CREATE TABLE p (id INT CONSTRAINT k0 PRIMARY KEY, a INT, b INT NOT NULL DEFAULT 1)")
        self.run("CREATE TABLE q (id INT, a INT, b INT)")
        self.run("INSERT INTO p VALUES (1, 1), (2, 1), (3, NULL), (4, 4); INSERT INTO q SELECT * FROM p")

    def run_script(self):
        pick, savepoints = self.random, 1
        level = pick.choice(["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
        self.run(f"BEGIN ISOLATION LEVEL {level}; SAVEPOINT s0")
        for _ in range(pick.randint(3, 16)):
            text = self.statement()
            if pick.random() < 0.1 and not text.startswith("SELECT"):
                ending = pick.choice(["", "RAISE 'undone';"])
                text = f"DO $$ BEGIN {text}; {ending} EXCEPTION WHEN raise_exception THEN NULL; END $$"
            if not self.run(text):
                self.run(f"ROLLBACK TO s{savepoints - 1}")
            elif pick.random() < 0.08:
                savepoints = pick.randint(1, savepoints)
                self.run(f"ROLLBACK TO s{savepoints - 1}")
            elif pick.random() < 0.8:
                self.run(f"SAVEPOINT s{savepoints}")
                savepoints += 1
        self.run(pick.choice(CATALOG))
        self.run(pick.choice(["COMMIT", "COMMIT", "ROLLBACK"]))
        for query in [*CATALOG, *(f"SELECT * FROM {table}" for table in TABLES)]:
            self.run(query)
            self.history.pop()
