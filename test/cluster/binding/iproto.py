"""Shows what would change for programs if IPROTO and Lua used the binder. The status is 1 if anything would.

python -m binding.iproto [--output FILE] [NAME ...]

Each file of test/sql runs over IPROTO on two new instances, of which one uses the binder for all callers.
"""

import argparse
import collections
import contextlib
import json
import pathlib
import re
import tempfile

import tarantool

from binding.servers import BINDER_FOR_ALL
from binding.writes import FILES
from harness import slt
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory

SAME = "same"


def outcome(instance, record):
    try:
        return instance.call("sql", record.sql, [])
    except tarantool.error.DatabaseError as error:
        return {"code": error.args[0], "message": error.args[1]}


def kind_of_error(record, before, after):
    if "code" not in before:
        return "refused"
    if "code" not in after:
        return "accepted"
    if before["code"] != after["code"]:
        return "other code"
    # A pattern may begin with the name of the code.
    pattern = re.sub(r"^\^?[A-Z_]+(: |$)", "", record.expected[0]) if record.kind == "error" else ""
    return (
        "other message" if re.search(pattern, before["message"]) and not re.search(pattern, after["message"]) else SAME
    )


def kind_of_difference(record, before, after):
    """The first kind that applies."""
    if "code" in before or "code" in after:
        return kind_of_error(record, before, after)
    if record.kind != "query":
        return SAME if before.get("row_count") == after.get("row_count") else "other count"
    rows = [it["rows"] if record.sort == "nosort" else sorted(it["rows"], key=repr) for it in (before, after)]
    if slt.compare(record, rows[1]) and rows[0] != rows[1]:
        return "other value"
    for key in ("type", "name"):
        if [it[key] for it in before["metadata"]] != [it[key] for it in after["metadata"]]:
            return f"other {key}"
    return SAME if repr(rows[0]) == repr(rows[1]) else "other digits"


def compare_file(path):
    """Yields each record with its kind of difference and both outcomes."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-iproto-"))
        factory = stack.enter_context(contextlib.closing(ClusterFactory(pathlib.Path(folder), LONG_TIMERS)))
        clusters = [factory.cluster(1, bucket_count=8, env=env).start() for env in ({}, BINDER_FOR_ALL)]
        instances = [cluster.wait_balanced()[0] for cluster in clusters]
        for record in slt.parse(path):
            before, after = (outcome(instance, record) for instance in instances)
            yield record, kind_of_difference(record, before, after), before, after


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these files, without their suffix")
    parser.add_argument("--output", type=pathlib.Path, help="writes a line of JSON for each difference")
    options, counts, lines = parser.parse_args(), collections.Counter(), []
    for path in [FILES / f"{name}.slt" for name in options.names] or sorted(FILES.glob("*.slt")):
        for record, kind, before, after in compare_file(path):
            counts[kind] += 1
            if kind != SAME:
                found = {"kind": kind, "at": str(record), "sql": record.sql, "before": before, "after": after}
                lines.append(json.dumps(found, default=repr, skipkeys=True) + "\n")
    if options.output:
        options.output.write_text("".join(lines))
    print(*(f"{count:6} {kind}" for kind, count in counts.most_common()), sep="\n")
    raise SystemExit(bool(lines))


if __name__ == "__main__":
    main()
