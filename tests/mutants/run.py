"""Tests every mutant of the suites in suites.toml, and fails for a survivor that is not listed in survivors/.

Outcomes are kept in target/mutants, so an interrupted run goes on where it was. A mutant is tested again once its
function has changed, or if it has survived and is not listed. Delete that folder after a test was removed or weakened.
Several runs can share the processors, each with other suites.
"""

import argparse
import hashlib
import json
import re
import subprocess
import sys
from collections import Counter

from combined import Combined
from runner import NO_MUTANT, Runner
from suite import HERE, ROOT, Mutant, Suite, load_suites


def list_mutants(suite: Suite, *options: str) -> list[Mutant]:
    files = [f"--file={it}" for it in [*suite.mutate, *suite.functions]]
    command = ["cargo", "mutants", "--list", "--json", *files, *options]
    listing = subprocess.check_output(command, cwd=suite.crate, env=suite.environment)
    mutants = []
    suites = load_suites().values()
    for entry in json.loads(listing or "[]"):
        is_taken_over = any(it.takes_over(entry) for it in suites)
        if (is_taken_over or entry["file"] in suite.functions) and not suite.takes_over(entry):
            continue
        file, name, start = entry["file"], entry["name"], entry["span"]["start"]
        change = re.sub(r":\d+:\d+:", ":", name, count=1)
        # A mutant of a constant has no function.
        span = (entry["function"] or entry)["span"]
        lines = (suite.crate / file).read_text().splitlines()[span["start"]["line"] - 1 : span["end"]["line"]]
        before = [*lines[: start["line"] - span["start"]["line"]], str(start["column"])]
        code = [it for it in before + lines if not it.lstrip().startswith("//")]
        mutants.append(Mutant(file, name, change, hashlib.sha256(repr([change, code]).encode()).hexdigest(), entry))
    return mutants


def list_changed_mutants(suite: Suite, mutants: list[Mutant], revision: str) -> list[Mutant]:
    diff = suite.directory / "changes.diff"
    files = {it.file for it in mutants}
    # cargo-mutants refuses a diff that does not match its files, and those lack the modules that the suite leaves out.
    command = ["git", f"--work-tree={suite.crate}", "diff", "--unified=0", revision, "--", *files]
    diff.write_bytes(subprocess.check_output(command, cwd=ROOT))
    return list_mutants(suite, f"--in-diff={diff}")


def load_survivors(suite: Suite) -> Counter[str]:
    """Counts the listed mutants. Each paragraph has mutants, and then their reason in indented lines."""
    path = HERE / "survivors" / f"{suite.name}.txt"
    text = path.read_text() if path.exists() else ""
    listed: Counter[str] = Counter()
    for paragraph in filter(None, map(str.strip, text.split("\n\n"))):
        if not re.fullmatch(r"(src/.+\n)+(    .+\n)+", paragraph + "\n"):
            sys.exit(f"{path}: expected mutants and then an indented reason:\n{paragraph}")
        listed.update(it for it in paragraph.splitlines() if it.startswith("src/"))
    return listed


def test_mutants(suite: Suite, combined: Combined, pending: list[Mutant], outcomes: dict[str, str]) -> None:
    """Adds and saves the outcome of each pending mutant."""
    program = combined.build()
    runner = Runner(suite, program)

    def test(mutant: Mutant, program: str | None, number: int) -> None:
        if program is None:
            outcomes[mutant.key] = "unviable"
        elif runner.catches(program, number):
            outcomes[mutant.key] = "caught"
        else:
            outcomes[mutant.key] = "survived"
            print("MISSED   " if runner.is_reached(number) else "UNREACHED", mutant.name, flush=True)
        suite.save("outcomes", outcomes)

    alone = [it for it in pending if combined.forms[it.key] == "alone"]
    for mutant in (it for it in pending if it not in alone):
        test(mutant, program if combined.forms[mutant.key] == "switched" else None, combined.numbers[mutant])
    # Such a test would catch all that follow.
    if alone and runner.catches(combined.build_alone(None), NO_MUTANT):
        sys.exit(f"{suite.name}: a test fails without a mutant, if it is not optimised")
    for mutant in alone:
        test(mutant, combined.build_alone(mutant), NO_MUTANT)


def find_unlisted(mutants: list[Mutant], outcomes: dict[str, str], listed: Counter[str]) -> list[Mutant]:
    """A function can have the same change in several places. It is listed once for each that survives."""
    survivors = [it for it in mutants if outcomes.get(it.key) == "survived"]
    excess = Counter(it.change for it in survivors) - listed
    return [it for it in survivors if it.change in excess]


def report(suite: Suite, mutants: list[Mutant], selected: list[Mutant], outcomes: dict[str, str]) -> bool:
    """Returns whether the selected mutants have passed, and the list is true."""
    listed = load_survivors(suite)
    unlisted = [it for it in find_unlisted(mutants, outcomes, listed) if it in selected]
    may_survive = Counter(it.change for it in mutants if outcomes.get(it.key, "survived") == "survived")
    stale = listed - may_survive
    counts = Counter(outcomes.get(it.key, "untested") for it in selected)
    print(
        f"{suite.name}: {len(selected)} mutants: {counts['unviable']} do not compile, {counts['caught']} caught,",
        f"{counts['survived'] - len(unlisted)} listed, {len(unlisted)} not listed, {counts['untested']} not tested",
    )
    print("".join(f"  survives: {it.name}\n" for it in unlisted), end="")
    print("".join(f"  listed, but caught or gone: {it}\n" for it in stale), end="", flush=True)
    return not (unlisted or stale or counts["untested"])


def run_suite(suite: Suite, arguments: argparse.Namespace) -> bool:
    suite.write_crate()
    mutants = list_mutants(suite)
    if arguments.test is not None:
        command = [Combined(suite, mutants).build(), "--quiet", "--skip=every_folder_of_vectors", *arguments.test]
        return subprocess.run(command, env=suite.environment | {"MUTANT": str(NO_MUTANT)}).returncode == 0
    selected = list_changed_mutants(suite, mutants, arguments.diff) if arguments.diff else mutants
    selected = [it for it in selected if re.search(arguments.only, it.name)]
    outcomes = suite.load("outcomes")
    unlisted = find_unlisted(mutants, outcomes, load_survivors(suite))
    pending = [it for it in selected if it.key not in outcomes or it in unlisted]
    if pending and not arguments.report:
        test_mutants(suite, Combined(suite, mutants), pending, outcomes)
    return report(suite, mutants, selected, outcomes)


def main() -> int:
    suites = load_suites()
    parser = argparse.ArgumentParser(".ci/mutants", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"all by default: {', '.join(suites)}")
    parser.add_argument("--diff", metavar="REVISION", help="only the mutants in lines that differ from this commit")
    parser.add_argument("--only", metavar="REGEX", default="", help="only the mutants whose names match")
    parser.add_argument("--report", action="store_true", help="print the outcomes so far, and test no mutant")
    parser.add_argument("--test", nargs="*", metavar="FILTER", help="run the suite's tests, without a mutant")
    arguments = parser.parse_args()
    if unknown := set(arguments.suites) - set(suites):
        parser.error(f"no such suite: {', '.join(sorted(unknown))}")
    results = [run_suite(suites[it], arguments) for it in arguments.suites or suites]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
