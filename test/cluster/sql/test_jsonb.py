"""`jsonb` over IPROTO and during an upgrade. Its SQL is tested in test/sql/jsonb.slt."""

from harness import wait_until
from harness.errors import expect_error

WRITTEN, NORMAL = '{"b":1,"a":2}', '{"a": 2, "b": 1}'
OLD_DEFINITIONS = """
CREATE TABLE old (id INT PRIMARY KEY, d JSONB CHECK (jsonb_typeof(d) = 'object'),
    made JSONB DEFAULT jsonb_build_object('at', now()), converted TEXT);
ALTER TABLE old ADD COLUMN added JSONB DEFAULT '[]', ADD CHECK (d::jsonb ->> 'a' = '2');
ALTER TABLE old ALTER COLUMN converted TYPE jsonb USING converted::jsonb;
ALTER TABLE old ALTER COLUMN made SET DEFAULT to_jsonb(now());
CREATE FUNCTION same(v JSONB) RETURNS JSONB LANGUAGE sql AS 'SELECT v';
CREATE PROCEDURE put(n INT, v TEXT) LANGUAGE plpgsql AS $$
    DECLARE kept JSONB := v::jsonb; BEGIN INSERT INTO old (id, d) VALUES (n, kept); END $$
"""


def test_clients_of_iproto_know_jsonb_as_json(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE doc (id INT PRIMARY KEY, d JSONB)")
    inserted = instance.call("crud.insert", "doc", [1, {"bb": 1, "c": [True]}])
    assert inserted["rows"] == [[1, '{"c": [true], "bb": 1}']]
    assert inserted["metadata"][1]["type"] == "json"

    found = instance.call("sql", "SELECT d - ? FROM doc WHERE d ? ? AND d @> ? AND id = ?", ["c", "c", '{"bb":1.0}', 1])
    assert found["rows"] == [['{"bb": 1}']]
    assert found["metadata"][0]["type"] == "json"


def test_jsonb_is_json_until_all_instances_are_upgraded(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start()[0]
    for statement in OLD_DEFINITIONS.split(";\n"):
        instance.sql(statement)
    instance.sql("CALL put(1, ?)", WRITTEN)
    assert instance.sql("SELECT d, d::jsonb, same(d), added FROM old") == [[WRITTEN, WRITTEN, WRITTEN, "[]"]]
    for refused in ("[]", '{"a": 3}'):
        expect_error("CHECK_VIOLATION", instance.sql, "INSERT INTO old (id, d) VALUES (2, ?)", refused)
    assert "format 11" in expect_error("UNSUPPORTED", instance.sql, "SELECT jsonb_pretty(d) FROM old")

    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] > 10, "the new format")
    equal = f"SELECT d FROM old WHERE d = '{NORMAL}'"
    assert instance.sql(equal) == []
    instance.sql("ALTER TABLE old ALTER COLUMN d TYPE jsonb")
    assert instance.sql(equal) == [[NORMAL]]
