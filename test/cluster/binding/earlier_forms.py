"""Finds the expressions that the PostgreSQL port accepts before format 22, and that the binder refuses or changes.

python -m binding.earlier_forms [--match REGEX]

It tries the cases of `binding.forms` with operands of all types. A result may change if PostgreSQL has the new one.
Where PostgreSQL has none, the earlier result is the promise.
"""

import argparse
import contextlib
import pathlib
import re
import tempfile

from binding.forms import COLUMNS, FORMS, assignment, cases, definitions, print_breaks, statement
from binding.servers import WITHOUT_BINDER
from expressions.session import Session
from harness import pg, postgres
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory

# Each `$1` is a parameter without a type, whose value is '2'.
OPERANDS = [*COLUMNS, "1", "'2'", "NULL", "$1", "(SELECT NULL)", "ARRAY['2']"]


def run(session, text):
    parameters = ["2"] if "$1" in text else None
    if not text.startswith("UPDATE"):
        return session.value(text, parameters=parameters)
    outcome = session.value("BEGIN", text, parameters=parameters)
    session.run("ROLLBACK")
    return outcome


def differences(earlier, current, reference, pattern):
    """Yields the form, the operands and a description of each break."""
    forms = [*FORMS, *map(assignment, COLUMNS)]
    for form, operands in cases(lambda text: not run(earlier, text).sqlstate, OPERANDS, pattern, forms):
        text = statement(form, operands)
        now, expected = run(current, text), run(reference, text)
        if not now.sqlstate and not expected.sqlstate or (before := run(earlier, text)).sqlstate:
            continue
        if now.sqlstate:
            # The value 2 is no date, for example.
            if not (now.sqlstate == expected.sqlstate and now.sqlstate.startswith("22")):
                yield form, operands, f"refused with {now.sqlstate}"
        elif now.value != before.value:
            yield form, operands, f"{before} is now {now}"


@contextlib.contextmanager
def sessions(factory, server):
    """Yields sessions on the earlier format, on the current one and on PostgreSQL."""
    clusters = [factory.cluster(1, bucket_count=8, env=env) for env in (WITHOUT_BINDER, {})]
    with contextlib.ExitStack() as stack:
        instances = [pg.start(cluster, tls=False).wait_balanced()[0] for cluster in clusters]
        found = [Session(stack.enter_context(it)) for it in [*map(pg.connect, instances), server.connect()]]
        for session in found:
            for text in definitions(COLUMNS):
                session.run(text)
        yield found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--match", type=re.compile, default="", help="only the functions and forms that it matches")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-forms-"))
        factory, server = ClusterFactory(pathlib.Path(folder), LONG_TIMERS), postgres.Server()
        stack.callback(factory.close)
        stack.callback(server.stop)
        found = differences(*stack.enter_context(sessions(factory, server.start())), options.match)
        breaks = print_breaks(found)
    raise SystemExit(bool(breaks))


if __name__ == "__main__":
    main()
