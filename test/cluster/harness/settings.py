"""Temporary changes of a cluster's settings."""

import contextlib


@contextlib.contextmanager
def changed_settings(db, **values):
    """Restores the settings even if the block fails, so that later tests of a shared cluster do not fail too."""
    before = {setting["name"]: setting["value"] for setting in db.call("settings")}
    with contextlib.ExitStack() as stack:
        for name, value in values.items():
            stack.callback(db.call, "set_setting", name, before[name])
            db.call("set_setting", name, value)
        yield
