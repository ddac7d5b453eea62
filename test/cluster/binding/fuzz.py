"""Mutates the recorded lines of the binder's tests. Each must give a value or a user's error, under a cap on memory."""

import random
import re
import resource
import time

from binding.comparison import ARROW
from harness import ROOT

RECORDED = sorted((ROOT / "src" / "binder" / "tests" / "expressions").iterdir())
MEMORY_BYTES_MAX = 3 << 30
TOKEN = re.compile(r"[BEN]?'(?:[^']|'')*'|[\w.$]+|::|[-+*/<>=~!@#%^&|?]+|\S")
NUMBERS = ["0", "(-1)", "2147483647", "(-2147483648)", "9223372036854775807", "(-9223372036854775808)", "1e400"]
STRINGS = ["''", "'infinity'", "'-infinity'", "'NaN'", "'日'", "'{{1},{2}}'", "'178956970 years'", "'294246-12-31'"]
OTHERS = ["NULL", "$1", "ROW()", "(1, 'a')", "ARRAY[ROW(1)]", "(SELECT 1)", "count(*)", "t"]


def _kind(token):
    return "string" if token.endswith("'") else "number" if token[0].isdigit() else token[0].isalpha()


def _mutated(rng, tokens, lines):
    tokens = list(tokens)
    places = [at for at, token in enumerate(tokens) if token not in ("(", ")", ",", "::", "DESCRIBE", "PREPARE", "RUN")]
    for at in rng.choices(places, k=rng.randint(1, 2)):
        kind, cut = _kind(tokens[at]), rng.randrange(len(tokens[at])) or 1
        choices = [[it for it in rng.choice(lines) if _kind(it) == kind] or OTHERS, OTHERS]
        if kind == "number":
            choices += [NUMBERS] * 3
        elif kind == "string":
            choices += [
                STRINGS,
                [tokens[at][:cut] + it + tokens[at][cut:] for it in ("9" * 10, "9" * 19, "日", "\\", "-")],
            ]
        tokens[at] = rng.choice(rng.choice(choices))
    return " ".join(tokens)


def run(binder, seed, seconds):
    """Prints the lines that give an internal error, and returns whether there was none."""
    resource.prlimit(binder.process.pid, resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    lines = []
    for line in (line.partition(ARROW)[0] for path in RECORDED for line in path.read_text().split("\n")):
        if line.startswith("CREATE "):
            binder.answer(line)
        elif line and not line.startswith(("--", "SET ")):
            lines.append(TOKEN.findall(line))
    rng, deadline, count, failures = random.Random(seed), time.monotonic() + seconds, 0, 0
    while time.monotonic() < deadline:
        line = _mutated(rng, rng.choice(lines), lines)
        count += 1
        if (answer := binder.answer(line)).text == "error XX000":
            failures += 1
            print(f"{line}\n    {answer}", flush=True)
    print(f"{count} lines, {failures} internal errors")
    return failures == 0
