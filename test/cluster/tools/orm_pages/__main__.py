"""Records the statements of `bench.orm` again: `python -m tools.orm_pages NODE_MODULES`.

The pages run against a private PostgreSQL server with the shop at scale 1, behind a proxy that notes their statements.
Django and SQLAlchemy are those of the tests. For Sequelize, run `npm install sequelize@6 pg` in a scratch folder, and
pass its node_modules.

The benchmark runs each statement alone and compares its rows. So a page's writes are rolled back and must not depend
on each other, every ORDER BY must be total, and a column that depends on the clock must be named `age`.
"""

import argparse
import collections
import os
import pathlib
import re
import subprocess

import django
from django.conf import settings

from bench.orm import shop, statements
from harness import postgres
from tools.orm_pages import sqlalchemy_pages
from tools.recordings.proxy import Proxy, as_statement


def run_django(proxy):
    database = {"NAME": "postgres", "USER": postgres.USER, "HOST": "127.0.0.1", "PORT": proxy.port}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
        DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
        INSTALLED_APPS=[__package__],
        TIME_ZONE="UTC",
    )
    django.setup()
    # Models can only be imported after the setup.
    from tools.orm_pages import django_pages

    django_pages.run(proxy)


def run_sequelize(proxy, node_modules):
    env = {"PATH": os.environ["PATH"], "NODE_PATH": str(node_modules.resolve()), "TZ": "UTC"}
    subprocess.run(
        ["node", pathlib.Path(__file__).with_name("sequelize_pages.js"), str(proxy.port)], env=env, check=True
    )


def named(connection, orm, all_sent):
    """Yields the distinct statements of the pages, without those that control sessions and transactions."""
    seen, counts = set(), collections.Counter()
    for sent in all_sent:
        if sent.step == "connect" or not re.match(r"\(?(SELECT|WITH|INSERT|UPDATE|DELETE)\b", sent.text):
            continue
        each = as_statement(connection, sent)
        if (each.text, each.values) not in seen:
            seen.add((each.text, each.values))
            counts[each.step] += 1
            number = f" ({counts[each.step]})" if counts[each.step] > 1 else ""
            yield statements.Statement(f"{orm}: {each.step}{number}", each.text, each.types, each.values)


def main():
    parser = argparse.ArgumentParser(prog="python -m tools.orm_pages", description=__doc__)
    parser.add_argument("node_modules", type=pathlib.Path, help="the folder with the packages sequelize and pg")
    node_modules = parser.parse_args().node_modules
    if not (node_modules / "sequelize").is_dir():
        parser.error(f"{node_modules} has no package sequelize")
    orms = {
        "django": run_django,
        "sqlalchemy": sqlalchemy_pages.run,
        "sequelize": lambda proxy: run_sequelize(proxy, node_modules),
    }
    server, recorded = postgres.Server(), []
    try:
        connection = server.start().connect()
        shop.create(connection, 1)
        proxy, session = Proxy(f"{server.folder}/.s.PGSQL.{server.port}"), statements.Session(connection)
        for orm, run in orms.items():
            run(proxy)
            some = list(named(connection, orm, proxy.take()))
            print(f"{orm}: {len(some)} statements")
            recorded += some
        for statement in recorded:
            if not session.run(statement).command_tuples:
                print(f"finds no rows: {statement.name}")
    finally:
        server.stop()
    statements.write(recorded)


if __name__ == "__main__":
    main()
