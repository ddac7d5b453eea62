"""Counts the verdicts of a run, and keeps the smallest expressions that differ."""

import collections

from expressions.verdicts import Verdict, worst

OUTCOME_CHARS_MAX = 140


class Report:
    def __init__(self):
        self.by_place = collections.defaultdict(collections.Counter)
        self.cases = collections.Counter()
        # For each verdict and each name of a function or operator: the size and the description of one row.
        self.examples = collections.defaultdict(dict)

    def add(self, results):
        """Takes all results of one case."""
        rows = collections.defaultdict(list)
        for result in results:
            self.by_place[result.place][result.verdict] += 1
            rows[result.row].append(result)
        if results:
            self.cases[worst(result.verdict for result in results)] += 1
        for row in rows.values():
            self._keep_example(row)

    def print(self, examples_max):
        for verdict in Verdict:
            if examples := sorted(self.examples[verdict].values())[:examples_max]:
                print(f"== {verdict.title}", *(text for _, text in examples), "", sep="\n")
        total = sum(self.by_place.values(), collections.Counter())
        print(f"{'rows in':18}", *(f"{verdict.title:>7}" for verdict in Verdict), sep="  ")
        for title, counts in {**self.by_place, "all places": total, "cases, by worst": self.cases}.items():
            print(f"{title:18}", *(f"{counts[it]:{max(len(it.title), 7)}}" for it in Verdict), sep="  ")

    def _keep_example(self, row):
        verdict, case = worst(result.verdict for result in row), row[0].case
        if verdict is not Verdict.SAME:
            name, example = case.name.partition("(")[0], (len(case.template), describe(row))
            self.examples[verdict][name] = min(example, self.examples[verdict].get(name, example))


def describe(results):
    """Describes the results of one row. Places with equal outcomes share a line."""
    places = collections.defaultdict(list)
    for result in results:
        ours, theirs = (str(outcome)[:OUTCOME_CHARS_MAX] for outcome in (result.ours, result.theirs))
        places["same" if result.verdict is Verdict.SAME else f"{ours}, expected {theirs}"].append(result.place)
    case, row = results[0].case, results[0].row
    lines = [f"    {' '.join(names)}: {text}" for text, names in places.items()]
    return "\n".join([f"{case.with_constants(row)}  -- {case.name} {case.zone}", *lines])


def recording(case, results, iproto_answers):
    """Yields a line for each of picodata's outcomes of a case. It omits messages, which may change between builds."""
    answers = [(it.row, it.place, str(it.ours._replace(message="")).strip()) for it in results]
    answers += [(row, "iproto", answer) for row, answer in enumerate(iproto_answers)]
    for row, place, answer in answers:
        yield "\t".join([case.name, case.zone, case.with_constants(row), place, answer]) + "\n"
