"""Generates cases: an expression, a few rows of values for its operands, and a time zone.

A case is named after a signature that it calls and a number, as in `abs(int4)#2`. All its randomness comes from that
name and the seed. So it depends neither on the size of the run nor on what picodata supports.
"""

import collections
import heapq
import math
import random
from typing import NamedTuple

from expressions import signatures
from expressions.values import DECLARATIONS, LITERALS, RESULT_COLUMNS, VALUES, ZONES, constant, quote

ROWS = 3
DEPTHS = (1, 2, 2, 3)
ATTEMPTS_MAX = 10
NULL_SHARE = 0.07
LITERAL_SHARE = 0.2
COERCION_SHARE = 0.2
FORM_SHARE = 0.3
CALL_SHARE = 0.6
# Forms that are not in the catalog. Their values have a common type, which is also the result of a choice.
CHOICES = [
    "coalesce({0}, {1})",
    "coalesce({1}, {0})",
    "greatest({0}, {1})",
    "least({1}, {0})",
    "nullif({0}, {1})",
    "(CASE WHEN {condition} THEN {0} ELSE {1} END)",
    "(CASE {1} WHEN {2} THEN NULL ELSE {0} END)",
]
PREDICATES = [
    "({0} IN ({1}, {2}))",
    "({1} NOT IN ({0}, {2}))",
    "({0} BETWEEN {1} AND {2})",
    "({0} IS DISTINCT FROM {1})",
]


class Operand(NamedTuple):
    """`type` is as declared, such as `char(4)`. `values` has a text or None for each row."""

    name: str
    type: str
    values: tuple


class Case(NamedTuple):
    """`template` has a field of `str.format` for each operand. `type` is the result's in PostgreSQL."""

    name: str
    template: str
    operands: tuple[Operand, ...]
    zone: str
    type: str = ""

    @property
    def column_type(self):
        return RESULT_COLUMNS.get(self.type, self.type)

    @property
    def variable_type(self):
        return self.type if self.type.startswith("numeric") else self.column_type

    def values(self, row):
        return [operand.values[row] for operand in self.operands]

    def constants(self, row):
        return [constant(operand.values[row], operand.type) for operand in self.operands]

    def declarations(self):
        return [f"{operand.name} {operand.type}" for operand in self.operands]

    def with_names(self, prefix=""):
        return self.template.format(*(prefix + operand.name for operand in self.operands))

    def with_constants(self, row):
        return self.template.format(*self.constants(row))

    def with_parameters(self):
        return self.template.format(*(f"${at}::{operand.type}" for at, operand in enumerate(self.operands, 1)))


class Generator:
    """`reference` is a session on PostgreSQL. It supplies the catalog, and rejects ambiguous or invalid expressions."""

    def __init__(self, reference, seed):
        self.reference, self.seed = reference, seed
        self.signatures = signatures.read(reference)
        self.implicit_sources = signatures.implicit_sources(reference)
        # Without weights, a third of all calls would be comparisons.
        overloads = collections.Counter(signature.name for signature in self.signatures)
        self.weights = {name: 1 / math.sqrt(count) for name, count in overloads.items()}

    def singles(self):
        """Yields a case for each signature, alone and over operands of exactly its types. These have the number 0."""
        for signature in self.signatures:
            if case := self._case(signature, 0):
                yield case

    def mixed(self):
        """Yields cases of all depths without end. An expression with a timestamp gives one for each zone."""
        queue = sorted(self._turn(signature, 1) for signature in self.signatures)
        while True:
            _, signature, number = queue[0]
            heapq.heapreplace(queue, self._turn(signature, number + 1))
            if case := self._case(signature, number):
                has_instant = "timestamp" in case.with_parameters() + case.type
                yield from (case._replace(zone=zone) for zone in ZONES if has_instant or zone == case.zone)

    def _turn(self, signature, number):
        jitter = random.Random(f"{self.seed} turn {signature}#{number}").random()
        return (number - jitter) / self.weights[signature.name], signature, number

    def _case(self, signature, number):
        name = f"{signature}#{number}"
        rng = random.Random(f"{self.seed} {name}")
        for _ in range(ATTEMPTS_MAX):
            builder = _Builder(self, rng, is_exact=number == 0)
            template = builder.root(signature)
            case = Case(name, template, tuple(builder.operands), rng.choice(ZONES))
            type_ = self.reference.describe(f"SELECT {case.with_parameters()}").type
            if type_ in VALUES:
                return case._replace(type=type_)
        return None


class _Builder:
    """Draws the template of one expression, and collects its operands."""

    def __init__(self, generator, rng, is_exact):
        self.generator, self.rng, self.is_exact = generator, rng, is_exact
        self.operands = []

    def root(self, signature):
        depth = 1 if self.is_exact else self.rng.choice(DEPTHS)
        if depth > 1 and self._happens(FORM_SHARE):
            return self._form(CHOICES + PREDICATES, self._call(signature, depth - 1), signature.result)
        return self._call(signature, depth)

    def _happens(self, share):
        return not self.is_exact and self.rng.random() < share

    def _call(self, signature, depth):
        positions = range(len(signature.arguments))
        return signature.template.format(*(self._argument(signature, at, depth - 1) for at in positions))

    def _argument(self, signature, position, depth):
        type_, values = signature.arguments[position], signature.special_values(position)
        if values is None:
            return self._expression(type_, depth if position == 0 or self._happens(CALL_SHARE) else 0)
        if signature.takes_word(position):
            return self.rng.choice(values)
        # Users write a unit as a literal, so a signature is not missing if only a computed one is refused.
        is_fixed_unit = self.is_exact and signature.name in ("date_part", "date_trunc")
        if type_ in LITERALS or is_fixed_unit or self._happens(1 - LITERAL_SHARE):
            return self._literal(type_, values)
        return self._operand(type_, values)

    def _expression(self, type_, depth):
        if (sources := self.generator.implicit_sources[type_]) and self._happens(COERCION_SHARE):
            type_ = self.rng.choice(sources)
        if depth == 0:
            leaf = self._literal if self._happens(LITERAL_SHARE) else self._operand
            return leaf(type_, VALUES[type_])
        if self._happens(FORM_SHARE):
            return self._form(CHOICES, self._expression(type_, depth - 1), type_)
        candidates = [it for it in self.generator.signatures if it.result == type_]
        [signature] = self.rng.choices(candidates, [self.generator.weights[it.name] for it in candidates])
        return self._call(signature, depth)

    def _form(self, forms, inner, type_):
        form = self.rng.choice(forms)
        others = [self._expression(type_, 0) for field in ("{1}", "{2}") if field in form]
        condition = self._expression("bool", 0) if "{condition}" in form else None
        return form.format(inner, *others, condition=condition)

    def _literal(self, type_, values):
        value = self.rng.choice(values)
        if type_ in ("int4", "int8", "numeric") and not self._happens(LITERAL_SHARE):
            return f"({value})" if value.startswith("-") else value
        return quote(value).replace("{", "{{").replace("}", "}}")

    def _operand(self, type_, values):
        position = len(self.operands)
        drawn = tuple(None if self.rng.random() < NULL_SHARE else self.rng.choice(values) for _ in range(ROWS))
        self.operands.append(Operand(f"x{position}", self.rng.choice(DECLARATIONS.get(type_, [type_])), drawn))
        return f"{{{position}}}"
