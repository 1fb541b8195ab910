"""Runs the tests of `clients/python`, given as a module and optional patterns of test names, and reports them as the other suites do."""

import os
import pathlib
import sys
import unittest

TESTS = os.environ.get("DISQUE_PYTHON_TESTS") or pathlib.Path(__file__).parent.parent.parent / "clients" / "python" / "tests"


class Reporter(unittest.TextTestResult):
    def addSuccess(self, test):
        super().addSuccess(test)
        print(f"ok disque-client: {test.id()}", flush=True)

    def addFailure(self, test, error):
        super().addFailure(test, error)
        print(f"not ok disque-client: {test.id()}", flush=True)

    def addSubTest(self, test, subtest, error):
        super().addSubTest(test, subtest, error)
        if error:
            print(f"not ok disque-client: {test.id()}", flush=True)

    def addSkip(self, test, reason):
        super().addSkip(test, reason)
        print(f"skip disque-client: {test.id()}: {reason}", flush=True)

    def addError(self, test, error):
        super().addError(test, error)
        print(f"not ok disque-client: {getattr(test, 'id', str)()}", flush=True)


sys.path.insert(0, str(TESTS))
unittest.defaultTestLoader.testNamePatterns = sys.argv[2:] or None
suite = unittest.defaultTestLoader.loadTestsFromName(sys.argv[1])
result = unittest.TextTestRunner(resultclass=Reporter, warnings="ignore").run(suite)
sys.exit(not result.wasSuccessful())
