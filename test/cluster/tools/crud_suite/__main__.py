"""Runs the integration tests of tarantool/crud against the option `compat`, and counts the results.

SOURCES is a folder with checkouts of these repositories of github.com/tarantool: crud, luatest, checks, ddl and
metrics. Every test that fails must be listed in expected.py with its cause; the exit status is 1 otherwise.
"""

import argparse
import collections
import fnmatch
import pathlib
import re
import subprocess
import sys
import tempfile

from harness import PASSWORD, Cluster, environment
from tools.crud_suite.expected import DIFFERENCES, FILES_NOT_RUN, INTERNAL

HERE = pathlib.Path(__file__).parent
LIBRARIES = ("luatest", "checks", "ddl", "metrics")


def lua_path(folders):
    return "".join(f"{folder}/?.lua;{folder}/?/init.lua;" for folder in folders) + environment()["LUA_PATH"]


def start(cluster):
    """Starts two replicasets, and the two tiers to which schema.lua assigns the buckets of the suite's storages."""
    cluster.start().wait_balanced(120)
    for tier in ("s1", "s2"):
        cluster[0].sql(f"CREATE TIER {tier}")
        cluster.add(tier=tier).start()
    cluster.wait_ready(120)


def run(sources, folder, router, arguments):
    """Returns the output of luatest, in the TAP format."""
    env = {
        **environment(),
        "LUA_PATH": lua_path([HERE, *(sources / name for name in LIBRARIES), sources / "crud"]),
        "ROUTER": router.address,
        "ROUTER_PASSWORD": PASSWORD,
        "ROUTER_LOG": str(router.log_path),
        "SCRATCH": str(folder),
        "VARDIR": str(folder / "luatest"),
    }
    command = ["tarantool", HERE / "adapter.lua", "--output", "tap", "--shuffle", "none", *arguments]
    done = subprocess.run(command, cwd=sources / "crud", env=env, stdout=subprocess.PIPE, text=True, errors="replace")
    return done.stdout


def cause_of(name, causes):
    matching = (cause for cause, patterns in causes.items() if any(fnmatch.fnmatch(name, it) for it in patterns))
    return next(matching, None)


def report(output):
    """Prints the counts. Returns whether tests have run, and all failures are expected."""
    counts, unexpected = collections.Counter(), []
    for status, rest, details in re.findall(r"^(ok|not ok) +\d+\t(.*)\n((?:#(?! Starting| Ran).*\n)*)", output, re.M):
        if rest.startswith("# SKIP"):
            counts["skipped by the suite", rest.split(": ", 1)[-1]] += 1
        elif cause := cause_of(rest, INTERNAL):
            counts["excluded", cause] += 1
        elif status == "ok":
            counts["passed", ""] += 1
        else:
            cause = cause_of(rest, DIFFERENCES)
            counts["failed", cause or "unexpected"] += 1
            unexpected += [] if cause else [f"{rest}\n{details}"]
    print(*unexpected, sep="\n")
    for (outcome, cause), count in sorted(counts.items()):
        print(f"{count:5} {outcome} {cause}")
    passed, failed = (sum(n for (it, _), n in counts.items() if it == outcome) for outcome in ("passed", "failed"))
    print(f"{passed} of {passed + failed} pass")
    return passed > 0 and not unexpected


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sources", type=pathlib.Path)
    parser.add_argument("files", nargs="*", help="such as select or insert_many; all by default")
    parser.add_argument("--output", type=pathlib.Path, help="a file for luatest's own output")
    args = parser.parse_args()
    sources = args.sources.resolve()
    every = sorted(path.name.removesuffix("_test.lua") for path in sources.glob("crud/test/integration/*_test.lua"))
    names = args.files or [name for name in every if cause_of(name, FILES_NOT_RUN) is None]
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        env = {"LUA_PATH": lua_path(sources / name for name in LIBRARIES)}
        cluster = Cluster(folder / "cluster", 2, compat=["crud"], env=env)
        try:
            start(cluster)
            output = run(sources, folder, cluster[0], [f"test/integration/{name}_test.lua" for name in names])
        finally:
            cluster.kill()
    if args.output:
        args.output.write_text(output)
    sys.exit(0 if report(output) else 1)


if __name__ == "__main__":
    main()
