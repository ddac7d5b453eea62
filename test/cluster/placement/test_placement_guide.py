"""Runs the commands in docs/placement.md exactly as written."""

import re

from harness import ROOT, wait_until
from harness.cli import run_examples
from harness.placement import join, wait_settled

TABLE = "CREATE TABLE {} (country TEXT, id INT, body TEXT, PRIMARY KEY (country, id))"
ROWS = "INSERT INTO {} SELECT c, n, repeat('x', 200) FROM generate_series(1, 5000) s(n), (VALUES ('DE'), ('US')) v(c)"


def test_every_example_in_the_placement_guide_works(factory, tmp_path):
    cluster = factory.cluster(1).start()
    db = cluster[0]
    for name in ("orders", "customers", "invoices"):
        db.sql(TABLE.format(name))
        db.sql(ROWS.format(name))
    # Reported sizes lag behind writes, and `plan` would show moves until they catch up.
    wait_until(lambda: (db.replicaset("default_1")["bytes"] or 0) > 30_000 * 240, "the leader to know all sizes")
    join(cluster), join(cluster)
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
