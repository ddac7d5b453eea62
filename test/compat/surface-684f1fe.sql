-- What each line `sql` of surface-684f1fe.txt means, as statements that have to answer. They run in this order on one cluster,
-- which has a tier `second` and a role `shop` with the task `nothing`.

-- CREATE TABLE [IF NOT EXISTS] name [(column, ...)] AS query [WITH [NO] DATA]
CREATE TABLE item (id INT PRIMARY KEY, name TEXT, n INT, bytes VARBINARY);
CREATE TABLE IF NOT EXISTS copy (a, b) AS SELECT id, name FROM item WITH DATA;
CREATE TABLE shape AS SELECT id, name FROM item WITH NO DATA;
-- CREATE INDEX ON table (column, ...), without a name
CREATE INDEX ON item (name);
-- CREATE INDEX CONCURRENTLY
-- CREATE INDEX (column ASC | DESC, ...)
CREATE INDEX CONCURRENTLY by_n ON item (n DESC, name ASC);
-- ALTER INDEX name RENAME TO name
ALTER INDEX by_n RENAME TO by_number;
-- DROP INDEX name, ...
DROP INDEX by_number, item_name_idx;
-- DROP TABLE name, ...
DROP TABLE copy, shape;
-- several schema changes in one text, which take effect together
CREATE VIEW v1 AS SELECT 1 AS a; CREATE VIEW v2 AS SELECT 2 AS a; CREATE SEQUENCE s1; CREATE SEQUENCE s2;
-- DROP VIEW name, ...
DROP VIEW v1, v2;
-- DROP SEQUENCE name, ...
DROP SEQUENCE s1, s2;
-- BEGIN; schema change; ...; COMMIT
BEGIN; CREATE TABLE later (id INT, a INT, b TEXT); CREATE SEQUENCE counter; CREATE VIEW constant AS SELECT 1 AS a; COMMIT;
-- ALTER TABLE ADD PRIMARY KEY (column, ...)
ALTER TABLE later ADD PRIMARY KEY (id);
-- INSERT of numbers as texts
INSERT INTO later VALUES ('1', '2', '3');
-- INSERT VALUES without the last columns
INSERT INTO item VALUES (1, 'one');
-- ALTER TABLE ALTER [COLUMN] column [SET DATA] TYPE type
ALTER TABLE later ALTER COLUMN a SET DATA TYPE BIGINT;
-- ALTER TABLE ALTER [COLUMN] column TYPE type USING expression
ALTER TABLE later ALTER b TYPE INT USING CAST(b AS INT) + 1;
-- ALTER TABLE change, change, ...
-- ALTER TABLE ADD COLUMN column type constraint ...
ALTER TABLE later ADD COLUMN c INT DEFAULT 1 NOT NULL CHECK (c > 0), DROP COLUMN a;
-- VARBINARY as the text '\x00ff'
UPDATE item SET bytes = '\x00ff';
-- UPDATE of the primary key
UPDATE later SET id = id + 1;
-- COMMENT ON TABLE name IS 'text'
COMMENT ON TABLE item IS 'goods';
-- COMMENT ON COLUMN table.name IS 'text'
COMMENT ON COLUMN item.name IS 'as printed';
-- public.name
SELECT id FROM public.item;
-- SELECT count(t.*), t.* IS NULL
SELECT count(later.*) FROM item LEFT JOIN later USING (id) WHERE later.* IS NULL;
-- SELECT GROUP BY the primary key, with other columns of its table
SELECT id, name, count(*) FROM item GROUP BY id;
-- expression AT TIME ZONE 'zone'
SELECT now() AT TIME ZONE 'Europe/Berlin';
-- generate_series(first, last, INTERVAL) in FROM
SELECT * FROM generate_series(DATE '2024-01-01', DATE '2024-01-03', INTERVAL '1 day');
-- generate_series in SELECT
SELECT generate_series(1, 3);
-- unnest(array) in FROM
SELECT * FROM unnest(ARRAY[1, 2]);
-- CURRENT_USER
SELECT CURRENT_USER;
-- DO $$ body $$
DO $$ BEGIN UPDATE item SET n = 1 WHERE id = 1; END $$;
-- CREATE PROCEDURE name(parameter type [DEFAULT literal], ...) LANGUAGE sql AS $$ body $$
CREATE PROCEDURE set_n(k INT, v INT DEFAULT 2) LANGUAGE sql AS $$ UPDATE item SET n = v WHERE id = k $$;
-- CREATE OR REPLACE PROCEDURE
-- CREATE PROCEDURE SECURITY DEFINER
CREATE OR REPLACE PROCEDURE set_n(k INT, v INT DEFAULT 3) LANGUAGE sql SECURITY DEFINER AS $$ UPDATE item SET n = v WHERE id = k $$;
-- CALL name(value, ...)
CALL set_n(1);
-- CALL name(parameter => value, ...)
CALL set_n(v => 4, k => 1);
-- CREATE PROCEDURE LANGUAGE plpgsql
-- plpgsql DECLARE name type [:= value]
-- plpgsql name := value
-- plpgsql IF ... ELSIF ... ELSE ... END IF
-- plpgsql SELECT ... INTO [STRICT]
-- plpgsql PERFORM
-- plpgsql FOUND
-- plpgsql RAISE EXCEPTION 'text %', value USING HINT = 'text'
-- plpgsql RETURN
-- plpgsql CALL
-- plpgsql procedure.parameter
CREATE PROCEDURE step(k INT) LANGUAGE plpgsql AS $$ DECLARE have INT; more INT := 1; BEGIN PERFORM n FROM item WHERE id = k; IF NOT FOUND THEN RAISE EXCEPTION 'no item %', k USING HINT = 'insert it'; END IF; SELECT n INTO STRICT have FROM item WHERE id = step.k; IF have > 100 THEN RETURN; ELSIF have > 10 THEN more := 10; ELSE more := 2; END IF; CALL set_n(k, have + more); END $$;
CALL step(1);
-- CREATE PROCEDURE RETURNS TABLE (column type, ...)
-- plpgsql RETURN QUERY
CREATE PROCEDURE listed() RETURNS TABLE (label TEXT) LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT name FROM item; END $$;
CALL listed();
-- CREATE PROCEDURE LANGUAGE lua
CREATE PROCEDURE doubled(k INT) LANGUAGE lua AS $$ return k * 2 $$;
CALL doubled(1);
-- CREATE PROCEDURE LANGUAGE lua ON TABLE table (parameter, ...)
CREATE PROCEDURE near(k INT) LANGUAGE lua ON TABLE item (k) AS $$ return picodata.atomic(function() return #picodata.crud.get('item', k).rows end) $$;
CALL near(1);
-- CREATE [OR REPLACE] FUNCTION name(...) RETURNS type LANGUAGE sql AS $$ query $$
-- CREATE FUNCTION SECURITY DEFINER
CREATE OR REPLACE FUNCTION twice(k INT) RETURNS INT LANGUAGE sql SECURITY DEFINER AS $$ SELECT k * 2 $$;
-- CREATE FUNCTION RETURNS TABLE (column type, ...)
CREATE FUNCTION above(k INT) RETURNS TABLE (number INT) LANGUAGE sql AS $$ SELECT id FROM item WHERE id > k $$;
-- SELECT function(...) FROM function(...)
SELECT twice(number) FROM above(0);
-- CREATE USER [IF NOT EXISTS] name [LOGIN | NOLOGIN] [PASSWORD 'text']
CREATE USER IF NOT EXISTS ann LOGIN PASSWORD 'long enough';
CREATE USER bob NOLOGIN;
-- CREATE ROLE [IF NOT EXISTS] name
CREATE ROLE IF NOT EXISTS clerk;
-- CREATE USER PASSWORD 'text' USING scram-sha-256
CREATE USER carl PASSWORD 'long enough' USING scram-sha-256;
-- CREATE USER PASSWORD 'chap-sha1$hash'
CREATE USER dora PASSWORD 'chap-sha1$AAAAAAAAAAAAAAAAAAAAAAAAAAA=';
-- CREATE USER PASSWORD 'SCRAM-SHA-256$rounds:salt$key:key'
CREATE USER emil PASSWORD 'SCRAM-SHA-256$4096:AAAAAAAAAAAAAAAAAAAAAA==$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=';
-- CREATE USER PASSWORD ?
CREATE USER fred PASSWORD ?;
-- ALTER USER name LOGIN | NOLOGIN
ALTER USER bob LOGIN;
ALTER USER carl NOLOGIN;
-- ALTER USER name PASSWORD 'text'
ALTER USER bob PASSWORD 'long enough too';
-- ALTER USER name PASSWORD NULL
ALTER USER dora PASSWORD NULL;
-- ALTER USER name RENAME TO name
ALTER USER emil RENAME TO emily;
-- ALTER USER name SET audit = 'read' | 'write' | 'read,write'
ALTER USER ann SET audit = 'read';
ALTER USER ann SET audit = 'write';
ALTER USER ann SET audit = 'read,write';
-- ALTER USER name RESET audit
ALTER USER ann RESET audit;
-- GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON table, ... TO role, ... [WITH GRANT OPTION]
GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON item, later TO ann, bob WITH GRANT OPTION;
-- GRANT ON ALL TABLES IN SCHEMA public
GRANT SELECT ON ALL TABLES IN SCHEMA public TO clerk;
-- GRANT USAGE ON SEQUENCE name
GRANT USAGE ON SEQUENCE counter TO ann;
-- GRANT USAGE ON ALL SEQUENCES IN SCHEMA public
GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO clerk;
-- GRANT EXECUTE ON PROCEDURE name
GRANT EXECUTE ON PROCEDURE step TO ann;
-- GRANT EXECUTE ON FUNCTION name
GRANT EXECUTE ON FUNCTION twice TO ann;
-- GRANT EXECUTE ON FUNCTION role.name
GRANT EXECUTE ON FUNCTION shop.nothing TO ann;
-- GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public
GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO clerk;
-- GRANT CREATE ON SCHEMA public
GRANT CREATE ON SCHEMA public TO ann;
-- GRANT USAGE ON SCHEMA public
GRANT USAGE ON SCHEMA public TO ann;
-- GRANT CONNECT ON DATABASE name
GRANT CONNECT ON DATABASE test TO ann;
-- GRANT TO PUBLIC
GRANT SELECT ON constant TO PUBLIC;
-- GRANT role, ... TO role, ... [WITH ADMIN OPTION]
GRANT clerk, pg_monitor TO ann, bob WITH ADMIN OPTION;
-- REVOKE ADMIN OPTION FOR role FROM role [CASCADE]
REVOKE ADMIN OPTION FOR clerk FROM ann CASCADE;
-- REVOKE role, ... FROM role, ... [CASCADE]
REVOKE clerk, pg_monitor FROM ann, bob CASCADE;
-- REVOKE GRANT OPTION FOR rights ON objects FROM role [CASCADE]
REVOKE GRANT OPTION FOR SELECT ON item FROM ann CASCADE;
-- REVOKE rights ON objects FROM role, ... [CASCADE]
REVOKE INSERT, UPDATE ON item, later FROM ann, bob CASCADE;
-- ALTER TABLE name OWNER TO role
ALTER TABLE later OWNER TO ann;
-- ALTER VIEW name OWNER TO role
ALTER VIEW constant OWNER TO ann;
-- ALTER SEQUENCE name OWNER TO role
ALTER SEQUENCE counter OWNER TO ann;
-- ALTER PROCEDURE name OWNER TO role
ALTER PROCEDURE listed OWNER TO ann;
-- ALTER FUNCTION name OWNER TO role
ALTER FUNCTION twice OWNER TO ann;
-- ALTER PROCEDURE name RENAME TO name
ALTER PROCEDURE doubled RENAME TO times_two;
-- ALTER FUNCTION name RENAME TO name
ALTER FUNCTION above RENAME TO greater;
-- DROP PROCEDURE [IF EXISTS] name, ...
DROP PROCEDURE IF EXISTS times_two, near, missing;
-- DROP FUNCTION [IF EXISTS] name, ...
DROP FUNCTION IF EXISTS greater, missing;
-- REASSIGN OWNED BY role, ... TO role
REASSIGN OWNED BY ann, carl TO bob;
-- DROP OWNED BY role, ... [CASCADE]
DROP OWNED BY bob, carl CASCADE;
-- DROP USER [IF EXISTS] name, ...
DROP USER IF EXISTS bob, carl, missing;
-- DROP ROLE [IF EXISTS] name, ...
DROP ROLE IF EXISTS clerk, missing;
-- to_char(value, template) with PostgreSQL's templates
SELECT to_char(now(), 'YYYY-MM-DD HH24:MI'), to_char(1234.5, 'FM9,999.00');
-- to_date(text, template), to_timestamp(text, template) with PostgreSQL's templates
SELECT to_date('03.02.2024', 'DD.MM.YYYY'), to_timestamp('03.02.2024 13', 'DD.MM.YYYY HH24');
-- INSERT INTO _pico_task (task, on_table, key, args, option, ...) VALUES
INSERT INTO _pico_task (task, on_table, key, args, priority) VALUES ('shop.nothing', 'item', '[1]', '[]', 1);
-- BEGIN; statement; INSERT INTO _pico_task ...; COMMIT
BEGIN; INSERT INTO item VALUES (2); INSERT INTO _pico_task (task, on_table, key) VALUES ('shop.nothing', 'item', '[2]'); COMMIT;
-- CREATE TIER [IF NOT EXISTS] name [WITH (option = value, ...)]
CREATE TIER IF NOT EXISTS second;
-- CREATE TIER WITH (replication_factor = ...)
-- CREATE TIER WITH (bucket_count = ...)
-- CREATE TIER WITH (min_in_sync = ...)
-- CREATE TIER WITH (inside = ...)
-- CREATE TIER WITH (apart = ...)
-- CREATE TIER WITH (masters = ...)
-- CREATE TIER WITH (can_vote = ...)
CREATE TIER far WITH (replication_factor = 2, bucket_count = 10, min_in_sync = 1, inside = 'region=eu', apart = 'zone', masters = 'zone=a', can_vote = false);
-- CREATE TIER WITH (bucket_count = 0)
CREATE TIER witness WITH (bucket_count = 0);
-- ALTER TIER name SET (option = value | NULL, ...)
ALTER TIER far SET (replication_factor = 3, masters = NULL);
-- DROP TIER [IF EXISTS] name
DROP TIER IF EXISTS far;
-- EXPLAIN before a change of tiers or rules
CREATE TABLE first_placed (id INT PRIMARY KEY); CREATE TABLE second_placed (id INT PRIMARY KEY);
EXPLAIN ALTER TABLE first_placed SET TIER second;
-- ALTER TABLE name, ... ADD RULE name WHERE column = literal IN TIER tier
ALTER TABLE first_placed, second_placed ADD RULE one WHERE id = 1 IN TIER second WAIT APPLIED GLOBALLY;
-- ALTER TABLE name, ... DROP RULE name
ALTER TABLE first_placed, second_placed DROP RULE one WAIT APPLIED GLOBALLY;
-- ALTER TABLE name, ... ADD RULE name WHERE column IN (literal, ...) IN TIER tier
ALTER TABLE first_placed ADD RULE few WHERE id IN (2, 3) IN TIER second WAIT APPLIED GLOBALLY;
-- ALTER TABLE name, ... ADD RULE name WHERE column BETWEEN literal AND literal IN TIER tier
ALTER TABLE first_placed ADD RULE tens WHERE id BETWEEN 10 AND 19 IN TIER second WAIT APPLIED GLOBALLY;
-- ALTER TABLE name, ... ADD RULE name WHERE column >= literal AND column < literal IN TIER tier
ALTER TABLE first_placed ADD RULE twenties WHERE id >= 20 AND id < 30 IN TIER second WAIT APPLIED GLOBALLY;
-- ALTER TABLE name, ... SET TIER tier [WAIT APPLIED GLOBALLY]
ALTER TABLE second_placed SET TIER second WAIT APPLIED GLOBALLY;
-- ALTER TABLE name CANCEL MOVE
picodata.balance('off');
ALTER TABLE item SET TIER second;
ALTER TABLE item CANCEL MOVE;
