"""What a cluster of format 11 refuses, and what changes when it reaches format 12."""

from harness import wait_until
from harness.errors import expect_error

OLDER = {"PICODATA_FORMAT": "11"}


def upgrade(instance):
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] > 11, "the new format")


def test_the_drain_timeout_keeps_its_default_until_the_upgrade(factory):
    db = factory.cluster(1, env=OLDER).start()[0]
    value = "SELECT value FROM _pico_setting WHERE name = 'drain_timeout_ms'"
    expect_error("NOT_READY", db.call, "set_setting", "drain_timeout_ms", 0)
    assert db.sql(value) == [["5000"]]
    upgrade(db)
    db.call("set_setting", "drain_timeout_ms", 0)
    assert db.sql(value) == [["0"]]
