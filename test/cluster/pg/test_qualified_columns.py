"""A write may name its columns with their schema, as Prisma and PostgREST do."""

import pytest

from harness import pg
from pg.comparison import assert_same, execute_in_both, sessions

WRITES = [
    "INSERT INTO {t} VALUES (2, %s)",
    "INSERT INTO {t} VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET n = {t}.n + %s WHERE {t}.id = 1",
    "UPDATE {t} SET n = {t}.n + %s WHERE ({t}.id = 1 AND 1 = 1)",
    "UPDATE {t} SET n = (SELECT max(i.n) + {t}.n FROM {t} i) WHERE {t}.id < %s",
    "UPDATE {t} SET n = %s WHERE {t}.id IN (SELECT {t}.id FROM {t} WHERE {t}.n > 0)",
    "DELETE FROM {t} USING (VALUES (1)) v (k) WHERE {t}.id = k AND {t}.n < %s",
]
MERGE = "MERGE INTO {t} USING (SELECT %s::int AS k) s ON {t}.id < k WHEN MATCHED THEN UPDATE SET n = {t}.n + k"


@pytest.mark.parametrize("schema", ["public", "other"])
def test_each_kind_of_write(factory, server, schema):
    # Texts are parsed in another way once a cluster has a second schema.
    instance, table = pg.start(factory.cluster(1)).wait_balanced()[0], f'"{schema}"."User"'
    with sessions(instance, server) as pair:
        if schema != "public":
            execute_in_both(pair, f"CREATE SCHEMA {schema}")
        execute_in_both(pair, f"CREATE TABLE {table} (id int PRIMARY KEY, n int);\nINSERT INTO {table} VALUES (1, 1)")
        forms = ["{}", "{} RETURNING {{t}}.id, {{t}}.n + 1, {{t}}.*", "WITH w AS ({} RETURNING {{t}}.n) TABLE w"]
        for text in [MERGE, *(form.format(write) for form in forms for write in WRITES)]:
            statement = text.format(t=table)
            for written in (statement, [5]), statement.replace("%s", "5"):
                assert_same(pair, ["BEGIN", written, f"SELECT * FROM {table} ORDER BY id", "ROLLBACK"])
        execute_in_both(pair, f"DROP TABLE {table}" if schema == "public" else f"DROP SCHEMA {schema} CASCADE")
