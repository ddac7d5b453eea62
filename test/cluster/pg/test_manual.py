"""Runs the fenced examples of docs/postgresql.md in their order. Only the address is replaced."""

import re
import subprocess
import sys

from harness import ROOT, pg
from harness.waiting import WAIT_S

ADDRESS = "127.0.0.1:4327"
# For each language: the program that reads an example from its input, and the pattern of the lines that it must print.
LANGUAGES = {
    "console": (["sh", "-e"], r"^(?!\$ )(.+)$"),
    "sql": (["psql", "-X", "-w", "-qAt", "-v", "ON_ERROR_STOP=1"], r"^-- (.*)$"),
    "python": ([sys.executable, "-"], r"  # (.*)$"),
}


def examples():
    page = (ROOT / "docs/postgresql.md").read_text()
    return re.findall(r"^```(\w*)\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)


def check_example(language, example, address, env):
    command, printed = LANGUAGES[language]
    script = "\n".join(re.findall(r"^\$ (.*)$", example, re.MULTILINE)) if language == "console" else example
    script = script.replace(ADDRESS, address)
    done = subprocess.run(command, input=script, env=env, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, example + done.stderr
    assert done.stdout.splitlines() == re.findall(printed, example, re.MULTILINE), example + done.stderr


def test_every_example_prints_what_the_manual_shows(pg_cluster, tmp_path):
    instance = pg_cluster[0]
    # The commands of the manual have no -X, so psql would read the user's startup file.
    env = pg.environment(instance) | {"PSQLRC": str(tmp_path / "absent")}
    assert {language for language, _ in examples()} == set(LANGUAGES)
    for language, example in examples():
        check_example(language, example, instance.config["pg"]["listen"], env)
