"""The way in which answers reach the client: in one write for each Sync, and with the notices of ignored commands."""

import pytest

from harness import pg


@pytest.fixture
def client(pg_instance):
    with pg.RawClient.logged_in(pg_instance) as logged_in:
        logged_in.query("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY)")
        yield logged_in


def test_the_answers_up_to_a_sync_are_written_at_once(client):
    for number in range(5):
        client.parse("INSERT INTO t VALUES ($1) RETURNING id")
        client.bind([str(number)])
        client.describe()
        client.execute()
    client.sync()
    # Each write is a record of TLS, and one call returns at most one record.
    record = client.socket.recv(1 << 16)
    assert record.startswith(pg.frame("1")) and record.endswith(pg.frame("Z", b"I"))
    assert record.count(b"INSERT 0 1") == 5


@pytest.mark.parametrize(
    ("text", "tag", "named"),
    [
        ("VACUUM ANALYZE t", "VACUUM", "VACUUM"),
        ("CREATE TABLE filled (a INT) WITH (fillfactor = 100)", "CREATE TABLE", "fillfactor"),
    ],
)
def test_a_command_without_effect_sends_a_notice(client, text, tag, named):
    notice, complete, _ = client.query(text)
    assert notice.type == "N" and named in notice.fields["M"]
    assert complete == ("C", pg.string(tag))
