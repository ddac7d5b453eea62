-- A database that test_restore.py creates in PostgreSQL, dumps, and restores into picodata.
CREATE EXTENSION pgcrypto;
CREATE EXTENSION "uuid-ossp";

CREATE TABLE customers (
    id INT PRIMARY KEY,
    token UUID NOT NULL DEFAULT uuid_generate_v4() UNIQUE,
    other_token UUID DEFAULT gen_random_uuid(),
    secret TEXT DEFAULT encode(gen_random_bytes(8), 'hex'),
    name VARCHAR(40) NOT NULL CHECK (trim(name) <> '' AND name NOT LIKE '%!%'),
    email TEXT COLLATE "C" CHECK (email ~* '^[a-z0-9]+@[a-z.]+$' AND position('@' IN email) > 1),
    status VARCHAR(10) DEFAULT 'new' CHECK (status IN ('new', 'active', 'gone')),
    grade CHAR(2) DEFAULT 'b' CHECK (grade NOT IN ('x', 'y')),
    code TEXT CHECK (code SIMILAR TO '[A-Z]+[0-9]*' AND "left"(code, 1) <> 'Q' AND substring(code FROM 1 FOR 2) <> 'ZZ'),
    nickname VARCHAR(9) DEFAULT NULL CHECK (nickname NOT LIKE 'a#_%' ESCAPE '#'),
    is_vip BOOLEAN NOT NULL DEFAULT false,
    born DATE DEFAULT '2000-01-01' CHECK (extract(year FROM born) BETWEEN 1900 AND 2100),
    joined TIMESTAMP DEFAULT (now() AT TIME ZONE 'utc'),
    expires TIMESTAMPTZ DEFAULT current_timestamp + INTERVAL '30 days',
    details JSON DEFAULT '{}',
    photo BYTEA DEFAULT '\x00ff'
) WITH (fillfactor = 90);
CREATE TABLE "Orders" (
    customer INT REFERENCES customers ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
    number BIGINT,
    total NUMERIC(10, 2) NOT NULL DEFAULT 0 CHECK (total >= 0),
    discount REAL DEFAULT 0.5 CHECK (discount BETWEEN 0 AND 1),
    delta SMALLINT DEFAULT -1 CHECK (delta = ANY ('{-1,0,1}')),
    placed DATE DEFAULT current_date,
    "order" TIME DEFAULT '09:00',
    PRIMARY KEY (customer, number),
    CONSTRAINT sensible CHECK (CASE WHEN total > 1000 THEN coalesce(discount, 0) < 0.9 ELSE true END)
);
CREATE TABLE log (at TIMESTAMPTZ, line TEXT);
CREATE INDEX by_placed ON "Orders" (placed DESC NULLS LAST, total) WITH (fillfactor = 70);
CREATE UNIQUE INDEX by_email ON customers (email);
CREATE INDEX by_name ON customers (name COLLATE "C" varchar_pattern_ops);
CREATE UNIQUE INDEX by_lower_name ON customers (lower(name)) INCLUDE (code) WHERE status IN ('new', 'active');
CREATE INDEX by_time ON log USING brin (at) WITH (pages_per_range = 16);
CREATE TABLE squares (side INT PRIMARY KEY, area BIGINT GENERATED ALWAYS AS (side * side) STORED NOT NULL);
INSERT INTO squares VALUES (2), (3);
ALTER TABLE log ALTER line SET STATISTICS 500, ALTER line SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;
ALTER TABLE "Orders" CLUSTER ON by_placed;

CREATE FUNCTION with_tax(NUMERIC, NUMERIC DEFAULT 0.25) RETURNS NUMERIC LANGUAGE sql IMMUTABLE STRICT
    AS 'SELECT $1 * (1 + $2)';
CREATE FUNCTION spent(who INT) RETURNS NUMERIC LANGUAGE sql STABLE STRICT SECURITY DEFINER
    AS 'SELECT coalesce(sum(with_tax(total)), 0) FROM "Orders" WHERE customer = who';
CREATE FUNCTION greeting(whom TEXT DEFAULT 'you', times INT DEFAULT -1, rest TEXT DEFAULT NULL) RETURNS TEXT
    LANGUAGE sql PARALLEL SAFE COST 5 RETURN 'hello ' || whom || times::text;
CREATE FUNCTION order_count(who INT) RETURNS BIGINT LANGUAGE sql
    BEGIN ATOMIC SELECT CASE WHEN who > 0 THEN count(*) END FROM "Orders" WHERE customer = who; END;
CREATE FUNCTION above(least_total NUMERIC) RETURNS TABLE (who INT, which BIGINT) LANGUAGE sql ROWS 10
    AS 'SELECT customer, number FROM "Orders" WHERE total > least_total';
CREATE PROCEDURE note(what TEXT) LANGUAGE sql AS $$ INSERT INTO log VALUES (NULL, what) $$;
CREATE PROCEDURE promote(who INT) LANGUAGE plpgsql AS $$
BEGIN
    UPDATE customers SET is_vip = true WHERE id = who;
END $$;

CREATE VIEW active AS SELECT id, name, upper(status) AS status FROM customers WHERE status IN ('new', 'active');
CREATE VIEW totals AS SELECT c.id, c.name, count(o.number) AS orders, sum(o.total) FILTER (WHERE o.delta < 0) AS total,
        string_agg(o.number::text, ',' ORDER BY o.number) AS numbers
    FROM customers c LEFT JOIN "Orders" o ON o.customer = c.id GROUP BY c.id HAVING count(*) > 0;
CREATE VIEW ranked AS SELECT customer, rank() OVER w AS place, lag(total) OVER w AS before
    FROM "Orders" WINDOW w AS (PARTITION BY customer ORDER BY total DESC) ORDER BY 1, 2 LIMIT 10 OFFSET 1;
CREATE VIEW buyers AS SELECT DISTINCT ON (name) name FROM active a JOIN totals USING (id, name)
    WHERE EXISTS (SELECT 1 FROM "Orders" WHERE customer = a.id) AND id IN (SELECT customer FROM "Orders")
    UNION ALL SELECT 'nobody';
CREATE VIEW counted AS WITH RECURSIVE r (n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM r WHERE n < 3)
    SELECT n, g, v.word FROM r, generate_series(1, 2) g, (VALUES ('a'), ('b')) v (word);
CREATE VIEW patterns AS SELECT id, name ILIKE 'A%' AS a, name LIKE ANY (ARRAY['a%', 'b%']) AS b,
        name NOT LIKE ALL (ARRAY['c%']) AS c, name NOT SIMILAR TO '(a|b)%' AS d, (id, name) > (1, 'a') AS e,
        code IS DISTINCT FROM 'A1' AS f, nullif(status, 'new') AS g, details ->> 'k' AS h
    FROM customers;
CREATE VIEW texts AS SELECT id, to_char(born, 'YYYY-MM') AS a, date_trunc('month', born::timestamp)::date AS b,
        trim(LEADING 'a' FROM name) AS c, overlay(name PLACING 'x' FROM 1) AS d, "right"(name, 1) || id AS e,
        substring(name, 1, 2) AS f, substring(name FROM 'n+') AS g, greatest(id, 2) AS h, (ARRAY[id, 7])[2] AS i,
        born + 1 AS j, concat_ws('-', name, id) AS k, split_part(email, '@', 2) AS l, -id % 2 AS m
    FROM customers;
CREATE VIEW hashed AS SELECT id, encode(digest(name, 'sha1'), 'hex') AS a, encode(digest(name, 'md5'), 'hex') AS b,
        encode(hmac(name, 'key', 'sha256'), 'hex') AS c, uuid_generate_v5(uuid_ns_dns(), name) AS d
    FROM customers;
CREATE VIEW called AS SELECT id, round(spent(id), 2) AS a, order_count(id) AS b, greeting(name) AS c FROM customers;

COMMENT ON SCHEMA public IS 'the shop';
COMMENT ON EXTENSION pgcrypto IS 'for hashes';
COMMENT ON TABLE customers IS E'people\nand what''s theirs';
COMMENT ON COLUMN customers.name IS 'in full';
COMMENT ON VIEW active IS 'not gone';
COMMENT ON COLUMN active.status IS 'in capitals';
COMMENT ON INDEX by_placed IS 'newest first';
COMMENT ON CONSTRAINT sensible ON "Orders" IS 'no gifts';
COMMENT ON CONSTRAINT customers_pkey ON customers IS 'the key';
COMMENT ON FUNCTION with_tax IS 'gross';
COMMENT ON PROCEDURE note IS 'logs';

ALTER SCHEMA public OWNER TO shopkeeper;
ALTER TABLE log OWNER TO shopkeeper;
ALTER VIEW counted OWNER TO shopkeeper;
ALTER FUNCTION greeting OWNER TO shopkeeper;
GRANT CREATE ON SCHEMA public TO shop_clerk;
GRANT ALL ON "Orders" TO shop_clerk;
REVOKE TRUNCATE ON "Orders" FROM shop_clerk;
GRANT SELECT ON active TO PUBLIC;
GRANT SELECT ON customers TO shop_clerk WITH GRANT OPTION;
REVOKE ALL ON FUNCTION spent FROM PUBLIC;
GRANT EXECUTE ON FUNCTION spent TO shop_clerk;

INSERT INTO customers (id, name, email, status, code, details) VALUES
    (1, 'ann', 'ann@x.org', 'new', 'A1', '{"k": "v"}'), (2, 'bob', 'bob@x.org', 'active', NULL, NULL),
    (3, E'c\ty ''ü\\', NULL, 'gone', 'B', '[]');
INSERT INTO "Orders" (customer, number, total, discount) VALUES (1, 1, 10.50, 0.25), (1, 2, 20, NULL), (2, 1, 0, 0);
INSERT INTO log VALUES ('2026-01-02 03:04:05.6+00', E'a\nb'), (NULL, NULL);
