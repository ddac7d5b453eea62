"""Finds the expressions that would change if IPROTO and Lua used the binder. The status is 1 if there are any.

python -m binding.iproto_forms [--match REGEX]

It tries the cases of `binding.forms` on two new instances, of which one uses the binder for all callers.
"""

import argparse
import contextlib
import decimal
import math
import pathlib
import re
import tempfile
from typing import NamedTuple

import tarantool

from binding import forms
from binding.servers import BINDER_FOR_ALL
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory

COLUMNS = {
    **forms.COLUMNS,
    "s": ("smallint", "2"),
    "un": ("unsigned", "2"),
    "r": ("real", "1.5"),
    "c": ("char(3)", "'2'"),
    "na": ("numeric(4,1)[]", "'{1.5}'"),
    "fa": ("float8[]", "'{1.5}'"),
}
PARAMETERS = {"$1": 2, "$2": "2", "$3": 1.5}
OPERANDS = [*COLUMNS, "1", "2.5", "'2'", "NULL", "ARRAY[1]", *PARAMETERS]
FORMS = ["{}", *forms.FORMS, *map(forms.assignment, COLUMNS)]


class Outcome(NamedTuple):
    code: int = 0
    types: tuple = ()
    rows: tuple = ()


def run(instance, text, executor="auto"):
    """Runs a statement with the `PARAMETERS` that it names. An UPDATE is undone."""
    used = list(dict.fromkeys(re.findall(r"\$\d", text)))
    text = re.sub(r"\$\d", lambda found: f"${used.index(found[0]) + 1}", text)
    try:
        result = instance.call("sql", text, [PARAMETERS[name] for name in used], {"executor": executor})
    except tarantool.error.DatabaseError as error:
        return Outcome(error.args[0])
    if text.startswith("UPDATE"):
        instance.call("sql", "DELETE FROM operands", [])
        instance.call("sql", forms.insertion(COLUMNS), [])
    return Outcome(0, tuple(column["type"] for column in result["metadata"]), tuple(result["rows"]))


def is_same_value(before, after):
    """Decimals may have other scales, and floats may be rounded differently."""
    if isinstance(before, list | tuple) and isinstance(after, list | tuple):
        return len(before) == len(after) and all(map(is_same_value, before, after))
    if type(before) is type(after) and isinstance(before, float | decimal.Decimal):
        return math.isclose(before, after, rel_tol=1e-14) or math.isnan(before) and math.isnan(after)
    return type(before) is type(after) and before == after


def change(before, after):
    """Describes how the outcome of a statement that worked has changed. None if it has not."""
    if after.code:
        return f"refused with {after.code}"
    if before.types != after.types:
        return f"the type {', '.join(before.types)} is now {', '.join(after.types)}"
    return None if is_same_value(before.rows, after.rows) else f"{before.rows} is now {after.rows}"


def instances(factory):
    """Starts an instance without the binder and one with it. Both have the table `operands`."""
    clusters = [factory.cluster(1, bucket_count=8, env=env).start() for env in ({}, BINDER_FOR_ALL)]
    found = [cluster.wait_balanced()[0] for cluster in clusters]
    for instance in found:
        for text in forms.definitions(COLUMNS):
            instance.call("sql", text, [])
    return found


def differences(earlier, current, pattern, tried):
    """Yields the form, the operands and a description of each change. Adds the statements that worked to `tried`."""
    for form, operands in forms.cases(lambda text: not run(earlier, text).code, OPERANDS, pattern, FORMS):
        text = forms.statement(form, operands)
        if not (before := run(earlier, text)).code:
            tried.append(text)
            if what := change(before, run(current, text)):
                yield form, operands, what


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--match", type=re.compile, default="", help="only the functions and forms that it matches")
    options, tried = parser.parse_args(), []
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-forms-"))
        factory = stack.enter_context(contextlib.closing(ClusterFactory(pathlib.Path(folder), LONG_TIMERS)))
        count = forms.print_breaks(differences(*instances(factory), options.match, tried))
    print(f"{count} of {len(tried)} statements have changed")
    raise SystemExit(bool(count))


if __name__ == "__main__":
    main()
