"""The results of one pytest run, which the plugin writes and the gate reads."""

import dataclasses
import enum
import json


class Outcome(enum.IntEnum):
    """From best to worst. A test has the worst outcome of its setup, call and teardown."""

    PASSED = 0
    # Also an expected failure.
    SKIPPED = 1
    # Not run, because an earlier test of its file has stalled.
    DEFERRED = 2
    STALLED = 3
    FAILED = 4


@dataclasses.dataclass
class Results:
    # Both by the test's id.
    outcomes: dict = dataclasses.field(default_factory=dict)
    errors: dict = dataclasses.field(default_factory=dict)
    # Whether all selected tests have an outcome, and nothing else has failed.
    is_complete: bool = False

    def record(self, test, outcome, error):
        if test not in self.outcomes or outcome > self.outcomes[test]:
            self.outcomes[test], self.errors[test] = outcome, error

    def tests(self, *outcomes):
        return sorted(test for test, outcome in self.outcomes.items() if outcome in outcomes)

    def write(self, path):
        path.write_text(json.dumps(dataclasses.asdict(self)))

    @classmethod
    def read(cls, path):
        return cls(**json.loads(path.read_text())) if path.exists() else cls()


def file_of(test):
    return test.split("::")[0]
