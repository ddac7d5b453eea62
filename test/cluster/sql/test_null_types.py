"""A NULL that is cast to a type has that type in the metadata of a result."""

import pytest


@pytest.fixture(scope="module")
def instance(shared_factory):
    return shared_factory.cluster(1).start()[0]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize("query", ["SELECT CAST(NULL AS {})", "SELECT CAST(x AS {}) FROM (SELECT NULL AS x) AS t"])
@pytest.mark.parametrize("ty", ["uuid", "json", "date", "text"])
def test_a_cast_of_null_has_its_type(instance, executor, query, ty):
    result = instance.call("sql", query.format(ty), [], {"executor": executor})
    assert ([column["type"] for column in result["metadata"]], result["rows"]) == ([ty], [[None]])
