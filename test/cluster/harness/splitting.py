"""The statements that every splitter of SQL text must find in one script, each with its class."""

import json

from harness import ROOT

BY_CLASS = json.loads((ROOT / "test/sql/splitting.json").read_text())
CASES = [[text, kind] for kind, texts in BY_CLASS.items() for text in texts]
SCRIPT = "; /* ' */ ; -- $$\n".join(text for text, _ in CASES)
