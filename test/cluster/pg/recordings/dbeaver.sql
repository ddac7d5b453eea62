-- NOT recorded, because DBeaver does not run in the tests. Written by hand after reading the model of its PostgreSQL plugin
-- (by DBeaver Corp and others, under the Apache License 2.0). These are not its texts: they ask for the same information,
-- with the same relations, functions and forms of SQL.

-- step: connect
-- execute {"types": [], "values": []}
SELECT current_schema(), session_user

-- execute {"types": [], "values": []}
SHOW search_path

-- execute {"types": [], "values": []}
SELECT version()

-- execute {"types": [1043], "values": ["sample"]}
SELECT d.oid, d.* FROM pg_catalog.pg_database d WHERE d.datname = $1

-- execute {"types": [1043], "values": ["standard_conforming_strings"]}
SELECT * FROM pg_catalog.pg_settings s WHERE s.name = $1

-- execute {"types": [1043], "values": ["sample"]}
SELECT description FROM pg_database JOIN pg_shdescription ON pg_database.oid = objoid WHERE datname = $1

-- execute {"types": [], "values": []}
SELECT * FROM pg_catalog.pg_enum WHERE 1 <> 1 LIMIT 1

-- execute {"types": [], "values": []}
SELECT ns.oid, ns.*, note.description FROM pg_catalog.pg_namespace ns
LEFT OUTER JOIN pg_catalog.pg_description note
    ON ns.oid = note.objoid AND note.classoid = 'pg_namespace'::regclass AND note.objsubid = 0
ORDER BY nspname

-- execute {"types": [], "values": []}
SELECT ty.oid, ty.*, rel.relkind, format_type(nullif(ty.typbasetype, 0), ty.typtypmod) AS base, note.description
FROM pg_catalog.pg_type ty
LEFT OUTER JOIN pg_catalog.pg_class rel ON ty.typrelid = rel.oid
LEFT OUTER JOIN pg_catalog.pg_type element ON ty.typelem = element.oid
LEFT OUTER JOIN pg_catalog.pg_description note ON note.objoid = ty.oid
WHERE (rel.relkind = 'c' OR rel.relkind IS NULL) AND (element.typcategory <> 'C' OR element.typcategory IS NULL)

-- step: open a schema
-- execute {"types": [20], "values": ["2200"]}
SELECT rel.oid, rel.*, note.description, pg_catalog.pg_get_partkeydef(rel.oid) AS partitioning,
    pg_catalog.pg_get_expr(rel.relpartbound, rel.oid) AS bounds
FROM pg_catalog.pg_class rel
LEFT OUTER JOIN pg_catalog.pg_description note
    ON rel.oid = note.objoid AND note.classoid = 'pg_class'::regclass AND note.objsubid = 0
WHERE rel.relkind NOT IN ('c', 'i', 'I') AND rel.relnamespace = $1

-- execute {"types": [20], "values": ["2200"]}
SELECT oid, pg_catalog.pg_relation_size(oid) AS bytes, pg_catalog.pg_total_relation_size(oid) AS all_bytes
FROM pg_class WHERE relnamespace = $1

-- execute {"types": [20], "values": ["2200"]}
SELECT f.oid AS id, f.*, pg_catalog.pg_get_expr(f.proargdefaults, 0) AS defaults, note.description
FROM pg_catalog.pg_proc f
LEFT OUTER JOIN pg_catalog.pg_description note ON f.oid = note.objoid AND note.classoid = 'pg_proc'::regclass
WHERE f.pronamespace = $1 ORDER BY f.proname

-- execute {"types": [1043, 1043], "values": ["public", "invoice_numbers"]}
SELECT * FROM pg_catalog.pg_sequences s WHERE s.schemaname = $1 AND s.sequencename = $2

-- step: open a table
-- execute {"types": [20], "values": ["<class orders>"]}
SELECT rel.relname, att.*, pg_catalog.pg_get_expr(def.adbin, def.adrelid, true) AS "default", note.description, dep.objid
FROM pg_catalog.pg_class rel
INNER JOIN pg_catalog.pg_attribute att ON rel.oid = att.attrelid
LEFT OUTER JOIN pg_catalog.pg_description note ON note.objoid = rel.oid AND note.objsubid = att.attnum
LEFT OUTER JOIN pg_catalog.pg_attrdef def ON def.adrelid = att.attrelid AND def.adnum = att.attnum
LEFT OUTER JOIN pg_depend dep ON dep.deptype = 'i' AND dep.refobjid = att.attrelid AND dep.refobjsubid = att.attnum
    AND dep.classid = dep.refclassid
WHERE rel.oid = $1 AND NOT att.attisdropped ORDER BY att.attnum

-- execute {"types": [20], "values": ["<class orders>"]}
SELECT con.oid, con.*, parent.relnamespace AS parent_schema, note.description,
    CASE WHEN con.contype = 'c' THEN "substring"(pg_get_constraintdef(con.oid), 7) ELSE NULL END condition_text
FROM pg_catalog.pg_constraint con
LEFT OUTER JOIN pg_catalog.pg_class parent ON con.confrelid = parent.oid
LEFT OUTER JOIN pg_catalog.pg_description note ON con.oid = note.objoid AND note.classoid = 'pg_constraint'::regclass
WHERE con.conrelid = $1

-- execute {"types": [20], "values": ["<class orders>"]}
SELECT ix.*, ix.indkey AS keys, rel.relname, rel.relam, pg_catalog.pg_get_expr(ix.indexprs, ix.indrelid, true) AS computed,
    pg_catalog.pg_stat_get_numscans(ix.indexrelid) AS scans, pg_catalog.pg_relation_size(ix.indexrelid) AS bytes
FROM pg_catalog.pg_index ix INNER JOIN pg_catalog.pg_class rel ON ix.indexrelid = rel.oid
WHERE ix.indrelid = $1 ORDER BY rel.relname

-- execute {"types": [20], "values": ["<class orders>"]}
SELECT DISTINCT con.connamespace FROM pg_catalog.pg_constraint con WHERE con.confrelid = $1

-- execute {"types": [20], "values": ["<class orders>"]}
SELECT inh.*, rel.relnamespace FROM pg_catalog.pg_class rel, pg_catalog.pg_inherits inh
WHERE rel.oid = inh.inhparent AND inh.inhrelid = $1 ORDER BY inh.inhseqno

-- execute {"types": [1043, 1043], "values": ["public", "orders"]}
SELECT * FROM pg_catalog.pg_policies p WHERE p.schemaname = $1 AND p.tablename = $2

-- execute {"types": [], "values": []}
SELECT x.* FROM public."Order Lines" x

-- step: list roles
-- execute {"types": [], "values": []}
SELECT r.oid, r.*, note.description FROM pg_catalog.pg_roles r
LEFT JOIN pg_catalog.pg_shdescription note ON note.objoid = r.oid ORDER BY r.rolname
