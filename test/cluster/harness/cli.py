"""Runs the `picodata` command, and the examples of the documentation."""

import codecs
import fcntl
import os
import pty
import re
import select
import subprocess
import termios

from harness import PASSWORD, ROOT, environment
from harness.waiting import WAIT_S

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
        timeout=WAIT_S,
    )
    return done.returncode, done.stdout, done.stderr


def address(instance):
    return f"admin:{PASSWORD}@{instance.address}"


class Terminal:
    """A program on a terminal of its own, with `home` as its home and working folder. It is killed at the end of a
    `with` block."""

    def __init__(self, words, home, stdin=None, **variables):
        self.fd, inner = pty.openpty()
        self.unread, self.decoder = "", codecs.getincrementaldecoder("utf-8")()
        self.process = subprocess.Popen(
            words,
            stdin=stdin or inner,
            stdout=inner,
            stderr=inner,
            env={**environment(), "HOME": str(home), "TERM": "dumb", "LC_ALL": "C.UTF-8", **variables},
            cwd=home,
            start_new_session=True,
            # As the controlling terminal it delivers Ctrl-C.
            preexec_fn=lambda: fcntl.ioctl(1, termios.TIOCSCTTY, 0),
        )
        os.close(inner)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.fd)

    def type(self, text):
        os.write(self.fd, text.encode())

    def shows(self, text):
        """Waits until the terminal shows the text, and returns the output from the previous wait up to there."""
        while text not in self.unread:
            try:
                more = select.select([self.fd], [], [], WAIT_S)[0] and os.read(self.fd, 4096)
            except OSError:  # The program has ended.
                more = None
            assert more, f"waited for {text!r}, and it shows {self.unread!r}"
            self.unread += self.decoder.decode(more)
        shown, _, self.unread = self.unread.partition(text)
        return shown + text

    def echoes(self):
        return bool(termios.tcgetattr(self.fd)[3] & termios.ECHO)


def sql_prompt(instance, home):
    """Returns the terminal of `picodata sql`."""
    return Terminal([PROGRAM, "sql", instance.address], home, PICODATA_PASSWORD=PASSWORD)


def run_examples(text, db, folder):
    """Runs the examples of a page: writes each file, named in its first line, and runs each command. In the expected
    output `...` matches anything."""
    env = {**environment(), "DB": db.address, "PICODATA_PASSWORD": PASSWORD}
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
