"""Runs the commands in docs/placement.md exactly as written."""

import re

import pytest

from harness import ROOT, wait_until
from harness.cli import run_examples
from harness.placement import join, wait_settled

TABLE = "CREATE TABLE {} (country TEXT, id INT, body TEXT, PRIMARY KEY (country, id))"
ROWS = "INSERT INTO {} SELECT c, n, repeat('x', 200) FROM generate_series(1, 5000) s(n), (VALUES ('DE'), ('US')) v(c)"


def load_without_moves(cluster):
    """Fills equal shares of the buckets. The sizes of moved rows are estimates at first, and their correction could
    make `plan` show moves on a tier that was balanced a moment ago."""
    db = cluster[0]
    wait_settled(db)
    db.call("balance", "off")
    for name in ("orders", "customers", "invoices"):
        db.sql(TABLE.format(name))
        db.sql(ROWS.format(name))
    # Reported sizes lag behind writes.
    for replicaset in [one["name"] for one in db.status()["replicasets"]]:
        (keys,) = cluster.master_of(replicaset).eval("return box.space.orders:len()")
        wait_until(lambda r=replicaset, n=keys: (db.replicaset(r)["bytes"] or 0) > 3 * n * 240, "the reported size")
    db.call("balance", "on")


@pytest.mark.slow
def test_every_example_in_the_placement_guide_works(factory, tmp_path):
    cluster = factory.cluster(1).start()
    db = cluster[0]
    join(cluster), join(cluster)
    load_without_moves(cluster.wait_ready().wait_balanced())
    for block in re.findall(r"```console\n.*?```", (ROOT / "docs/placement.md").read_text(), re.DOTALL):
        wait_settled(db)
        run_examples(block, db, tmp_path)
        if "CREATE TIER eu" in block:
            for zone in "ab":
                join(cluster, tier="eu", failure_domain={"region": "eu", "zone": zone})
        if "CREATE TIER witness" in block:
            join(cluster, tier="witness")
    wait_settled(db)
    assert [i["name"] for i in db.status()["instances"] if i["state"] == "Online"] == ["i1", "i2", "i6"]
    assert db.sql("SELECT count(*) FROM orders JOIN customers USING (country, id)") == [[10_000]]
