"""A small file system that a test can fill."""

import contextlib
import subprocess

DISK_MB = 48

# Writes until even the smallest row fails, because Tarantool preallocates disk space.
FILL = """
    local digest = require('digest')
    if not box.space.filler then
        box.schema.space.create('filler', {id = 600, is_local = true}):create_index('primary')
    end
    for _, size in ipairs({10000, 1000, 100, 1}) do
        local n = 0
        repeat n = n + 1 until not pcall(box.space.filler.replace, box.space.filler, {n, digest.urandom(size)})
    end
"""


class SmallDisk:
    """A small tmpfs that a test can fill. It is unmounted at the end of a `with` block."""

    def __init__(self, path):
        self.path = path
        path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MB}m", "tmpfs", path], check=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        subprocess.run(["umount", "--lazy", self.path], check=True)

    def fill(self, instance):
        with open(self.path / "filler", "wb", buffering=0) as filler, contextlib.suppress(OSError):
            while filler.write(bytes(1 << 16)):
                pass
        instance.eval(FILL)

    def free(self):
        (self.path / "filler").unlink()
