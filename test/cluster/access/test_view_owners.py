"""A view reads its tables with its owner's privileges, not the caller's."""

import pytest
import tarantool

from harness.users import ACCESS_DENIED, PASSWORD, expect_denied, login, sql


def test_a_view_does_not_use_the_privileges_of_an_admin_who_reads_it(cluster):
    admin = cluster[0]
    admin.sql("CREATE TABLE wages (id INT PRIMARY KEY, wage INT)")
    admin.sql("INSERT INTO wages VALUES (1, 100)")
    for user in ["analyst", "chief"]:
        admin.sql(f"CREATE USER {user} PASSWORD ?", PASSWORD)
    admin.sql("GRANT admin TO chief")
    admin.sql("GRANT CREATE ON SCHEMA public TO analyst")
    admin.sql("GRANT SELECT ON wages TO analyst")
    analyst, chief = login(admin, "analyst"), login(admin, "chief")
    sql(analyst, "CREATE VIEW report AS SELECT wage FROM wages")
    sql(analyst, "CREATE FUNCTION best() RETURNS INT LANGUAGE sql SECURITY DEFINER AS 'SELECT max(wage) FROM wages'")
    sql(analyst, "CREATE TABLE export (wage INT)")
    admin.sql("CREATE VIEW summary AS SELECT wage FROM report")
    admin.sql("CREATE PROCEDURE nightly() LANGUAGE sql AS 'INSERT INTO export SELECT wage FROM report'")
    queries = ["SELECT wage FROM report", "SELECT wage FROM summary", "SELECT best()"]

    admin.sql("REVOKE SELECT ON wages FROM analyst")
    for text in [*queries, "INSERT INTO export SELECT wage FROM report", "CALL nightly()"]:
        assert "reads with the rights of its owner" in expect_denied(chief, text)
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            admin.sql(text)
        assert raised.value.args[0] == ACCESS_DENIED, text
    assert sql(analyst, "SELECT * FROM export") == []
    assert admin.sql("SELECT wage FROM wages") == [[100]]

    admin.sql("GRANT SELECT ON wages TO analyst")
    for text in queries:
        assert admin.sql(text) == sql(chief, text) == [[100]]
