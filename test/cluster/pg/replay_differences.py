"""The known differences between picodata's and PostgreSQL's results for the statements of pg/recordings."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Difference:
    """`pattern` is a regular expression that selects statements. `values` and `types` name columns. All that is not
    named must be equal, and all that is named must differ in some statement. Only rows of built-in objects may
    be missing or added."""

    reason: str
    pattern: str
    values: tuple = ()
    types: tuple = ()
    lacks_rows: bool = False
    has_other_rows: bool = False


@dataclasses.dataclass(frozen=True)
class Failure:
    """The statements that `pattern` selects fail on picodata, with a message that contains `error`."""

    pattern: str
    error: str


FAILURES = []

# Statements whose ORDER BY leaves the order of some rows open.
TIES = ["typeinfo_tree", "AS known"]

DIFFERENCES = [
    # Storage.
    Difference("the version names picodata", r"version\(\)", values=("version",)),
    Difference("sizes are those of rows, not of pages", r"pg_(table|database)_size", values=("Size",)),
    Difference("sizes are those of rows, not of pages", "pg_relation_size", values=("bytes", "all_bytes")),
    Difference("scans are not counted", "pg_stat_get_numscans", values=("scans",)),
    Difference(
        "rows have no transaction IDs", r"d\.\* FROM pg_catalog.pg_database", values=("datfrozenxid", "datminmxid")
    ),
    Difference("no TOAST and no transaction IDs", r"rel\.\*", values=("reltoastrelid", "relfrozenxid", "relminmxid")),
    Difference("tables have no system columns", r"att\.\*", lacks_rows=True),
    Difference("no operator OIDs or node trees", r"con\.\*", values=("conpfeqop", "conppeqop", "conffeqop", "conbin")),
    # Faults.
    Difference("an array cast from a vector begins at 1, not 0", "func_name", values=("coalesce",)),
    # Built-in objects.
    Difference(
        "settings have their own descriptions", r"\* FROM pg_catalog.pg_settings", values=("category", "short_desc")
    ),
    Difference(
        "no pg_toast, and other rights", r"ns\.\*", values=("nspowner", "nspacl", "description"), lacks_rows=True
    ),
    Difference("no pg_toast", r"SELECT\s+nspname\s+FROM\s+\S+\s+ORDER BY 1", lacks_rows=True),
    Difference(
        "admin owns the schema public",
        r"pg_get_userbyid\(n.nspowner",
        values=("owner", "Owner", "Access privileges", "Description"),
    ),
    Difference("there is one database", r"FROM pg_catalog.pg_database d\s+(JOIN|ORDER)", lacks_rows=True),
    Difference(
        "other built-in roles and rights",
        r"FROM pg_catalog.pg_roles r\s",
        values=("rolreplication",),
        lacks_rows=True,
        has_other_rows=True,
    ),
    Difference("fewer types, with fewer routines", r"ty\.\*", lacks_rows=True, has_other_rows=True),
    Difference("fewer types", "AS known", lacks_rows=True),
    Difference("fewer catalog relations", r"c.relname table_name", lacks_rows=True),
    Difference("fewer catalog relations, and no domains", "has_default", values=("type_name",), lacks_rows=True),
    Difference("built-in functions are not listed as in PostgreSQL", "func_name", lacks_rows=True, has_other_rows=True),
    Difference("languages have no handlers", r"FROM pg_catalog.pg_language l", lacks_rows=True),
    Difference(
        "fewer kinds of index", r"FROM pg_catalog.pg_am\s+ORDER|NOT pg_catalog.pg_opclass.opcdefault", lacks_rows=True
    ),
]
