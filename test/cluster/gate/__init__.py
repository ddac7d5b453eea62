"""The rules by which a run of the cluster tests passes or fails.

Every failure is fatal, except a stall: an error that shows only a lack of progress. `harness.stalls` recognizes
these, `plugin` sorts the failures inside pytest, and `__main__` runs the files that stalled once more. `stress` looks
for flaky tests before they are merged.
"""
