"""Simulates a power loss, in which an instance's latest WAL writes never reach the disk."""


class Power:
    """Records the current size of an instance's WAL, so that later writes can be cut off."""

    def __init__(self, instance):
        self.instance = instance
        # The instance detects a reboot by the machine's boot id, so remove the stored one.
        instance.eval("box.space._pico_marks:delete('machine')")
        self.sizes = {path.name: path.stat().st_size for path in self._files()}

    def _files(self):
        return sorted((self.instance.folder / "data").glob("*.xlog"))

    def lose(self):
        """Truncates the WAL after the process has exited. Returns the number of bytes lost."""
        lost = 0
        for path in self._files():
            kept = self.sizes.get(path.name, 0)
            lost += path.stat().st_size - kept
            if kept == 0:
                path.unlink()
            else:
                with open(path, "r+b") as file:
                    file.truncate(kept)
        return lost
