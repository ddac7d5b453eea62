"""Runs the statements of random schemas on all sides, compares the answers, and prints the differences.

Our sides must give identical answers or the same error code. PostgreSQL must give equal values, or fail too. A side
with the light executor may refuse any statement. If that is a write, the side runs it with DataFusion instead, so that
all sides keep the same rows.
"""

import collections
import contextlib
import itertools
import re

import features
import generator
import plans
import short
from answers import Answer, Statement, are_equal, are_identical, comparable_rows
from engines import Crashed, NotLight, Refused

DIFFERENCES_MAX = 40
# Characters of an answer in a report.
SHOWN_MAX = 2000
NESTED_SHARE = 0.5
# Short statements between two comparisons of the tables that they have changed.
TABLE_CHECK_INTERVAL = 100
# One side has a limit that the other has not.
LIMITS = ("LIMIT_EXCEEDED", "statement timeout", "TIMEOUT")
# Flat queries meet these by chance. Nested ones avoid all that is not supported, so each refusal of one counts.
KNOWN_REFUSALS = (
    # Listed in docs/differences.md: a subquery in ON of an outer join.
    "a subquery in ON of an outer join",
    # PostgreSQL does not see a table's key in a column that USING merges from two types.
    "must appear in the GROUP BY",
)
# PostgreSQL converts constants when it plans a statement. Our executors do when a row reaches them, so maybe never.
INVALID_CONSTANT = re.compile("invalid input syntax|out of range|invalid hexadecimal|too long|numeric field overflow")


def without_names(message):
    """A message that is the same for all errors of its kind."""
    return re.sub(r'"[^"]*"', '"..."', str(message))


def agree(ours, reference, statement):
    """Whether the outcomes of our sides agree with each other, and with PostgreSQL's unless that is None."""
    first, *others = ours
    if isinstance(first, Refused):
        same_code = all(isinstance(other, Refused) and other.code == first.code for other in others)
        return same_code and first.code != "INTERNAL" and not isinstance(reference, Answer)
    if not all(isinstance(other, Answer) and are_identical(first, other, statement) for other in others):
        return False
    return reference is None or (isinstance(reference, Answer) and are_equal(first, reference, statement))


def skips_invalid_constant(ours, reference, statement):
    """Whether PostgreSQL rejects a foreign value that one of our sides has not evaluated. Those that return rows must
    agree."""
    if not (statement.has_foreign_value and isinstance(reference, Refused) and INVALID_CONSTANT.search(str(reference))):
        return False
    answers = [outcome for outcome in ours if isinstance(outcome, Answer) or outcome.code == "INTERNAL"]
    return any(isinstance(outcome, Answer) for outcome in ours) and agree(answers, None, statement)


def skips_invalid_conflict_clause(ours, reference, statement):
    """Whether PostgreSQL and the light executor reject the type of a foreign value in DO UPDATE. DataFusion plans that
    clause only when a row conflicts, as docs/sql.md says."""
    is_wrong_type = isinstance(ours[0], Refused) and ours[0].code == "WRONG_TYPE"
    is_upsert = statement.has_foreign_value and " DO UPDATE " in statement.text
    return is_upsert and is_wrong_type and isinstance(reference, Refused) and not agree(ours, reference, statement)


class Tester:
    """Compares `sides`, which are clusters, with each other and with `reference`, which is PostgreSQL or None."""

    def __init__(self, sides, reference, nested_share=NESTED_SHARE, echo=False):
        self.sides, self.reference, self.nested_share, self.echo = sides, reference, nested_share, echo
        # Short statements, TLP and NoREC run only on clusters of the first size.
        self.main_sides = [side for side in sides if side.replicasets == sides[0].replicasets]
        self.differences = []
        # The generated statements by generator: all, those that the light executor ran, and those without a result.
        self.statements, self.light, self.failed = collections.Counter(), collections.Counter(), collections.Counter()
        # Those that returned or changed a row.
        self.with_rows = collections.Counter()
        # How often each reason kept a statement from giving a result, or from the light executor.
        self.failures, self.light_refusals = collections.Counter(), collections.Counter()
        # A report's description of the current schema.
        self.context = []

    # Single statements

    def ask(self, side, statement, *executor):
        """The side's outcome: an `Answer`, `Refused` or `NotLight`."""
        try:
            return side.run(statement, *executor)
        except (Refused, NotLight) as error:
            return error

    def ask_all(self, sides, statement, is_required=False):
        """Returns the outcomes by side, and the light executor's refusal or None. A side that has refused is left out,
        unless the statement `is_required` to run."""
        if self.echo:
            print(f"{statement};", flush=True)
        outcomes, refusal = {}, None
        for side in sides:
            outcome = self.ask(side, statement)
            if not isinstance(outcome, NotLight):
                outcomes[side] = outcome
                continue
            refusal = outcome
            if is_required:
                outcomes[side] = self.ask(side, statement, "datafusion")
        if outcomes and self.reference:
            outcomes[self.reference] = self.ask(self.reference, statement)
        return outcomes, refusal

    def split(self, outcomes):
        """The outcomes of our sides, and that of PostgreSQL or None."""
        ours = [outcome for side, outcome in outcomes.items() if side is not self.reference]
        return ours, outcomes.get(self.reference)

    def report(self, statement, outcomes):
        """Prints a difference. `outcomes` has pairs of a name and an outcome."""
        self.differences.append(statement)
        print(f"\n--- difference {len(self.differences)}", *self.context, statement, sep="\n")
        for name, outcome in outcomes:
            if isinstance(outcome, Answer):
                rows = [list(row) for row in comparable_rows(outcome, statement)]
                size = f"{len(rows)} rows" if outcome.count is None else f"{outcome.count} rows changed"
                outcome = f"{size} {outcome.columns or ''} {rows or ''}"
            print(f"  {name}: {str(outcome)[:SHOWN_MAX]}", flush=True)

    def report_sides(self, statement, outcomes):
        self.report(statement, [(side.name, outcome) for side, outcome in outcomes.items()])

    def count(self, kind, refusal):
        self.statements[kind] += 1
        if refusal:
            self.light_refusals[without_names(refusal)] += 1
        elif any(side.executor == "light" for side in self.sides):
            self.light[kind] += 1

    def compare(self, kind, sides, statement, known=LIMITS):
        """Runs and counts a generated statement. Returns whether all sides must have changed the same rows."""
        outcomes, refusal = self.ask_all(sides, statement, is_required=bool(statement.target))
        self.count(kind, refusal)
        errors = [str(outcome) for outcome in outcomes.values() if isinstance(outcome, Refused)]
        reason = next((reason for reason in known if any(reason in error for error in errors)), None)
        if not outcomes:
            reason = "no side ran it"
        elif skips_invalid_constant(*self.split(outcomes), statement):
            reason = "an invalid constant was not evaluated"
        elif skips_invalid_conflict_clause(*self.split(outcomes), statement):
            reason = "an invalid DO UPDATE was not planned"
        if not reason and not agree(*self.split(outcomes), statement):
            self.report_sides(statement, outcomes)
            return False
        if any(isinstance(outcome, Answer) and (outcome.rows or outcome.count) for outcome in outcomes.values()):
            self.with_rows[kind] += 1
        if reason or errors:
            self.failed[kind] += 1
            self.failures[reason or f"failed on all sides: {without_names(errors[-1])}"] += 1
        return not reason and (statement.is_atomic or not errors)

    def prepare(self, sides, statements):
        """Runs statements that must succeed, and returns whether they did. Views and functions are random too, so a
        failure is a difference."""
        for statement in statements:
            outcomes, _ = self.ask_all(sides, statement, is_required=True)
            if any(isinstance(outcome, Refused) for outcome in outcomes.values()):
                self.report_sides(statement, outcomes)
                return False
        return True

    def run_schema(self, sides, setup, steps, teardown):
        """Creates a schema, runs the iterator `steps` to its end or to too many differences, and drops the schema."""
        try:
            is_complete = self.prepare(sides, setup)
            for _ in steps if is_complete else ():
                if len(self.differences) >= DIFFERENCES_MAX:
                    break
        except Crashed as crash:
            self.report(crash.statement, [(crash.side, crash)])
            is_complete = False
        for text in teardown:
            for side in [*sides, *([self.reference] if self.reference else [])]:
                with contextlib.nullcontext() if is_complete else contextlib.suppress(Refused):
                    side.run(Statement(text))

    # Analytical queries

    def analytical_schema(self, seed, count):
        made = generator.Generator(seed)
        setup = list(made.setup())
        self.context = [f"-- schema {seed}", *(f"{text};" for text in setup)]
        steps = (self.analytical_query(made) for _ in range(count))
        statements = [Statement(text, target=text.split()[2] if text.startswith("INSERT") else None) for text in setup]
        self.run_schema(self.sides, statements, steps, made.teardown())

    def analytical_query(self, made):
        pick = made.random.random()
        if made.random.random() < self.nested_share:
            text, is_ordered = made.nested.query()
            self.compare("analytical", self.sides, Statement(text, is_ordered=is_ordered))
        elif pick < 0.08:
            self.check_sum("TLP", *made.partitions())
        elif pick < 0.14:
            filtered, counted = made.unoptimised()
            self.check_sum("NoREC", filtered, [counted])
        else:
            text, is_ordered = made.query()
            self.compare("analytical", self.sides, Statement(text, is_ordered=is_ordered), LIMITS + KNOWN_REFUSALS)

    def check_sum(self, name, whole, parts):
        """Checks on each executor that the rows of a query are those of the `parts` together."""
        texts, refusal, has_rows = [whole, *parts], None, False
        for side in self.main_sides:
            outcomes = [self.ask(side, Statement(text)) for text in texts]
            failed = [text for text, outcome in zip(texts, outcomes, strict=True) if isinstance(outcome, Refused)]
            if failed:
                # The other sides have to fail too.
                self.compare("analytical", self.sides, Statement(failed[0]), LIMITS + KNOWN_REFUSALS)
                return
            if refusals := [outcome for outcome in outcomes if isinstance(outcome, NotLight)]:
                refusal = refusals[0]
                continue
            has_rows = bool(outcomes[0].rows)
            statement = Statement(f"{name} on {side.name}:\n" + "\n".join(texts))
            if not are_equal(outcomes[0], Answer([row for part in outcomes[1:] for row in part.rows]), statement):
                self.report(statement, [(f"query {at}", outcome) for at, outcome in enumerate(outcomes, 1)])
        self.count("analytical", refusal)
        self.with_rows["analytical"] += has_rows

    # Types, indexes and routines

    def features_schema(self, seed, count):
        made = features.Generator(seed)
        self.context = [f"-- schema {seed}", *(f"{it};" for it in made.setup if not it.target)]
        self.run_schema(self.main_sides, made.setup, self.feature_statements(made, count), made.teardown())

    def feature_statements(self, made, count):
        """Yields after each statement. Tables are compared after each write, also one that has failed. If they differ,
        all get their initial rows again, so that one difference does not cause others."""
        for kind, statement, checks in itertools.islice(made.steps(), count):
            is_agreed = self.compare(f"features/{kind}", self.main_sides, statement, known=())
            for check in checks:
                outcomes, _ = self.ask_all(self.main_sides, check, is_required=True)
                if not agree(*self.split(outcomes), check):
                    if is_agreed:
                        self.report_sides(check._replace(text=f"{statement};\n{check}"), outcomes)
                    self.prepare(self.main_sides, made.reload())
                    break
            yield

    # Choices of the planner

    def plans_schema(self, seed, count):
        made = plans.Generator(seed)
        self.context = [f"-- schema {seed}", *(f"{it};" for it in made.setup if not it.target)]
        statements = (made.statement() for _ in range(count))
        steps = (self.compare(f"plans/{kind}", self.main_sides, statement, known=()) for kind, statement in statements)
        self.run_schema(self.main_sides, made.setup, steps, made.teardown())

    # Short statements

    def short_schema(self, seed, count):
        made = short.Generator(seed)
        definitions = list(made.definitions())
        self.context = [f"-- schema {seed}", *(f"{text};" for text in definitions)]
        loads = {table.name: Statement(table.insert(), target=table.name) for table in made.tables}
        setup = [*map(Statement, definitions), *loads.values()]
        self.run_schema(self.main_sides, setup, self.short_statements(made, count, loads), made.teardown())

    def short_statements(self, made, count, loads):
        """Yields after each statement. A table whose rows differ between the sides gets its initial rows again, so that
        one difference does not cause others."""
        changed = set()
        for number in range(1, count + 1):
            statement = made.statement()
            has_same_effect, table = self.compare("short", self.main_sides, statement, known=()), statement.target
            if table and not has_same_effect:
                self.check_table(loads[table], may_differ=True)
            elif table:
                changed.add(table)
            if number % TABLE_CHECK_INTERVAL == 0 or number == count:
                for table in sorted(changed):
                    self.check_table(loads[table])
                changed.clear()
            yield

    def check_table(self, load, may_differ=False):
        statement = Statement(f"SELECT * FROM {load.target}", is_exact=True)
        outcomes, _ = self.ask_all(self.main_sides, statement, is_required=True)
        if agree(*self.split(outcomes), statement):
            return
        if not may_differ:
            self.report_sides(statement, outcomes)
        self.prepare(self.main_sides, [Statement(f"DELETE FROM {load.target}", target=load.target), load])
