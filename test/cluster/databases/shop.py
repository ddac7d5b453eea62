"""A schema with one object of each kind, whose results depend on a number."""

import subprocess

from harness import pg

PASSWORD = "long enough"
USERS = f"CREATE USER ann PASSWORD '{PASSWORD}' CREATEDB; CREATE USER bob PASSWORD '{PASSWORD}'"
SCHEMA = """
    CREATE SCHEMA sales; CREATE TYPE mood AS ENUM ('ok', 'm{n}'); CREATE DOMAIN small AS int CHECK (VALUE < {n}000);
    CREATE SEQUENCE ticket START {n}00;
    CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE, price small, mood mood DEFAULT 'm{n}', gone int);
    CREATE TABLE sales.line (id int GENERATED ALWAYS AS IDENTITY, item int REFERENCES item ON DELETE CASCADE, tag int);
    CREATE TABLE archive (id int PRIMARY KEY DEFAULT nextval('ticket')) USING vinyl;
    CREATE INDEX ON item (lower(name)); COMMENT ON TABLE item IS 'of {n}'; COMMENT ON SEQUENCE ticket IS 'of {n}';
    CREATE FUNCTION fee() RETURNS int LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..2 LOOP END LOOP; RETURN {n}; END $$;
    CREATE FUNCTION tag() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.tag := fee(); RETURN NEW; END $$;
    CREATE TRIGGER tag BEFORE INSERT ON sales.line FOR EACH ROW EXECUTE FUNCTION tag();
    CREATE PROCEDURE raise_price(k int) LANGUAGE sql AS $$ UPDATE item SET price = price + {n} WHERE id = k $$;
    INSERT INTO item (name, price) SELECT 'N' || g, g * {n} FROM generate_series(1, 50) g ORDER BY g;
    INSERT INTO sales.line (item) SELECT id FROM item ORDER BY id; INSERT INTO archive DEFAULT VALUES;
    ALTER TABLE sales.line ADD PRIMARY KEY (id); ALTER TABLE item DROP gone, ADD stock int NOT NULL DEFAULT {n};
    CREATE VIEW cheap AS SELECT id FROM item WHERE price < {n} + 5"""


def log_in(instance, database, user):
    return pg.connect(instance, dbname=database, user=user, **({} if user == "admin" else {"password": PASSWORD}))


def rows(connection, text):
    return connection.execute(text).fetchall()


def run(instance, *words, input=None):
    """Runs a program of PostgreSQL that must succeed, and returns its output."""
    done = subprocess.run(words, env=pg.environment(instance), input=input, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def dump(instance, database, *options):
    """The lines of a dump, sorted because rows have no order."""
    lines = run(instance, "pg_dump", *options, database).splitlines()
    return sorted(line for line in lines if not line.startswith(("\\restrict", "\\unrestrict")))
