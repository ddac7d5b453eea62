"""The script of pg_dumpall restores superusers, memberships and, on request, passwords."""

from databases.shop import USERS, rows, run
from harness import pg
from migrations.sessions import sqlstate

VERIFIERS = "SELECT rolname, left(rolpassword, 5) FROM pg_authid WHERE rolpassword IS NOT NULL ORDER BY 1"
IS_SUPERUSER = "SELECT rolsuper FROM pg_roles WHERE rolname = 'bob'"


def test_dropped_users_come_back(cluster, admin, connect):
    def dump():
        script = run(cluster[2], "pg_dumpall", "--roles-only", "-d", "options=-cpg_dumpall.passwords=all")
        return [line for line in script.splitlines() if " ann" in line or " bob" in line]

    admin.execute(f"{USERS}; GRANT admin TO bob; GRANT pg_monitor TO ann WITH ADMIN OPTION")
    script = dump()
    admin.execute("DROP USER ann, bob")
    assert pg.psql(cluster[0], input="\n".join(script)).stderr == ""
    assert dump() == script
    assert rows(connect("postgres", "bob"), IS_SUPERUSER) == [(True,)]


def test_only_a_superuser_who_asks_sees_verifiers(admin, connect):
    admin.execute(USERS)
    admin.execute("""CREATE VIEW v AS SELECT count(rolpassword) AS n FROM pg_authid; GRANT SELECT ON v TO ann;
        CREATE FUNCTION f() RETURNS bigint SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM v); END';
        GRANT EXECUTE ON FUNCTION f TO ann""")
    asking, ann = connect("postgres", at=0), connect("postgres", "ann", at=0)
    for session in (asking, ann):
        session.execute("SET pg_dumpall.passwords = scram")
    assert [rows(it, VERIFIERS) for it in (asking, ann, admin)] == [[("ann", "SCRAM"), ("bob", "SCRAM")], [], []]
    assert [rows(it, "SELECT n, f() FROM v") for it in (asking, ann)] == [[(2, 2)], [(0, 0)]]


def test_superuser_is_the_membership_in_admin(admin, connect):
    admin.execute(USERS)
    assert sqlstate(connect("postgres", "bob"), "ALTER USER bob SUPERUSER PASSWORD 'another one'") == "42501"
    connect("postgres", "bob")
    warnings = []
    admin.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    for text, expected in [
        ("BEGIN; ALTER USER bob SUPERUSER; ROLLBACK", False),
        ("ALTER USER bob SUPERUSER", True),
        ("ALTER USER bob NOSUPERUSER LOGIN", False),
        ("ALTER USER ann SUPERUSER; GRANT ann TO bob; ALTER USER bob NOSUPERUSER", True),
    ]:
        admin.execute(text)
        assert rows(admin, IS_SUPERUSER) == [(expected,)], text
    assert ["stays a superuser" in it for it in warnings] == [True]


def test_a_new_user_can_be_a_superuser(admin, connect):
    admin.execute(USERS)
    admin.execute("CREATE USER IF NOT EXISTS bob SUPERUSER")
    assert rows(admin, IS_SUPERUSER) == [(False,)]
    assert sqlstate(connect("postgres", "bob"), "CREATE USER eve SUPERUSER") == "42501"
    admin.execute("DROP USER bob")
    admin.execute("CREATE ROLE bob SUPERUSER CREATEDB CREATEROLE INHERIT LOGIN")
    assert rows(admin, IS_SUPERUSER) == [(True,)]


def test_another_grantor_of_a_role_gives_a_warning(admin):
    admin.execute(USERS)
    warnings = []
    admin.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    for grantor in "admin", "CURRENT_USER", "ann":
        admin.execute(f"GRANT ann TO bob GRANTED BY {grantor}")
    assert ['GRANTED BY "ann" has no effect' in it for it in warnings] == [True]
