"""The 22 TPC-H queries return the same results on three replicasets as on PostgreSQL."""

import pytest

from harness import postgres, tpch
from harness.soak import short_and_long

pytestmark = pytest.mark.long_timers


@pytest.fixture
def server():
    server = postgres.Server()
    try:
        yield server.start()
    finally:
        server.stop()


@short_and_long("scale", 0.02, 0.1)
def test_all_queries_return_the_same_results_as_postgresql(factory, server, tmp_path, scale):
    tpch.generate(tmp_path, scale)
    cluster = factory.cluster(3, memtx_memory=512 << 20).start().wait_balanced()
    connection = server.connect("tpch")
    counts = tpch.load(cluster, tmp_path)
    tpch.load_postgresql(connection, tmp_path)
    for table, count in counts.items():
        assert cluster[0].sql(f"SELECT count(*) FROM {table}") == [[count]]
    for number, text in tpch.queries(scale).items():
        expected = postgres.run(connection, text)
        assert expected, f"query {number} has no answer, so it compares nothing"
        found = tpch.difference(cluster[number % len(cluster)].sql(text), expected)
        assert not found, f"query {number}: {found}"
