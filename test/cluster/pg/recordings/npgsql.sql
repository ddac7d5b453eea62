-- NOT recorded, because Npgsql does not run in the tests. Written by hand after reading PostgresDatabaseInfo.cs and
-- DbColumnSchemaGenerator.cs (by the Npgsql Development Team, under the PostgreSQL Licence). These are not its texts:
-- they ask for the same information, with the same relations, functions and forms of SQL.

-- step: load types
-- query
SELECT version();

SELECT space.nspname, known.oid, known.typname, known.kind, known.typnotnull, known.inner_oid
FROM (
    -- An array is recognised by its receive function.
    SELECT outer_type.*, inner_type.typname AS inner_name, inner_class.relkind AS inner_relkind,
        CASE WHEN inner_receive.proname = 'array_recv' THEN 'a' ELSE inner_type.typtype END AS inner_kind
    FROM (
        SELECT ty.oid, typname, typnamespace, typnotnull, relkind,
            CASE WHEN receive.proname = 'array_recv' THEN 'a' ELSE ty.typtype END AS kind,
            CASE WHEN receive.proname = 'array_recv' THEN ty.typelem
                WHEN ty.typtype = 'd' THEN ty.typbasetype
                WHEN ty.typtype = 'r' THEN rngsubtype
                WHEN ty.typtype = 'm' THEN (SELECT rngtypid FROM pg_range WHERE ty.oid = rngmultitypid)
            END AS inner_oid
        FROM pg_type AS ty
        LEFT JOIN pg_proc AS receive ON ty.typreceive = receive.oid
        LEFT JOIN pg_class ON ty.typrelid = pg_class.oid
        LEFT JOIN pg_range ON ty.oid = pg_range.rngtypid
    ) AS outer_type
    LEFT JOIN pg_type AS inner_type ON inner_oid = inner_type.oid
    LEFT JOIN pg_proc AS inner_receive ON inner_type.typreceive = inner_receive.oid
    LEFT JOIN pg_class AS inner_class ON inner_type.typrelid = inner_class.oid
) AS known
JOIN pg_namespace AS space ON typnamespace = space.oid
WHERE kind IN ('b', 'd', 'e', 'm', 'r') OR (kind = 'c' AND relkind = 'c') OR (kind = 'p' AND typname IN ('void', 'record'))
    OR (kind = 'a' AND (inner_kind IN ('b', 'd', 'e', 'm', 'r') OR (inner_kind = 'c' AND inner_relkind = 'c')
        OR (inner_kind = 'p' AND inner_name IN ('void', 'record'))))
ORDER BY CASE WHEN kind IN ('b', 'e', 'p') THEN 0 WHEN kind = 'd' AND inner_kind <> 'a' THEN 1 WHEN kind = 'a' THEN 2 END;

SELECT ty.oid, field.attname, field.atttypid
FROM pg_type AS ty JOIN pg_class AS rel ON ty.typrelid = rel.oid JOIN pg_attribute AS field ON rel.oid = field.attrelid
WHERE ty.typtype = 'c' AND rel.relkind = 'c' AND NOT attisdropped AND attnum > 0 ORDER BY ty.oid, field.attnum;

SELECT pg_type.oid, enumlabel FROM pg_type JOIN pg_enum ON enumtypid = pg_type.oid ORDER BY oid, enumsortorder;

-- step: read the keys of a result
-- execute {"types": [], "values": []}
SELECT field.attname, field.attnotnull, field.attidentity != '' AS is_identity,
    CASE WHEN field.atthasdef THEN (
        SELECT pg_get_expr(adbin, rel.oid) FROM pg_attrdef WHERE adnum = field.attnum AND adrelid = rel.oid
    ) END AS default,
    rel.relkind = ANY (ARRAY['p'::"char", 'r'::"char"])
        AND pg_column_is_updatable(rel.oid::regclass, field.attnum, false) AS is_writable,
    EXISTS (SELECT * FROM pg_index WHERE indrelid = rel.oid AND indisprimary AND attnum = ANY (indkey)) AS is_key,
    EXISTS (SELECT * FROM pg_index WHERE indrelid = rel.oid AND indisunique AND indnkeyatts = 1 AND indkey[0] = attnum)
        AS is_unique
FROM pg_class AS rel JOIN pg_attribute AS field ON rel.oid = field.attrelid
WHERE field.attrelid = <class customers> AND field.attnum > 0 ORDER BY attnum

-- step: return the connection to the pool
-- query
DISCARD ALL
