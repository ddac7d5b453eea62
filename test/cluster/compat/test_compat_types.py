"""Functions, operators and casts have the same argument and result types as at commit 684f1fe."""

import pytest
from tarantool.error import DatabaseError

from compat import result_types

pytestmark = pytest.mark.long_timers


def changes(instance, wanted):
    """Returns the expressions that now fail or have another type. Tries them all in one query, then singly if that
    fails."""
    try:
        found = result_types.types_of(instance, wanted)
    except DatabaseError as error:
        if len(wanted) == 1:
            return [f"{text}: {error.args[1]}" for text in wanted]
        return [change for text, ty in wanted.items() for change in changes(instance, {text: ty})]
    return [f"{text}: {now}, not {ty}" for (text, ty), now in zip(wanted.items(), found, strict=True) if now != ty]


def test_results_keep_their_types(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql(result_types.TABLE)
    patterns = dict(result_types.recorded())
    assert patterns["avg({})"]["avg(i4)"] == "decimal"
    assert [change for wanted in patterns.values() for change in changes(instance, wanted)] == []
