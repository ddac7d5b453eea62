"""Runs in pgcli's environment: connects to the URL in the argument, loads the completions and runs some commands."""

import sys

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial

COMMANDS = ["\\dt", "\\d", "\\d customers", "\\d orders", "\\di", "\\dv", "\\ds", "\\df", "\\dn", "\\du", "\\l", "\\dT"]

executor = PGExecute(dsn=sys.argv[1])
executor.conn.prepare_threshold = None
executor.get_timezone()
completer = PGCompleter()
for name, refresh in CompletionRefresher.refreshers.items():
    executor.conn.execute(f"-- step: complete {name}")
    refresh(completer, executor)
for command in COMMANDS:
    executor.conn.execute(f"-- step: {command}")
    list(executor.run(command, PGSpecial()))
