"""Runs `picodata import` and `picodata export` in a folder that also holds their journals."""

import csv
import json
import subprocess

from harness import environment
from harness.cli import PROGRAM, address, run


class Files:
    def __init__(self, folder, db):
        self.folder, self.address = folder, address(db)
        self.env = {**environment(), "XDG_STATE_HOME": str(folder / "state")}

    def write(self, name, content):
        (self.folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return name

    def run(self, *words, text="", login=None):
        """Returns the exit status, stdout and stderr."""
        return run(*words, login or self.address, text=text, env=self.env, cwd=self.folder)

    def start(self, *words, stdout=subprocess.PIPE):
        pipes = {"stdout": stdout, "stderr": subprocess.PIPE, "text": True}
        return subprocess.Popen([PROGRAM, *words, self.address], env=self.env, cwd=self.folder, **pipes)

    def load(self, table, name, *flags, **options):
        """Imports a file to its end, and returns the numbers of imported and of rejected rows."""
        status, out, err = self.run("import", table, name, "--json", *flags, **options)
        assert status in (0, 4), err
        result = json.loads(out)
        assert (status == 4) == (result["rejected"] > 0)
        return result["imported"], result["rejected"]

    def error(self, *words, **options):
        """Runs a command that must fail, and returns its stderr."""
        status, _, err = self.run(*words, **options)
        assert status == 1, err
        return err

    def rejected(self, name):
        """Returns the line, the reason and the text of each row that was rejected from a file."""
        with open(self.folder / f"{name}.rejected.csv", newline="") as file:
            return [(int(row["line"]), row["reason"], row["text"]) for row in csv.DictReader(file)]

    def journals(self):
        return list((self.folder / "state").glob("picodata/imports/*"))
