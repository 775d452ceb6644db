"""Runs the scenarios against one node of Apache Kafka and against the example broker.

Prints the checks whose results differ. The arguments are those of tests/clients/run.

With `--table` first, it runs the situations instead, and prints their table. Kafka's outcomes are the recorded ones,
which `--record` renews.
"""

import json
import shutil
import subprocess
import sys

import table
from kinds import HERE, WORK

KAFKA, EXAMPLE = "Apache Kafka", "the example broker"
# The document that lists the intended differences.
KNOWN = HERE.parents[1] / "crates" / "broker" / "README.md"


def main():
    arguments = sys.argv[1:]
    WORK.mkdir(exist_ok=True)
    if arguments[:1] == ["--table"]:
        return print_table(arguments[1:])
    kafka = outcomes(KAFKA, "--kafka", *arguments)
    # Scenarios that need the example broker are left out.
    scenarios = ["--only", ",".join(kafka)] if kafka else []
    example = outcomes(EXAMPLE, *arguments, *scenarios)
    known = KNOWN.read_text() if KNOWN.exists() else ""
    unknown = 0
    for scenario, check, theirs, ours in differences(kafka, example):
        is_known = f"`{check}`" in known
        unknown += not is_known
        print(f"\n{scenario}, {check}{' (known)' if is_known else ''}\n  {KAFKA}: {theirs}\n  {EXAMPLE}: {ours}")
    print(f"\n{unknown} differences that {KNOWN.relative_to(HERE.parents[1])} does not name")
    return 1 if unknown else 0


def print_table(arguments: list[str]) -> int:
    shutil.rmtree(table.RESULTS, ignore_errors=True)
    arguments = ["--only", table.PREFIX, *arguments]
    results = outcomes(KAFKA, "--kafka", *arguments) if "--record" in arguments else {}
    results |= outcomes("the examples", *arguments)
    print(f"\n{table.markdown()}")
    failures = [(name, *check) for name, checks in results.items() for check in checks.items() if check[1]]
    for scenario, check, detail in failures:
        print(f"\nFAIL {scenario}, {check}: {detail}")
    return 1 if failures else 0


def outcomes(name, *arguments):
    """The result of each check of each scenario: empty if it passed."""
    path = WORK / f"{name.split()[-1].lower()}.json"
    path.unlink(missing_ok=True)
    log = path.with_suffix(".txt")
    with log.open("w") as output:
        subprocess.run([str(HERE / "run"), *arguments, "--outcomes", str(path)], stdout=output, stderr=output)
    last = log.read_text().splitlines()[-1:]
    print(f"{name}: {' '.join(last)}; all of it is in {log}", flush=True)
    if not path.exists():
        sys.exit(f"the run with {name} did not come to its end")
    return json.loads(path.read_text())


def differences(kafka, example):
    """Yields the checks that pass with only one of the brokers, or fail differently."""
    for scenario, checks in kafka.items():
        others = example.get(scenario, {})
        for check in {**checks, **others}:
            theirs, ours = checks.get(check), others.get(check)
            # Some checks use counters that only the example broker has.
            if theirs != ours and not (theirs is None and ours == ""):
                yield scenario, check, shown(theirs), shown(ours)


def shown(outcome):
    return {None: "was not reached", "": "holds"}.get(outcome, outcome)


sys.exit(main())
