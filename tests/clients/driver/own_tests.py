"""Runs tests from a client's own test suite against the broker."""

import re
import time

from client import Failed
from client_report import ClientReport
from kinds import OWN_TESTS
from launcher import Launcher
from process import Process

# Pipelines of three groups whose members join and leave, with each balancer (assignor); and the same with transactions.
TESTS = "TestGroupETL", "TestTxnEtl"
BALANCERS = 6
RECORDS = 5_000
SECONDS = 180


def run(report: ClientReport, launcher: Launcher, tests: tuple[str, ...]) -> dict[str, bool]:
    """Runs tests of franz-go. Returns whether each test and subtest has passed."""
    environment = {
        "KGO_SEEDS": launcher.address,
        "KGO_TEST_RF": 1,
        "KGO_TEST_RECORDS": RECORDS,
        "KGO_LOG_LEVEL": "none",
    }
    command = ["env", *(f"{name}={value}" for name, value in environment.items()), str(OWN_TESTS)]
    command += [f"-test.run=^({'|'.join(tests)})$", "-test.v", f"-test.timeout={SECONDS}s"]
    log = launcher.log("own-tests")
    process = Process("the tests of franz-go", command, log, logged=True)
    deadline = time.monotonic() + SECONDS + 10
    passed = {}
    while (line := process.until(deadline)) not in ("PASS", "FAIL"):
        if found := re.match(r" *--- (PASS|FAIL|SKIP): (\S+) \((.+)\)", line):
            outcome, test, _ = found.groups()
            passed[test] = report.check(f"franz-go: {test}", outcome == "PASS", f"{outcome}; see {log}")
        elif line.startswith("panic:"):
            raise Failed(line)
    return passed


def franz_go(report, broker, launcher):
    """franz-go's own `TestGroupETL` and `TestTxnEtl`, each with six balancers. Three groups in a row, whose members
    join and leave, pass records on; in the second test they do it in transactions.
    """
    passed = sum(has_passed for test, has_passed in run(report, launcher, TESTS).items() if "/" in test)
    expected = len(TESTS) * BALANCERS
    report.check(f"franz-go: {expected} tests of its own", passed == expected, passed)
