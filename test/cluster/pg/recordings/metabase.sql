-- NOT recorded, because Metabase does not run in the tests. Written by hand after reading its driver, postgres.clj
-- (by Metabase, Inc., under AGPL 3.0). These are not its texts: they ask for the same information,
-- with the same relations, functions and forms of SQL.

-- step: connect
-- execute {"types": [], "values": []}
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED

-- execute {"types": [], "values": []}
show timezone;

-- step: find enumerations
-- execute {"types": [], "values": []}
SELECT ns.nspname, ty.typname FROM pg_type ty JOIN pg_namespace ns ON ty.typnamespace = ns.oid
WHERE ty.oid IN (SELECT DISTINCT enumtypid FROM pg_enum)

-- step: check privileges
-- execute {"types": [], "values": []}
WITH relations AS (
    SELECT schemaname, tablename FROM pg_catalog.pg_tables
    UNION SELECT schemaname, viewname FROM pg_catalog.pg_views
    UNION SELECT schemaname, matviewname FROM pg_catalog.pg_matviews)
SELECT NULL AS role, r.schemaname AS schema, r.tablename AS table,
    pg_catalog.has_any_column_privilege(current_user, '"' || replace(r.tablename, '"', '""') || '"', 'select') AS select,
    pg_catalog.has_table_privilege(current_user, format('%I.%I', r.schemaname, r.tablename), 'delete') AS delete
FROM relations r
WHERE r.schemaname !~ '^pg_' AND r.schemaname <> 'information_schema'
    AND pg_catalog.has_schema_privilege(current_user, r.schemaname, 'usage')

-- step: sync tables
-- execute {"types": [1043], "values": ["public"]}
SELECT "ns"."nspname" AS "schema", "rel"."relname" AS "name",
    CASE "rel"."relkind" WHEN 'r' THEN 'TABLE' WHEN 'v' THEN 'VIEW' ELSE NULL END AS "type",
    "note"."description", NULLIF("use"."n_live_tup", 0) AS "estimate"
FROM "pg_catalog"."pg_class" AS "rel"
INNER JOIN "pg_catalog"."pg_namespace" AS "ns" ON "ns"."oid" = "rel"."relnamespace"
LEFT JOIN "pg_catalog"."pg_description" AS "note"
    ON "note"."objoid" = "rel"."oid" AND "note"."classoid" = 'pg_class'::regclass AND "note"."objsubid" = 0
LEFT JOIN "pg_stat_user_tables" AS "use" ON "use"."relname" = "rel"."relname" AND "use"."schemaname" = "ns"."nspname"
WHERE "ns"."nspname" IN ($1) AND rel.relkind IN ('r', 'v', 'p', 'm', 'f')
ORDER BY "type" ASC, "schema" ASC, "name" ASC

-- step: sync fields
-- execute {"types": [1043], "values": ["public"]}
SELECT col.table_name AS "table-name", col.column_name AS "name", col.ordinal_position - 1 AS "position",
    CASE WHEN col.udt_schema IN ('pg_catalog', 'public') THEN FORMAT('%s', col.udt_name)
        ELSE FORMAT('"%s"."%s"', col.udt_schema, col.udt_name) END AS "type",
    keys.column_name IS NOT NULL AS "key?",
    COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST(col.table_schema AS TEXT), CAST(col.table_name AS TEXT))
        AS REGCLASS) AS OID), col.ordinal_position) AS "comment",
    column_default AS "default", LOWER(column_default) LIKE '%nextval(%' OR is_identity <> 'NO' AS "counts",
    is_generated = 'ALWAYS' AS "generated", is_nullable = 'YES' AS "nullable"
FROM information_schema.columns AS col
LEFT JOIN (
    SELECT con.table_schema, con.table_name, used.column_name FROM information_schema.table_constraints AS con
    INNER JOIN information_schema.key_column_usage AS used ON used.constraint_name = con.constraint_name
        AND used.table_name = con.table_name AND used.table_schema = con.table_schema
    WHERE con.constraint_type = 'PRIMARY KEY'
) AS keys ON keys.column_name = col.column_name AND keys.table_name = col.table_name
    AND keys.table_schema = col.table_schema
WHERE col.table_schema !~ '^information_schema|pg_' AND col.table_schema IN ($1)
UNION ALL
SELECT rel.relname, att.attname, att.attnum - 1, FORMAT('%s', ty.typname), FALSE, COL_DESCRIPTION(rel.oid, att.attnum),
    NULL, FALSE, FALSE, FALSE
FROM pg_catalog.pg_class AS rel
INNER JOIN pg_catalog.pg_attribute AS att ON rel.oid = att.attrelid
INNER JOIN pg_catalog.pg_type AS ty ON att.atttypid = ty.oid
WHERE rel.relkind = 'm' AND att.attnum >= 1
ORDER BY "table-name" ASC, "position" ASC

-- step: sync foreign keys
-- execute {"types": [1043], "values": ["public"]}
SELECT child.relname AS "from-table", source.attname AS "from-column", parent.relname AS "to-table",
    target.attname AS "to-column"
FROM pg_constraint AS fk
INNER JOIN pg_class AS child ON child.oid = fk.conrelid
INNER JOIN pg_namespace AS ns ON ns.oid = fk.connamespace
INNER JOIN pg_attribute AS source ON source.attrelid = fk.conrelid
INNER JOIN pg_class AS parent ON parent.oid = fk.confrelid
INNER JOIN pg_attribute AS target ON target.attrelid = fk.confrelid
WHERE fk.contype = 'f'::char AND source.attnum = ANY(fk.conkey) AND target.attnum = ANY(fk.confkey) AND ns.nspname IN ($1)
ORDER BY "from-table" ASC

-- step: sync indexes
-- execute {"types": [1043], "values": ["public"]}
SELECT parts."table-name", TRIM(BOTH '"' FROM PG_CATALOG.PG_GET_INDEXDEF(parts.index_oid, parts.at, FALSE)) AS "field"
FROM (
    SELECT rel.relname AS "table-name", ix.indexrelid AS index_oid,
        (INFORMATION_SCHEMA._PG_EXPANDARRAY("ix"."indkey"))."n" AS at
    FROM pg_catalog.pg_index AS ix
    INNER JOIN pg_catalog.pg_class AS rel ON ix.indrelid = rel.oid
    INNER JOIN pg_catalog.pg_namespace AS ns ON ns.oid = rel.relnamespace
    WHERE PG_CATALOG.PG_GET_EXPR(ix.indpred, ix.indrelid) IS NULL AND ns.nspname IN ($1)
) AS parts
WHERE parts.at = 1

-- step: ask a question
-- execute {"types": [], "values": []}
SELECT CAST(DATE_TRUNC('month', "public"."customers"."born") AS date) AS "born", COUNT(*) AS "count"
FROM "public"."customers" GROUP BY CAST(DATE_TRUNC('month', "public"."customers"."born") AS date)
ORDER BY CAST(DATE_TRUNC('month', "public"."customers"."born") AS date) ASC
