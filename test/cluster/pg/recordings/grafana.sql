-- NOT recorded, because Grafana does not run in the tests. Written by hand after reading postgresMetaQuery.ts of its data source
-- (by Grafana Labs, under AGPL 3.0). These are not its texts: they ask for the same information,
-- with the same relations, functions and forms of SQL.

-- step: test the data source
-- query
SELECT current_setting('server_version_num')::int / 100 AS version

-- query
SELECT e.extversion FROM pg_extension e WHERE e.extname = 'timescaledb'

-- step: list schemas
-- query
SELECT s.schema_name AS "name" FROM information_schema.schemata s
WHERE s.schema_name NOT IN ('pg_toast', 'pg_catalog', 'information_schema') ORDER BY s.schema_name

-- step: list tables
-- query
SELECT CASE WHEN quote_ident(t.table_schema) IN (
        SELECT CASE WHEN trim(path[at]) = '"$user"' THEN user ELSE trim(path[at]) END
        FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
                             array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS at,
             string_to_array(current_setting('search_path'), ',') path)
    THEN quote_ident(t.table_name) ELSE quote_ident(t.table_schema) || '.' || quote_ident(t.table_name) END AS "table"
FROM information_schema.tables t
WHERE quote_ident(t.table_schema) NOT IN ('pg_catalog', 'information_schema')
ORDER BY CASE WHEN quote_ident(t.table_schema) IN (
    SELECT trim(path[at]) FROM generate_series(1, 2) AS at, string_to_array(current_setting('search_path'), ',') path
) THEN 0 ELSE 1 END, 1

-- step: list the columns of orders
-- query
SELECT quote_ident(c.column_name) AS "column", c.data_type AS "type" FROM information_schema.columns c
WHERE CASE WHEN array_length(parse_ident('orders'), 1) = 2
    THEN quote_ident(c.table_name) = (parse_ident('orders'))[2]
        AND quote_ident(c.table_schema) = (parse_ident('orders'))[1]
    ELSE quote_ident(c.table_name) = 'orders' AND quote_ident(c.table_schema) IN (
        SELECT CASE WHEN trim(path[at]) = '"$user"' THEN user ELSE trim(path[at]) END
        FROM generate_series(1, array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS at,
             string_to_array(current_setting('search_path'), ',') path)
    END

-- step: list the columns of public.customers
-- query
SELECT quote_ident(c.column_name) AS "column", c.data_type AS "type" FROM information_schema.columns c
WHERE CASE WHEN array_length(parse_ident('public.customers'), 1) = 2
    THEN quote_ident(c.table_name) = (parse_ident('public.customers'))[2]
        AND quote_ident(c.table_schema) = (parse_ident('public.customers'))[1]
    ELSE quote_ident(c.table_name) = 'public.customers' AND quote_ident(c.table_schema) IN (
        SELECT CASE WHEN trim(path[at]) = '"$user"' THEN user ELSE trim(path[at]) END
        FROM generate_series(1, array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS at,
             string_to_array(current_setting('search_path'), ',') path)
    END

-- step: draw a time series
-- query
SELECT floor(extract(epoch FROM placed_at) / 300) * 300 AS "time", avg(total) AS value FROM orders
WHERE placed_at BETWEEN '2026-01-01T00:00:00.123Z' AND '2026-01-02T00:00:00Z' GROUP BY 1 ORDER BY 1
