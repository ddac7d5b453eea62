"""The data folders, the backup and the interface of release 0.5.0 keep working.

The script that made the archive also checks it: see `test/compat/data-2e1d1d42.py`.
"""

import re
import subprocess
import sys

from harness import ROOT


def test_the_data_is_intact_after_an_upgrade_a_restart_and_a_restore():
    words = [sys.executable, ROOT / "test/compat/data-2e1d1d42.py", "check", ROOT / "lua/bin/picodata"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as script:
        try:
            output, _ = script.communicate()
        finally:
            script.terminate()  # After a timeout, this lets the script stop its instances.
    passed = re.findall(r"^(\w+): [1-9]\d* checks, 0 problems$", output, re.MULTILINE)
    assert (script.returncode, passed) == (0, ["kept", "restarted", "restored"]), output
