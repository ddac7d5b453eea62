"""Statement shapes: texts with slots, which get other values in each execution, as an application's statements do.

A slot is always a parameter or always a literal, so the executions of a shape can share a cached plan.
"""

import re
from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

from answers import Statement
from short_tables import literal

# The share of executions in which one slot has a value of another type, out of range, or NULL. There is never a second
# one, because the executors need not report the same of two errors.
FOREIGN_SHARE = 0.2
SLOT = re.compile(r"\$(\d+)")
TYPED_LITERALS = ("DATE", "TIME", "TIMESTAMP", "TIMESTAMPTZ")


class Slot(NamedTuple):
    # Returns a value. Its argument is a dictionary in which the slots of one execution keep what they share.
    draw: Callable
    # Returns a foreign value in place of the drawn one; None if the slot takes none.
    foreign: Callable | None
    is_parameter: bool
    # The type name before a quoted literal, as in `DATE '2024-01-01'`, or the type of an array's elements.
    type_name: str | None


def _inlined(slot, value):
    if isinstance(value, list):
        array = f"ARRAY[{', '.join(map(literal, value))}]"
        # PostgreSQL takes an array of quoted literals for text, where it would infer the type of a parameter.
        is_typed = any(isinstance(item, (int, float, Decimal, bytes)) for item in value)
        return array if is_typed else f"CAST({array} AS {slot.type_name}[])"
    is_typed = isinstance(value, str) and slot.type_name in TYPED_LITERALS and not slot.is_parameter
    return f"{slot.type_name} {literal(value)}" if is_typed else literal(value)


class Shape:
    """Collects slots while the text is built. The other attributes become those of each `Statement`."""

    def __init__(self, random):
        self.random = random
        self.parameter_share = random.choice([0, 0, 1, 1, 0.5])
        self.has_question_marks = random.random() < 0.25
        self.slots = []
        self.text = self.reference_text = self.target = None
        self.is_ordered, self.is_exact, self.is_atomic = False, True, True

    def slot(self, draw, foreign=None, type_name=None, is_parameter=False):
        """Adds a slot, and returns the text that stands for it. That text can be used any number of times."""
        is_parameter = is_parameter or self.random.random() < self.parameter_share
        self.slots.append(Slot(draw, foreign, is_parameter, type_name))
        return f"${len(self.slots) - 1}"

    def choice(self, values, foreign=()):
        """Adds a slot for one of these values."""
        pick = self.random.choice
        return self.slot(lambda _: pick(values), (lambda _: pick(foreign)) if foreign else None)

    def statement(self):
        """The shape with new values."""
        shared, used = {}, list(dict.fromkeys(map(int, SLOT.findall(self.text))))
        values = {at: self.slots[at].draw(shared) for at in used}
        candidates = [at for at in used if self.slots[at].foreign]
        has_foreign_value = bool(candidates) and self.random.random() < FOREIGN_SHARE
        if has_foreign_value:
            at = self.random.choice(candidates)
            values[at] = self.slots[at].foreign(values[at])
        passed = []

        def inlined(match):
            return _inlined(self.slots[int(match[1])], values[int(match[1])])

        def placeholder(match):
            at = int(match[1])
            if not self.slots[at].is_parameter:
                return inlined(match)
            if self.has_question_marks or at not in passed:
                passed.append(at)
            return "?" if self.has_question_marks else f"${passed.index(at) + 1}"

        text = SLOT.sub(placeholder, self.text)
        params = tuple(values[at] for at in passed)
        reference_text = SLOT.sub(inlined, self.reference_text or self.text)
        properties = self.is_ordered, self.is_exact, self.target, self.is_atomic, has_foreign_value
        return Statement(text, params, reference_text, *properties)
