"""Random expressions with no more parentheses than PostgreSQL's precedence of operators asks for.

None of them overflows or divides by zero, and all numbers are exact, so their values can be grouped and sorted by.
"""

from dataclasses import dataclass

OR, AND, NOT, IS, COMPARISON, RANGE, CONCAT, SUM, PRODUCT, SIGN, ATOM = range(11)
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]
LITERALS = {
    "whole": ["0", "1", "2", "3", "5"],
    "decimal": ["0.5", "1.25", "2.00"],
    "text": ["'a'", "'b'", "'ab'", "''"],
    "boolean": ["TRUE", "FALSE"],
    "date": ["DATE '2024-01-01'", "DATE '2024-02-29'"],
    "padded": ["CAST('a' AS CHAR(2))", "CAST('ab' AS CHAR(2))"],
}
TYPES = {"whole": "BIGINT", "decimal": "DECIMAL(20, 2)", "text": "TEXT", "boolean": "BOOLEAN", "date": "DATE"}
KINDS = ["whole"] * 6 + ["text", "text", "decimal", "boolean", "date"]


@dataclass(frozen=True)
class Term:
    """An expression, the kind of its value, and how tightly its outermost operator binds."""

    text: str
    kind: str
    precedence: int = ATOM
    # The name of the column, if it is nothing but one.
    name: str | None = None

    def __str__(self):
        return self.text

    def operand(self, precedence):
        """The text for a place where operators have to bind at least this tightly."""
        return self.text if self.precedence >= precedence else f"({self.text})"


def infix(left, operator, right, precedence, kind):
    """A binary operator. Comparisons do not associate, the others do to the left."""
    least = precedence + 1 if precedence in (IS, COMPARISON, RANGE) else precedence
    return Term(f"{left.operand(least)} {operator} {right.operand(precedence + 1)}", kind, precedence)


class Expressions:
    """A scope is a list of the terms that an expression may be made of."""

    def __init__(self, random):
        self.random = random
        # The schema's SQL functions: name, kinds of the parameters, kind of the result.
        self.functions = []

    def chance(self, share):
        return self.random.random() < share

    def leaf(self, kind, scope):
        found = [term for term in scope if term.kind == kind]
        if found and self.chance(0.85):
            return self.random.choice(found)
        literal = self.random.choice(LITERALS[kind])
        return Term(f"CAST({literal} AS TEXT)" if kind == "text" and not found else literal, kind)

    def key(self, scope):
        """Something to group or sort by: it is no constant, which would be taken for a position."""
        term = self.random.choice(scope)
        if term.kind != "whole" or self.chance(0.8):
            return term
        return infix(term, self.random.choice("%/"), Term(self.random.choice("23"), "whole"), PRODUCT, "whole")

    def value(self, kind, scope, depth=2):
        if depth == 0 or kind == "padded" or self.chance(0.35):
            return self.leaf(kind, scope)

        def one(of=kind):
            return self.value(of, scope, depth - 1)

        pick = self.random.random()
        if pick < 0.1 and (call := self.call(kind, scope, depth)):
            return call
        if pick < 0.17:
            return Term(f"{self.random.choice(['COALESCE', 'NULLIF'])}({one()}, {one()})", kind)
        if pick < 0.24:
            return Term(f"CASE WHEN {one('boolean')} THEN {one()} ELSE {one()} END", kind)
        return getattr(self, f"_{kind}")(one)

    def call(self, kind, scope, depth=2):
        """A call of an SQL function, often with others as arguments. None if no function returns this kind."""
        found = [function for function in self.functions if function[2] == kind]
        if not found:
            return None

        def argument(of):
            inner = depth > 0 and self.chance(0.3) and self.call(of, scope, depth - 1)
            return inner or self.value(of, scope, max(depth - 1, 0))

        name, parameters, _ = self.random.choice(found)
        return Term(f"{name}({', '.join(argument(of).text for of in parameters)})", kind)

    def any_call(self, scope):
        if not self.functions:
            return self.value("whole", scope, 1)
        return self.call(self.random.choice(self.functions)[2], scope, 1)

    def condition(self, scope, depth=2):
        return self._boolean(lambda kind: self.value(kind, scope, depth - 1))

    def _whole(self, one):
        pick = self.random.random()
        if pick < 0.5:
            return infix(one(), self.random.choice("+-"), one(), SUM, "whole")
        if pick < 0.85:
            return infix(one(), self.random.choice("*/%"), Term(self.random.choice("23"), "whole"), PRODUCT, "whole")
        if pick < 0.95:
            return Term(f"- {one().operand(SIGN)}", "whole", SIGN)
        return Term(f"{one().operand(ATOM)}::BIGINT", "whole")

    def _decimal(self, one):
        return infix(one(), self.random.choice("+-"), one(self.random.choice(["whole", "decimal"])), SUM, "decimal")

    def _text(self, one):
        if self.chance(0.2):
            return Term(f"{one('whole').operand(ATOM)}::TEXT", "text")
        return infix(one(), "||", one(self.random.choice(["text", "text", "whole"])), CONCAT, "text")

    def _date(self, one):
        return infix(one(), self.random.choice("+-"), Term(self.random.choice("123"), "whole"), SUM, "date")

    def _boolean(self, one):
        kind, negated, pick = self.random.choice(KINDS), self.random.choice(["", "NOT "]), self.random.random()
        if pick < 0.25:
            word, precedence = self.random.choice([("AND", AND), ("OR", OR), ("OR", OR)])
            return infix(one("boolean"), word, one("boolean"), precedence, "boolean")
        if pick < 0.32:
            return Term(f"NOT {one('boolean').operand(NOT)}", "boolean", NOT)
        if pick < 0.4:
            return Term(f"{one(kind).operand(IS + 1)} IS {negated}NULL", "boolean", IS)
        if pick < 0.45:
            truth = self.random.choice(["TRUE", "FALSE", "UNKNOWN"])
            return Term(f"{one('boolean').operand(IS + 1)} IS {negated}{truth}", "boolean", IS)
        if pick < 0.55:
            return infix(one(kind), f"IS {negated}DISTINCT FROM", one(kind), IS, "boolean")
        if pick < 0.61:
            value, low, high = (one(kind).operand(RANGE + 1) for _ in range(3))
            return Term(f"{value} {negated}BETWEEN {low} AND {high}", "boolean", RANGE)
        if pick < 0.67:
            return Term(f"{one(kind).operand(RANGE + 1)} {negated}IN ({one(kind)}, {one(kind)})", "boolean", RANGE)
        if pick < 0.7:
            pattern = infix(one("text"), "||", Term("'%'", "text"), CONCAT, "text")
            return infix(one("text"), f"{negated}LIKE", pattern, RANGE, "boolean")
        return infix(one(kind), self.random.choice(COMPARISONS), one(kind), COMPARISON, "boolean")
