"""Classifies the outcomes of one row of a case, in each place."""

import enum
import re

# The classes of SQLSTATE that reject the expression itself, whatever its values are.
REFUSALS = ("0A", "42")
TRAILING_ZEROS = re.compile(r"\.0+(?!\d)|(\.\d*[1-9])0+(?!\d)")


class Verdict(enum.Enum):
    """The worst comes first. `letter` stands for it in the lists of known differences."""

    INTERNAL = "internal error", "x"
    VALUE = "other value", "v"
    TYPE = "other type", "t"
    SCALE = "other scale", "z"
    SQLSTATE = "other SQLSTATE", "e"
    # The refusals share a letter, so that a fix in one place changes no entry of the others.
    REFUSED_SOMEWHERE = "refused in some places", "r"
    REFUSED = "refused everywhere", "r"
    SAME = "same", "."

    def __init__(self, title, letter):
        self.title, self.letter = title, letter


def worst(verdicts):
    return min(verdicts, key=list(Verdict).index)


def rejects_expression(outcome):
    return (outcome.sqlstate or "").startswith(REFUSALS)


def classify(outcomes):
    """Takes picodata's and PostgreSQL's outcome by place, and returns the verdicts by place."""
    verdicts = {place: _compare(*pair) for place, pair in outcomes.items()}
    if all(ours.sqlstate for ours, _ in outcomes.values()) and Verdict.SAME not in verdicts.values():
        return verdicts
    return {place: Verdict.REFUSED_SOMEWHERE if it is Verdict.REFUSED else it for place, it in verdicts.items()}


def _compare(ours, theirs):
    if ours.sqlstate != theirs.sqlstate:
        if ours.sqlstate == "XX000":
            return Verdict.INTERNAL
        is_refused = ours.sqlstate and (not theirs.sqlstate or rejects_expression(ours))
        return Verdict.REFUSED if is_refused else Verdict.SQLSTATE
    if _without_scale(ours) != _without_scale(theirs):
        return Verdict.VALUE
    if ours.type != theirs.type:
        return Verdict.TYPE
    return Verdict.SAME if ours.value == theirs.value else Verdict.SCALE


def _without_scale(outcome):
    if outcome.value and outcome.type in ("numeric", "numeric[]"):
        return TRAILING_ZEROS.sub(r"\1", outcome.value)
    return outcome.value
