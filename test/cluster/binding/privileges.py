"""Finds the privileges that PostgreSQL demands for a statement, by planning it for a role that lacks one at a time."""

import re

INSUFFICIENT_PRIVILEGE = "42501"
ROLE = "binding_user"
TABLES = """
    SELECT relname, oid::regclass FROM pg_class
    WHERE relkind = 'r' AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema)
    ORDER BY relname"""
COLUMNS = """
    SELECT attname, quote_ident(attname) FROM pg_attribute
    WHERE attrelid = $${}$$::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""


def needed(session, statement):
    """Returns a text such as `SELECT (a, b), DELETE ON t` for each table. Raises the errors of planning."""
    session.run("BEGIN")
    try:
        session.run(f"CREATE ROLE {ROLE}; SET LOCAL plan_cache_mode = force_generic_plan")
        tables = [it for it in session.rows(TABLES) if re.search(rf"\b{re.escape(it[0])}\b", statement, re.IGNORECASE)]
        for _, table in tables:
            session.run(f"GRANT ALL ON {table} TO {ROLE}")
        session.run(f"PREPARE planned AS {statement}")
        [[count]] = session.rows(
            "SELECT cardinality(parameter_types) FROM pg_prepared_statements WHERE name = 'planned'"
        )
        nulls = ", ".join(["NULL"] * int(count))
        explain = f"EXPLAIN EXECUTE planned ({nulls})".removesuffix(" ()")

        def is_denied(change):
            session.run(f"SAVEPOINT trial; {change}; SET LOCAL ROLE {ROLE}")
            outcome = session.value(explain)
            session.run("ROLLBACK TO trial")
            return outcome.sqlstate == INSUFFICIENT_PRIVILEGE

        session.run(explain)
        found = ((name, _of_table(session, table, is_denied)) for name, table in tables)
        return [f"{', '.join(privileges)} ON {name}" for name, privileges in found if privileges]
    finally:
        session.run("ROLLBACK; DEALLOCATE ALL")


def _of_table(session, table, is_denied):
    columns, privileges = session.rows(COLUMNS.format(table)), []
    for kind in ["SELECT", "INSERT", "UPDATE", "DELETE"]:
        revoke = f"REVOKE {kind} ON {table} FROM {ROLE}"
        if not is_denied(revoke):
            continue
        names = []
        for name, column in columns if kind != "DELETE" else []:
            # In a table of one column, needing that column cannot be told from needing any.
            others = ", ".join(it for _, it in columns if it != column)
            if not others or is_denied(f"{revoke}; GRANT {kind} ({others}) ON {table} TO {ROLE}"):
                names.append(name)
        privileges.append(f"{kind} ({', '.join(names)})" if names else kind)
    return privileges
