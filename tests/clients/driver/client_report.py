"""The results of the checks, and the APIs and fetch sessions that each client used."""

import json
from collections import defaultdict
from pathlib import Path

from report import Report


class ClientReport(Report):
    def __init__(self):
        self.reset()

    def reset(self):
        """Forgets all results."""
        super().__init__()
        self._seen = {}
        self._scenario = "installation"
        # By scenario and check: the failure detail, or an empty string if the check passed.
        self._outcomes = defaultdict(dict)

    def begin(self, scenario):
        print(f"\n== {scenario}", flush=True)
        self._scenario = scenario

    def check(self, what, holds, detail=""):
        if holds:
            self._record(what, "")
        return super().check(what, holds, detail)

    def fail(self, what, detail):
        self._record(what, str(detail) or "failed")
        super().fail(what, detail)

    def _record(self, what, outcome):
        """Records an outcome. A check that repeats within a scenario gets a numbered name."""
        outcomes = self._outcomes[self._scenario]
        times = 1
        while (name := what if times == 1 else f"{what} ({times})") in outcomes:
            times += 1
        outcomes[name] = outcome

    def add_stats(self, stats):
        """Adds a broker's counters to the totals of each client software."""
        for seen in stats["clients"]:
            if not seen["apis"]:
                continue
            software = f"{seen['name']} {seen['version']}" if seen["name"] else "without a name"
            self._add_usage(software, seen["apis"], seen["sessions_by_id"], seen["sessions_by_name"])

    def _add_usage(self, software, apis, sessions_by_id, sessions_by_name):
        total = self._seen.setdefault(software, {"apis": defaultdict(set), "id": 0, "name": 0})
        for api, versions in apis.items():
            total["apis"][api].update(versions)
        total["id"] += sessions_by_id
        total["name"] += sessions_by_name

    def merge(self, other):
        """Adds the results of other scenarios."""
        self.passed += other.passed
        self.failed += other.failed
        self.failures += other.failures
        self.skipped += other.skipped
        self.log_matches.update(other.log_matches)
        self._outcomes |= other._outcomes
        for software, total in other._seen.items():
            self._add_usage(software, total["apis"], total["id"], total["name"])

    def close(self, outcomes=None):
        """Prints the totals, and writes the outcomes to the file `outcomes`, if given."""
        for software, total in sorted(self._seen.items()):
            print(f"\n{software}: sessions by id {total['id']}, by name {total['name']}")
            for api, versions in sorted(total["apis"].items()):
                print(f"  {api} v{', v'.join(map(str, sorted(versions)))}")
        if outcomes:
            Path(outcomes).write_text(json.dumps(self._outcomes))
        super().close()
