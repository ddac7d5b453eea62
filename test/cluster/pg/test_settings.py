"""Run-time parameters, the functions that read a session, and the port's dialect, beside PostgreSQL."""

import psycopg
import pytest

from harness import pg
from harness.side_by_side import Sessions, outcome

UNSUPPORTED = "0A000"


@pytest.fixture
def both(pg_cluster, server):
    with Sessions(pg_cluster[0], server) as sessions:
        yield sessions


def lines(text):
    return [line.strip() for line in text.strip().splitlines()]


def test_set_show_and_reset(both):
    both.compare(
        lines("""
        SET statement_timeout = '90s'
        SHOW statement_timeout
        SET work_mem TO 65536
        SHOW work_mem
        SET enable_seqscan = f
        SHOW enable_seqscan
        SET datestyle = iso, dmy
        SHOW DateStyle
        SET search_path = other, public
        SHOW search_path
        SELECT current_schema, current_schema(), current_schemas(false), current_schemas(true)
        SET search_path = ''
        SELECT current_schema(), current_schemas(false), current_schemas(true)
        SET TIME ZONE 'europe/berlin'
        SHOW TIME ZONE
        SET TIME ZONE -7
        SHOW timezone
        SET app.tenant = 'a b'
        SHOW app.tenant
        RESET ALL
        SHOW app.tenant
        SHOW work_mem
        SHOW timezone
        SHOW nothing
        SET nothing = 1
        SET statement_timeout = 'soon'
        SET timezone = 'Mars/Olympus'
        SET server_version = 9
        SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ
        SHOW TRANSACTION ISOLATION LEVEL
        """)
    )


def test_settings_follow_transactions_and_savepoints(both):
    steps = lines("""
        BEGIN
        SET lock_timeout = 1000
        SAVEPOINT s
        SET LOCAL lock_timeout = 2000
        ROLLBACK TO s
        SELECT set_config('lock_timeout', '3s', true)
        COMMIT
        BEGIN
        SELECT set_config('lock_timeout', '4s', false)
        ROLLBACK
        SELECT set_config('lock_timeout', '5s', true)
        SET lock_timeout = 6000; SELECT 1 / 0
        SELECT set_config('lock_timeout', NULL, false)
        """)
    both.compare(text for step in steps for text in (step, "SELECT current_setting('lock_timeout')"))


def test_current_setting_and_set_config(both):
    both.compare(
        [
            *lines("""
            SELECT current_setting('app.x', true), current_setting(NULL)
            SELECT current_setting('app.x')
            SELECT CASE WHEN 1 = 0 THEN current_setting('app.x') END
            SELECT current_setting('work_mem'), set_config('work_mem', '8192', false), current_setting('WORK_MEM')
            SELECT set_config('app.' || k, v, false) FROM (VALUES ('x', '1'), ('y', '2')) AS t (k, v)
            SELECT k, current_setting(k, true) FROM (VALUES ('app.x'), ('app.z'), ('work_mem')) AS t (k) ORDER BY k
            SELECT set_config('app.x', '3', false) WHERE 1 = 0
            SELECT 1 WHERE current_setting('app.x')::int = 1
            SELECT set_config('work_mem', 'much', false)
            SELECT current_setting('server_version_num')::int / 10000
            SELECT name, setting, unit, source, current_setting(name) FROM pg_settings WHERE name = 'work_mem'
            """),
            ("SELECT set_config(%s, %s, %s)", ["TimeZone", "Asia/Tokyo", False]),
            ("SELECT current_setting(%s)", ["timezone"]),
        ]
    )
    assert both.ours.info.parameter_status("TimeZone") == "Asia/Tokyo"


def test_parameters_and_functions_describe_the_port(pg_cluster, conn):
    host, port = pg.address_of(pg_cluster[0])
    conn.execute("RESET ALL")
    assert [conn.execute(f"SHOW {name}").fetchone()[0] for name in ("port", "ssl")] == [str(port), "on"]
    assert conn.execute("SELECT inet_server_addr()::text, inet_server_port()").fetchone() == (f"{host}/32", port)
    with pytest.raises(psycopg.errors.CantChangeRuntimeParam):
        conn.execute("SET max_connections = 5")
    row = conn.execute("SELECT ssl, version, cipher, bits FROM pg_stat_ssl WHERE pid = pg_backend_pid()").fetchone()
    assert row == (True, "TLSv1.3", "TLS_AES_256_GCM_SHA384", 256)


def test_a_port_without_tls_shows_that_and_its_limit(shared_factory):
    instance = pg.start(shared_factory.cluster(1), tls=False, connections_max=20)[0]
    with pg.connect(instance) as conn:
        assert conn.execute("SELECT current_setting('max_connections'), current_setting('ssl')").fetchone() == (
            "20",
            "off",
        )
        assert conn.execute("SELECT ssl, version FROM pg_stat_ssl").fetchall() == [(False, None)]


def test_functions_describe_the_session(conn):
    cursor = conn.execute("SELECT current_user, session_user, user, current_catalog, current_database()")
    assert cursor.fetchone() == ("admin", "admin", "admin", conn.info.dbname, conn.info.dbname)
    names = [column.name for column in cursor.description]
    assert names == ["current_user", "session_user", "user", "current_catalog", "current_database"]
    facts = "pg_backend_pid(), pg_is_in_recovery(), inet_client_addr()::text, pg_postmaster_start_time() < now()"
    assert conn.execute(f"SELECT {facts}").fetchone() == (conn.info.backend_pid, False, "127.0.0.1/32", True)
    assert conn.execute("SELECT version()").fetchone()[0].startswith("PostgreSQL 15.0 (picodata ")
    conn.execute("SET application_name = 'reports'")
    own = "SELECT application_name FROM pg_stat_activity WHERE pid = pg_backend_pid()"
    assert conn.execute(own).fetchall() == [("reports",)]


def test_cached_plans_keep_sessions_and_protocols_apart(pg_cluster, conn):
    conn.execute("CREATE TABLE owned (id INT PRIMARY KEY, tenant TEXT)")
    conn.execute("INSERT INTO owned SELECT i, 't' || i % 2 FROM generate_series(1, 20) AS i")
    conn.execute("CREATE VIEW mine AS SELECT id FROM owned WHERE tenant = current_setting('app.tenant', true)")
    with pg.connect(pg_cluster[0]) as other:
        for _ in range(3):
            for number, session in enumerate([conn, other]):
                session.execute(f"SET app.tenant = 't{number}'")
                row = session.execute("SELECT min(id), count(*), pg_backend_pid() FROM mine").fetchone()
                assert row == (2 - number, 10, session.info.backend_pid)
                assert session.execute("SELECT version()").fetchone()[0].startswith("PostgreSQL")
            assert pg_cluster[0].sql("SELECT version()")[0][0].startswith("picodata")
    assert pg_cluster[0].sql("SELECT id FROM mine") == []
    assert outcome(conn, "ALTER TABLE owned ADD CHECK (tenant = current_setting('app.tenant'))") == UNSUPPORTED


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_now_is_constant_in_a_transaction(conn, executor):
    conn.execute(f"SET picodata.executor = {executor}")
    conn.execute(f"CREATE TABLE now_{executor} (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT now())")
    with conn.transaction():
        (began,) = conn.execute("SELECT now()").fetchone()
        assert conn.execute(f"INSERT INTO now_{executor} (id) VALUES (1) RETURNING at").fetchone() == (began,)
        times = "current_timestamp, transaction_timestamp(), statement_timestamp(), clock_timestamp()"
        current, of_transaction, of_statement, clock = conn.execute(f"SELECT {times}").fetchone()
        assert began == current == of_transaction < of_statement <= clock
    assert began < conn.execute("SELECT now()").fetchone()[0] < conn.execute("SELECT now()").fetchone()[0]


@pytest.mark.parametrize(
    "assignment",
    [
        "client_encoding = 'JOHAB'",
        "DateStyle = 'German'",
        "IntervalStyle = sql_standard",
        "standard_conforming_strings = off",
        "transform_null_equals = on",
        "array_nulls = off",
        "lc_time = 'de_DE.UTF-8'",
        "session_replication_role = replica",
        "plpgsql.extra_errors = too_many_rows",
        "plpgsql.variable_conflict = use_column",
        "search_path = information_schema",
        "role = guest",
    ],
)
def test_a_setting_that_is_not_obeyed_is_refused(pg_cluster, conn, assignment):
    assert outcome(conn, f"SET {assignment}") == UNSUPPORTED
    with pytest.raises(psycopg.OperationalError, match="is not supported"):
        pg.connect(pg_cluster[0], options="-c " + assignment.replace(" ", "").replace("'", ""))


@pytest.mark.parametrize(
    ("assignment", "value"),
    [
        ("extra_float_digits = 0", "0.1::float8 + 0.2::float8"),
        ("bytea_output = escape", r"'\x00ff61'::bytea"),
        ("IntervalStyle = iso_8601", "INTERVAL '1 year 2 days 3 seconds'"),
    ],
)
def test_text_formats_apply_to_results_and_casts(both, assignment, value):
    both.compare([f"SELECT ({value})::text", f"SET {assignment}", f"SELECT {value}", f"SELECT ({value})::text"])


def test_limits_and_modes_are_obeyed(both):
    both.run("CREATE TABLE modes (id INT PRIMARY KEY)")
    both.compare(
        lines("""
        SET default_transaction_read_only = on
        INSERT INTO modes VALUES (1)
        DROP TABLE modes
        RESET default_transaction_read_only
        INSERT INTO modes VALUES (1)
        SET statement_timeout = 50
        SELECT pg_sleep(30)
        """)
    )


def test_the_port_has_the_types_of_postgresql_and_iproto_keeps_its_own(pg_cluster, both):
    both.run(
        "CREATE TABLE amounts (id INT PRIMARY KEY, small INT, big BIGINT, day DATE)",
        "INSERT INTO amounts VALUES (1, 1, 1, '2025-05-17'), (2, 2, 2, '2025-05-18')",
    )
    quotients = "SELECT (sum(big) / count(*))::float8, (max(extract(year FROM day)) / 10)::float8 FROM amounts"
    both.compare(
        [
            quotients,
            *lines("""
            SELECT sum(small) / count(*), sum(CASE WHEN id = 1 THEN 1 ELSE 2 END) / 2, sum(big) + 1 FROM amounts
            SELECT sum(i) / 2 FROM generate_series(1, 2) AS i
            SELECT (sum(n) / 4)::float8 FROM (SELECT count(*) AS n FROM amounts GROUP BY id) AS t
            SELECT sum(big + 9223372036854775800) FROM amounts
            SELECT (sum(big) OVER (ORDER BY id) / 2)::float8 FROM amounts ORDER BY id
            SELECT date_part('month', day) / 2, extract(day FROM day), date_trunc('month', day) FROM amounts ORDER BY id
            SELECT extract(month FROM day), count(*) FROM amounts GROUP BY extract(month FROM day)
            SELECT extract(milliseconds FROM TIME '01:02:03.5'), extract(microseconds FROM TIME '01:02:03.5')
            """),
        ]
    )
    assert pg_cluster[0].sql(quotients) == [[1, 202]]
