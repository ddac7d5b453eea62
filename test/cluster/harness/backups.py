"""Runs the commands that back up and restore a cluster, and reads snapshots step by step as they do."""

import collections
import contextlib
import json
import os
import shutil
import subprocess
import tempfile

import msgpack

from harness import cli, environment, wait_until
from harness.programs import Client

TASK_TABLE = "_pico_task_row"


def succeed(*words):
    """Runs a command that must succeed, and returns its result and its standard error."""
    status, out, err = cli.run(*map(str, words), "--json")
    assert status == 0, err
    return json.loads(out), err


def fail(*words, status=1):
    """Runs a command that must fail, and returns its standard error."""
    done = cli.run(*map(str, words))
    assert done[:2] == (status, ""), done
    return done[2]


def back_up(instance, folder):
    return succeed("backup", "--cluster", folder, cli.address(instance))[0]


def restore(instance, folder, *options):
    return succeed("restore", folder, cli.address(instance), *options)[0]


def start(*words):
    """Starts a command and does not wait for it."""
    return subprocess.Popen(
        [cli.PROGRAM, *map(str, words)], env=environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def write_to_pipe(path, data):
    """Raises `OSError` unless a process has the named pipe open. Returns whether the data has fit in its buffer."""
    with open(os.open(path, os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0) as pipe:
        return pipe.write(data) == len(data)


@contextlib.contextmanager
def held_restore(instance, folder, *options):
    """Holds a restore before it loads rows. Yields a function that lets it fail, and returns its standard error."""
    with tempfile.TemporaryDirectory() as copy:
        # A pipe holds the command up each time it reads the file: to check it, and to load it.
        rows, pipe = (folder / "rows-000001.bin").read_bytes(), f"{copy}/rows-000001.bin"
        shutil.copytree(folder, copy, dirs_exist_ok=True)
        os.unlink(pipe)
        os.mkfifo(pipe)

        def await_failure():
            wait_until(lambda: command.poll() is not None or write_to_pipe(pipe, rows), "the command to load")
            err = command.communicate(timeout=60)[1]
            assert command.returncode == 1, err
            return err

        with start("restore", copy, cli.address(instance), *options) as command:
            try:
                wait_until(lambda: write_to_pipe(pipe, rows), "the command to check")
                wait_until(lambda: instance.status()["restore"], "the restore to begin")
                yield await_failure
            finally:
                command.kill()


class Snapshot:
    """The snapshot of a backup, taken when this is created. It lasts until it is read or closed."""

    def __init__(self, instance):
        self.client = Client(instance)
        self.handle = self.client.call("sql", "BEGIN READ ONLY", [], {"idle_timeout": 300})["transaction"]
        begun = self.client.call("backup_step", "begin", {"transaction": self.handle})
        self.sources, self.names = begun["sources"], {table["id"]: table["name"] for table in begun["tables"]}

    def read(self):
        """Returns the rows by table."""
        tables = collections.defaultdict(list)
        while self.sources:
            chunks = self.client.call("backup_step", "read", {"transaction": self.handle, "sources": self.sources})
            self.sources = [name for name, chunk in zip(self.sources, chunks, strict=True) if not chunk["is_last"]]
            for part in (part for chunk in chunks for part in chunk["parts"]):
                rows = msgpack.Unpacker()
                rows.feed(part["rows"])
                tables[self.names[part["table"]]].extend(rows)
        self.close()
        return tables

    def close(self):
        self.client.connection.close()
