"""Runs the tests of the previous release against this build. `__main__` describes how."""
