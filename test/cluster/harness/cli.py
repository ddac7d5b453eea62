"""Runs the `picodata` command, and the examples of the documentation."""

import os
import re
import subprocess

from harness import PASSWORD, ROOT, environment

PROGRAM = ROOT / "lua" / "bin" / "picodata"


def run(*words, program=PROGRAM, text="", env=None, cwd=None):
    """Runs the command and returns its exit status, stdout and stderr."""
    done = subprocess.run(
        [program, *words],
        input=text,
        env=env or {**environment(), "HOME": "/nonexistent"},
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=60,
    )
    return done.returncode, done.stdout, done.stderr


def address(instance):
    return f"admin:{PASSWORD}@{instance.address}"


def run_examples(text, db, folder):
    """Runs the examples of a page: writes each file, named in its first line, and runs each command. In the expected
    output `...` matches anything."""
    env = {**environment(), "DB": address(db)}
    env["PATH"] = f"{PROGRAM.parent}:{env['PATH']}"
    blocks = re.findall(r"```(\w+)\n(.*?)```", text, re.DOTALL)
    assert blocks
    for language, block in blocks:
        if language != "console":
            file = folder / block.split()[1]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(block)
            continue
        for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, shown = step.split("\n", 1)
            _, out, err = run("-c", command, program="bash", env=env, cwd=folder)
            pattern, out = ".*".join(re.escape(part.strip()) for part in shown.split("...")), out + err
            assert re.fullmatch(pattern, out.strip(), re.DOTALL), f"{command}\n{out}"


def plain_environment():
    """Returns the environment without LUA_PATH and LUA_CPATH."""
    return {key: value for key, value in os.environ.items() if key not in ("LUA_PATH", "LUA_CPATH")}
