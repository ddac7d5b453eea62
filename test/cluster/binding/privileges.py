"""Finds the privileges that PostgreSQL demands for a statement, by planning it for a role that lacks one at a time.

All views get one owner, whose privileges are found in the same way.
"""

import re

INSUFFICIENT_PRIVILEGE = "42501"
ROLE, OWNER = "binding_user", "binding_owner"
# The binder's session names temporary objects without their schema.
SCHEMAS = """(
    SELECT oid, CASE oid WHEN pg_my_temp_schema() THEN 'pg_temp' ELSE nspname END AS schema FROM pg_namespace
    WHERE oid = pg_my_temp_schema() OR nspname !~ '^pg_' AND nspname <> 'information_schema') AS schemas"""
RELATIONS = f"""
    SELECT regexp_replace(schema || '.' || relname, '^pg_temp[.]', '') COLLATE "C", relname, t.oid::regclass, relkind
    FROM pg_class t JOIN {SCHEMAS} ON schemas.oid = relnamespace WHERE relkind IN ('r', 'v') ORDER BY 1"""
COLUMNS = """
    SELECT attname, quote_ident(attname) FROM pg_attribute
    WHERE attrelid = $${}$$::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""


def needed(session, statement):
    """Returns a text such as `SELECT (a, b), DELETE ON t` for each table. Raises the errors of planning."""
    session.run("BEGIN")
    try:
        session.run("SET LOCAL plan_cache_mode = force_generic_plan")
        roles, tables = _grant_all(session, statement)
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
        found = ((name, it, _of_table(session, table, it, is_denied)) for it in roles for name, table in tables)
        texts = (f"{', '.join(privileges)} ON {name} TO {role}" for name, role, privileges in found if privileges)
        return [text.removesuffix(f" TO {ROLE}") for text in texts]
    finally:
        session.run("ROLLBACK; DEALLOCATE ALL")


def _grant_all(session, statement):
    """Returns the roles whose privileges may matter, and the relations that the statement may read."""
    relations = session.rows(RELATIONS)
    named = [it for it in relations if re.search(rf"\b{re.escape(it[1])}\b", statement, re.IGNORECASE)]
    roles, relations = ([ROLE, OWNER], relations) if any(kind == "v" for *_, kind in named) else ([ROLE], named)
    commands = [f"CREATE ROLE {role}" for role in roles]
    for [schema] in session.rows(f"SELECT quote_ident(schema) FROM {SCHEMAS} WHERE schema <> 'pg_temp'"):
        commands.append(f"GRANT USAGE ON SCHEMA {schema} TO {ROLE}")
    for *_, table, kind in relations:
        commands += [f"ALTER VIEW {table} OWNER TO {OWNER}"] * (kind == "v")
        commands.append(f"GRANT ALL ON {table} TO {', '.join(roles)}")
    session.run("; ".join(commands))
    return roles, [(name, table) for name, _, table, _ in relations]


def _of_table(session, table, role, is_denied):
    if not is_denied(f"REVOKE ALL ON {table} FROM {role}"):
        return []
    columns, privileges = session.rows(COLUMNS.format(table)), []
    for kind in ["SELECT", "INSERT", "UPDATE", "DELETE"]:
        revoke = f"REVOKE {kind} ON {table} FROM {role}"
        if not is_denied(revoke):
            continue
        names = []
        for name, column in columns if kind != "DELETE" else []:
            # In a table of one column, needing that column cannot be told from needing any.
            others = ", ".join(it for _, it in columns if it != column)
            if not others or is_denied(f"{revoke}; GRANT {kind} ({others}) ON {table} TO {role}"):
                names.append(name)
        privileges.append(f"{kind} ({', '.join(names)})" if names else kind)
    return privileges
