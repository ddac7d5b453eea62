"""Counts results by module. A test counts once whatever its subtests, and as failed if its class cannot be set up."""

import collections
import unittest

from django.test.runner import DiscoverRunner
from django.test.utils import iter_test_cases


class Result(unittest.TextTestResult):
    def startTestRun(self):
        self.passed = set()

    def addSuccess(self, test):
        super().addSuccess(test)
        self.passed.add(test.id())


class CountingRunner(DiscoverRunner):
    def get_resultclass(self):
        return Result

    def run_suite(self, suite, **options):
        names = [test.id() for test in iter_test_cases(suite)]
        result = super().run_suite(suite, **options)
        skipped = {test.id() for test, _ in result.skipped + result.expectedFailures}
        counts = collections.defaultdict(collections.Counter)
        for name in names:
            verdict = "passed" if name in result.passed else "skipped" if name in skipped else "failed"
            counts[name.split(".")[0]][verdict] += 1
        for module, count in [*sorted(counts.items()), ("total", sum(counts.values(), collections.Counter()))]:
            print(f"{module}: {count['passed']} passed, {count['failed']} failed, {count['skipped']} skipped")
        return result
