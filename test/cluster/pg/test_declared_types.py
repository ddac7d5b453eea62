"""What a client sees of the precision of times, and of UNLOGGED."""

import datetime


def test_every_kind_of_write_rounds_to_the_precision(pg_cluster, conn):
    written, rounded = "2024-01-01 10:00:00.1235", datetime.datetime.fromisoformat("2024-01-01 10:00:00.124")
    conn.execute("CREATE TABLE rounded (id INT PRIMARY KEY, at TIMESTAMP(3))")
    conn.execute("INSERT INTO rounded VALUES (1, %b)", [datetime.datetime.fromisoformat("2024-01-01 10:00:00.123500")])
    with conn.cursor().copy("COPY rounded FROM STDIN") as copy:
        copy.write(f"2\t{written}\n")
    pg_cluster[0].call("crud.insert", "rounded", [3, written])
    pg_cluster[0].call("crud.insert", "rounded", [4, None])
    pg_cluster[0].call("crud.update", "rounded", 4, [["=", "at", written]])
    assert conn.execute("SELECT at FROM rounded").fetchall() == [(rounded,)] * 4


def test_results_and_the_catalog_show_the_precision(conn):
    conn.execute("CREATE TABLE precise (a TIMESTAMPTZ(3), b TIME(0), c TIMESTAMP(6), d TIMESTAMP)")
    result = conn.execute("SELECT a, b, c, d, d::timestamp(2) FROM precise").pgresult
    assert [result.fmod(at) for at in range(5)] == [3, 0, 6, -1, 2]
    digits = (
        "SELECT datetime_precision FROM information_schema.columns WHERE table_name = 'precise' ORDER BY column_name"
    )
    assert conn.execute(digits).fetchall() == [(3,), (0,), (6,), (6,)]


def test_unlogged_is_accepted_with_a_notice(conn):
    notices = []
    conn.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    assert conn.execute("CREATE UNLOGGED TABLE scratch (id INT PRIMARY KEY)").statusmessage == "CREATE TABLE"
    conn.execute("ALTER TABLE scratch SET LOGGED")
    conn.execute("ALTER TABLE scratch SET UNLOGGED")
    assert notices == [f"{word} has no effect: all changes are logged" for word in ("UNLOGGED", "LOGGED", "UNLOGGED")]
    assert conn.execute("INSERT INTO scratch VALUES (1)").rowcount == 1
