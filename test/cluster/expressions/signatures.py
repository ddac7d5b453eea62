"""Reads the operators, casts and scalar functions over picodata's types from PostgreSQL's catalog.

Names, and never OIDs or the order of rows, identify them. A polymorphic one gives a signature for each of a few types.
"""

import re
from typing import NamedTuple

from expressions.values import ARGUMENTS, LITERALS, VALUES

OPERATORS = """
    SELECT oprname, array_to_string(array_remove(ARRAY[oprleft, oprright], 0), ' '), oprresult
    FROM pg_operator
    WHERE obj_description(oid, 'pg_operator') !~ '^deprecated' AND oprname !~ '^~[<>]=?~$|^@@$'
        OR oprname = '@@' AND oprleft = 'jsonb'::regtype"""
FUNCTIONS = """
    SELECT proname, proargtypes, prorettype, provariadic, pronargdefaults
    FROM pg_proc
    WHERE pronamespace = 'pg_catalog'::regnamespace AND prokind = 'f' AND NOT proretset AND provolatile <> 'v'
        AND (proname IN ('array_cat', 'starts_with', 'pi') OR pronargs > 0
            AND obj_description(oid, 'pg_proc') !~ '^(implementation of|I/O|aggregate |deprecated|[(]internal)'
            AND oid NOT IN (SELECT amproc FROM pg_amproc)
            AND proname NOT IN (SELECT typname FROM pg_type))"""
CASTS = "SELECT castsource, casttarget, castcontext FROM pg_cast WHERE castsource <> casttarget"
# Support functions that the catalog does not mark, and those that read the server's state or the clock.
EXCLUDED = re.compile(
    r"pg_|has_|numeric_|int[48](inc|dec)|\w*(xml|larger|smaller|_subdiff|_escape|_populate_record)"
    r"|(dexp|dlog1|dlog10|dround|dtrunc|textlen|like|notlike|to_ascii|current_\w+|row_security_active)\(|age\(\w+\)"
)

_ELEMENTS = [type_.removesuffix("[]") for type_ in VALUES if type_.endswith("[]")]
_SAMPLE = [*_ELEMENTS, "bool", "float8", "bpchar", "bytea", "interval", "jsonb"]
# For each polymorphic type, what it becomes for each choice of the element type.
POLYMORPHIC = {
    **dict.fromkeys(["anyarray", "anycompatiblearray"], {it: f"{it}[]" for it in _ELEMENTS}),
    **dict.fromkeys(["any", "anyelement", "anycompatible"], {it: it for it in [*_SAMPLE, "int4[]"]}),
    "anynonarray": {it: it for it in _SAMPLE},
    "anyenum": {"mood": "mood"},
}
# How users write some operators, and some functions with that many arguments.
KEYWORDS = {"~~": "LIKE", "!~~": "NOT LIKE", "~~*": "ILIKE", "!~~*": "NOT ILIKE"}
SYNTAX = {
    ("extract", 2): "extract({0} FROM {1})",
    ("is_normalized", 1): "({0} IS NORMALIZED)",
    ("is_normalized", 2): "({0} IS {1} NORMALIZED)",
    ("overlaps", 4): "(({0}, {1}) OVERLAPS ({2}, {3}))",
    ("overlay", 3): "overlay({0} PLACING {1} FROM {2})",
    ("overlay", 4): "overlay({0} PLACING {1} FROM {2} FOR {3})",
    ("position", 2): "position({1} IN {0})",
    ("timezone", 2): "({1} AT TIME ZONE {0})",
}
# The position of the argument that is a bare word.
WORD_ARGUMENTS = {"extract": 0, "normalize": 1, "is_normalized": 1}
MODIFIED_TYPES = {
    "numeric": "numeric(5,1)",
    "varchar": "varchar(2)",
    "bpchar": "char(2)",
    "bit": "bit(6)",
    "varbit": "varbit(2)",
    "time": "time(0)",
    "timestamp": "timestamp(0)",
    "timestamptz": "timestamptz(0)",
    "interval": "interval(0)",
}


class Signature(NamedTuple):
    """One overload. `template` is its SQL, with a field of `str.format` for each argument."""

    name: str
    arguments: tuple[str, ...]
    result: str
    template: str

    def __str__(self):
        return f"{self.name}({','.join(self.arguments)})"

    def special_values(self, position):
        """Returns the values for an argument that cannot be just any expression of its type, or else None."""
        if self.name.startswith("::") and self.arguments == ("text",):
            return [*VALUES[self.result], "", " 1 "]
        found = (values for pattern, at, values in ARGUMENTS if at == position and re.match(pattern, str(self)))
        return next(found, LITERALS.get(self.arguments[position]))

    def takes_word(self, position):
        return WORD_ARGUMENTS.get(self.name) == position


def read(session):
    """Returns all signatures, sorted. A declared overload hides the equal instance of a polymorphic one."""
    declared = sorted([*_operators(session), *_functions(session), *_casts(session)])
    instances = [instance for signature in declared for instance in _instances(signature)]
    return sorted({str(it): it for it in instances + declared if _is_tested(it)}.values())


def implicit_sources(session):
    """Returns for each type the others that PostgreSQL converts to it without a cast."""
    casts = {_types(session, f"{source} {target}") for source, target, context in session.rows(CASTS) if context == "i"}
    return {target: [source for source in VALUES if (source, target) in casts] for target in VALUES}


def _types(session, oids):
    return tuple(session.type_names[int(oid)] for oid in oids.split())


def _operators(session):
    for name, oids, result in session.rows(OPERATORS):
        arguments = _types(session, oids)
        template = f"({{0}} {KEYWORDS.get(name, name)} {{1}})" if len(arguments) == 2 else f"({name} {{0}})"
        yield Signature(name, arguments, *_types(session, result), template)


def _functions(session):
    for name, oids, result, variadic, defaults in session.rows(FUNCTIONS):
        arguments = _types(session, oids)
        if variadic != "0":
            arguments = arguments[:-1] + _types(session, variadic) * 2
        for count in {len(arguments), len(arguments) - int(defaults)}:
            fields = ", ".join(["{}"] * count)
            template = SYNTAX.get((name, count), f"{name}({fields})")
            yield Signature(name, arguments[:count], *_types(session, result), template)


def _casts(session):
    pairs = {_types(session, f"{source} {target}") for source, target, _ in session.rows(CASTS)}
    # pg_cast omits the casts that only print or parse a value.
    pairs |= {pair for type_ in VALUES if type_ != "text" for pair in [(type_, "text"), ("text", type_)]}
    for source, target in pairs:
        yield Signature(f"::{target}", (source,), target, f"{{0}}::{target}")
    for type_, modified in MODIFIED_TYPES.items():
        yield Signature(f"::{modified}", (type_,), type_, f"{{0}}::{modified}")


def _instances(signature):
    types = [*signature.arguments, signature.result]
    choices = [POLYMORPHIC[type_] for type_ in types if type_ in POLYMORPHIC]
    for element in VALUES:
        if choices and all(element in choice for choice in choices):
            *arguments, result = (POLYMORPHIC[it][element] if it in POLYMORPHIC else it for it in types)
            yield signature._replace(arguments=tuple(arguments), result=result)


def _is_tested(signature):
    if signature.result not in VALUES or EXCLUDED.match(str(signature)):
        return False
    # The type `name` matters only as that of an encoding.
    if "name" in signature.arguments and not signature.name.startswith("convert"):
        return False
    return all(type_ in VALUES or type_ in LITERALS for type_ in signature.arguments)
