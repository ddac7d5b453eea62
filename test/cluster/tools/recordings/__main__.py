"""Makes the recordings of pg/recordings again: `make recordings`, or `python -m tools.recordings [CLIENT...]`.

Each client runs against a private PostgreSQL server with the sample schema, behind a proxy that notes its statements.
"""

import argparse

from harness import postgres, recordings
from tools.recordings.clients import CLIENTS
from tools.recordings.proxy import Proxy, as_statement


def without_repeated_queries(statements):
    seen = set()
    for statement in statements:
        key = (statement.text, statement.values)
        if key not in seen or not statement.text.lstrip().upper().startswith(("SELECT", "WITH")):
            seen.add(key)
            yield statement


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help=f"any of {', '.join(CLIENTS)}; by default all")
    names = parser.parse_args().clients or CLIENTS
    server = postgres.Server()
    try:
        connection = recordings.sample_database(server.start())
        oids = recordings.Oids(connection)
        proxy = Proxy(f"{server.folder}/.s.PGSQL.{server.port}")
        release = connection.info.parameter_status("server_version").split()[0]
        for name in names:
            run, licence = CLIENTS[name]
            client = run(proxy)
            statements = [as_statement(connection, sent).map(oids.to_names) for sent in proxy.take()]
            statements = list(without_repeated_queries(statements))
            origin = [
                f"Recorded by `make recordings` from {client}, against PostgreSQL {release}. Do not edit.",
                f"The statements are the work of that client's authors, under {licence}.",
            ]
            recordings.write(recordings.FOLDER / f"{name}.sql", origin, statements)
            print(f"{name}: {len(statements)} statements")
    finally:
        server.stop()


main()
