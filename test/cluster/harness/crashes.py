"""Finds panics and unplanned exits of instances, which a failover or a retry could hide from a test."""

import re
import signal

FAILPOINT_STATUS = 137
# No test plans these, even if it accepts any exit status.
CRASH_STATUSES = {-signal.SIGSEGV, -signal.SIGABRT, -signal.SIGBUS, -signal.SIGILL, -signal.SIGFPE}
# Rust writes the place of a panic, and on the next line its message.
PANIC = re.compile(rb"panicked at .*\n?.*")

_monitors = []
_found = []


class CrashMonitor:
    """Watches one process, and the part of its log from `offset` on."""

    def __init__(self, name, process, log_path, offset):
        self.name, self.process, self.log_path, self.offset = name, process, log_path, offset
        self.planned_statuses = {0, FAILPOINT_STATUS}
        _monitors.append(self)

    def scan_log(self):
        """Records the panics since the last scan. It must run before the log is deleted."""
        try:
            with open(self.log_path, "rb") as log:
                log.seek(self.offset)
                text = log.read()
        except FileNotFoundError:
            return
        self.offset += text.rfind(b"\n") + 1
        _found.extend(f"{self.name} {panic.decode(errors='replace')}" for panic in PANIC.findall(text))


def take():
    """Describes each panic and unplanned exit since the last call."""
    for monitor in list(_monitors):
        status = monitor.process.poll()
        monitor.scan_log()
        if status is not None:
            _monitors.remove(monitor)
            if status not in monitor.planned_statuses - CRASH_STATUSES:
                _found.append(f"{monitor.name} exited with status {status}, which the test did not plan")
    # The processes of a restarted instance share one log.
    found = list(dict.fromkeys(_found))
    _found.clear()
    return found
