"""Runs the commands that back up and restore a cluster, and reads snapshots step by step as they do."""

import collections
import json
import os
import subprocess

import msgpack

from harness import cli, environment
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
