"""Compares the table of casts, operators and functions with PostgreSQL's catalog."""

import json

from expressions import signatures
from expressions.values import LITERALS, VALUES

CATALOG = """
    SELECT json_build_object('name', name, 'types', types::oid[], 'result', result, 'kind', kind,
        'returns_set', coalesce(proretset, false), 'is_variadic', kind = 'Function' AND provariadic <> 0,
        'names', coalesce(CASE kind WHEN 'Function' THEN proargnames[1:pronargs] END, '{}'),
        'defaults', coalesce(pronargdefaults, 0), 'is_strict', coalesce(proisstrict, true),
        'volatility', CASE provolatile WHEN 's' THEN 'Stable' WHEN 'v' THEN 'Volatile' ELSE 'Immutable' END)
    FROM (
        SELECT proname::text, proargtypes::oid[], prorettype, oid, CASE WHEN prokind = 'f' THEN 'Function'
            WHEN prokind = 'w' THEN 'Window' WHEN aggkind = 'n' THEN 'Aggregate' ELSE 'OrderedSetAggregate' END
        FROM pg_proc LEFT JOIN pg_aggregate ON aggfnoid = oid WHERE pronamespace = 'pg_catalog'::regnamespace
        UNION ALL
        SELECT oprname, array_remove(ARRAY[oprleft, oprright], 0), oprresult, oprcode, 'Operator' FROM pg_operator
        UNION ALL
        SELECT '::' || typname, CASE castsource WHEN casttarget THEN ARRAY[castsource, 16] ELSE ARRAY[castsource] END,
            casttarget, castfunc,
            format('Cast(%s)', CASE castcontext WHEN 'i' THEN 'Implicit' WHEN 'a' THEN 'Assignment' ELSE 'Explicit' END)
        FROM pg_cast JOIN pg_type ON pg_type.oid = casttarget
    ) AS entry (name, types, result, function, kind) LEFT JOIN pg_proc ON pg_proc.oid = function"""
TYPES = {*VALUES, *LITERALS, *signatures.POLYMORPHIC, "record", "oid", "char"}
# PostgreSQL's flags of aggregates and window functions say nothing about their results.
FLAGS = ["returns_set", "is_variadic", "names", "defaults", "is_strict", "volatility"]


def differences(binder, reference):
    """Yields a line for each entry that differs, and for each missing overload of a name that either side has."""
    # A lenient entry counts as absent, so one that PostgreSQL has is reported as missing.
    ours = {it["id"]: it for it in binder.request("ENTRIES") if it["kind"] != "Syntax" and not it.get("is_lenient")}
    names = {signature.name for signature in signatures.read(reference)} | {id_.partition("(")[0] for id_ in ours}
    for [text] in reference.rows(CATALOG):
        theirs = json.loads(text)
        *types, theirs["result"] = (reference.type_names[int(oid)] for oid in [*theirs["types"], theirs["result"]])
        theirs["names"] = [name for name in theirs["names"] if name]
        id_ = f"{theirs['name']}({','.join(types)})"
        if entry := ours.pop(id_, None):
            reads_rows = entry["kind"].endswith(("Aggregate", "Window"))
            for key in ["kind", "result", *([] if reads_rows else FLAGS)]:
                if entry[key] != theirs[key]:
                    yield f"{id_}: {key} is {entry[key]}, not {theirs[key]}"
        elif theirs["name"] in names and {*types, theirs["result"]} <= TYPES:
            yield f"{id_}: missing"
    yield from (f"{id_}: not in PostgreSQL" for id_ in ours)
