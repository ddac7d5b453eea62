"""With the option `tls`, nothing that a cluster sends can be read on the network."""

import pytest

from harness import certificates, cli, isolation, network, wait_until
from harness.backups import succeed
from harness.capture import Capture
from harness.workers import retrying

MARKS = {
    "a client's row": "row-of-a-client",
    "a row that Raft carries": "row-of-a-global-table",
    "a table's name": "confidential_table",
    "a user's name": "confidential_user",
    "a password": "confidential-password",
    "an instance's user": "pico_service",
    "the user of replication": "pico_replication",
}
ROWS = 300


def work(factory, folder, tls):
    """Writes rows, joins instances, moves buckets, fails over and backs up."""
    cluster = factory.cluster(2, replication_factor=2, tls=tls).start()
    db, table = cluster[0], MARKS["a table's name"]
    user, password = MARKS["a user's name"], MARKS["a password"]
    db.sql(f"CREATE USER {user} PASSWORD '{password}'")
    db.connect(user, password).close()
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v TEXT)")
    db.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    db.call("crud.insert_many", table, [[id, MARKS["a client's row"]] for id in range(ROWS)])
    db.sql("INSERT INTO g VALUES (1, $1)", MARKS["a row that Raft carries"])
    for _ in range(2):
        cluster.add().start()
    cluster.wait_ready().wait_balanced().wait_in_sync()
    wait_until(lambda: sum(i["voter"] for i in db.status()["instances"]) == 3, "three voters")
    name, master, _, outside = cluster.pick()
    master.kill()
    outside.wait_for_failover(name, master)
    assert retrying(lambda: outside.sql(f"UPDATE {table} SET v = v || '!'")) == ROWS
    flags = ["--tls-ca", tls["ca"]] if tls else []
    succeed("backup", "--cluster", folder / "backup", cli.address(outside), *flags)
    assert outside.sql(f"SELECT count(*) FROM {table} WHERE v LIKE '%!'") == [[ROWS]]
    cluster.kill()


@pytest.mark.skipif(network.unavailable_reason() is not None, reason="a capture needs a network namespace")
@pytest.mark.parametrize("uses_tls", [True, False])
def test_a_capture_shows_rows_names_and_passwords_only_without_tls(factory, tmp_path, uses_tls):
    tls = certificates.for_loopback(tmp_path / "certs") if uses_tls else None
    with isolation.isolated_network(), Capture() as capture:
        work(factory, tmp_path, tls)
    found = {what for what, mark in MARKS.items() if mark.encode() in capture.data}
    assert found == (set() if uses_tls else set(MARKS))
    assert len(capture.data) > 100_000
