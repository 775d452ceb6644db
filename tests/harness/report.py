"""The results of the checks."""

from collections import Counter


class Report:
    def __init__(self):
        self.passed = self.failed = self.skipped = 0
        self.failures: list[str] = []
        # How many log entries each expected pattern has matched.
        self.log_matches: Counter[str] = Counter()

    def check(self, what, holds, detail=""):
        if holds:
            self.passed += 1
            print(f"ok   {what}", flush=True)
        else:
            self.fail(what, detail)
        return holds

    def fail(self, what, detail):
        self.failed += 1
        if isinstance(detail, dict):
            detail = ", ".join(f"{name} {count}" for name, count in detail.items() if isinstance(count, int))
        self.failures.append(f"FAIL {what}: {detail}")
        print(self.failures[-1], flush=True)

    def skip(self, what, why):
        self.skipped += 1
        print(f"skip {what}: {why}", flush=True)

    def close(self):
        """Prints the totals. Repeats the failures, so that the end of a long output has them."""
        if self.log_matches:
            print("\nlog entries by expected pattern")
        for pattern, count in self.log_matches.most_common():
            print(f"{count:7} {pattern}")
        for failure in self.failures:
            print(f"\n{failure}")
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        print(f"\n{self.passed} passed, {self.failed} failed{skipped}", flush=True)
