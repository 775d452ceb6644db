"""Tests every mutant of the suites in suites.toml, and fails for a survivor that survivors.txt does not list.

Outcomes are kept in target/mutants, so an interrupted run goes on where it was. A mutant is tested again once its
function has changed, or if it has survived and is not listed. Delete that folder after a test was removed or weakened.
Several runs can share the processors, each with other suites.
"""

import argparse
import hashlib
import json
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter

import combined
from runner import run_tests
from suite import HERE, ROOT, Mutant, Suite, load_suites

# cargo-mutants writes all outcomes of a run again after each mutant.
MUTANTS_PER_RUN = 150
BASELINE_CPU_SECONDS = 120


def cargo_mutants(suite: Suite, *options: str, **streams: int) -> subprocess.CompletedProcess[str]:
    command = ["cargo", "mutants", *options]
    return subprocess.run(command, cwd=suite.crate, env=suite.environment, text=True, **streams)


def list_mutants(suite: Suite, *options: str) -> list[Mutant]:
    files = [f"--file={it}" for it in suite.mutate]
    listing = cargo_mutants(suite, "--list", "--json", *files, *options, stdout=subprocess.PIPE)
    listing.check_returncode()
    mutants = []
    for entry in json.loads(listing.stdout or "[]"):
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
    diff.write_bytes(subprocess.check_output(["git", "diff", "--unified=0", revision, "--", *files], cwd=ROOT))
    return list_mutants(suite, f"--in-diff={diff}")


def load_survivors() -> Counter[str]:
    """Counts the listed mutants. Each paragraph has mutants, and then their reason in indented lines."""
    text = re.sub(r"^#.*\n", "", (HERE / "survivors.txt").read_text(), flags=re.MULTILINE)
    listed: Counter[str] = Counter()
    for paragraph in filter(None, map(str.strip, text.split("\n\n"))):
        if not re.fullmatch(r"(src/.+\n)+(    .+\n)+", paragraph + "\n"):
            sys.exit(f"survivors.txt: expected mutants and then an indented reason:\n{paragraph}")
        listed.update(it for it in paragraph.splitlines() if it.startswith("src/"))
    if gone := [it for it in listed if not (ROOT / it.split(":")[0]).exists()]:
        sys.exit(f"survivors.txt: no such file: {gone[0]}")
    return listed


def build_tests(suite: Suite) -> str:
    """Returns the path of the test program."""
    command = ["cargo", "test", *suite.cargo_options, "--no-run", "--quiet", "--message-format=json-render-diagnostics"]
    build = subprocess.run(command, cwd=suite.crate, env=suite.environment, stdout=subprocess.PIPE)
    if build.returncode != 0:
        sys.exit(f"{suite.name}: the tests do not compile")
    return next(it["executable"] for it in map(json.loads, build.stdout.splitlines()) if it.get("executable"))


def runner_command(suite: Suite) -> list[str]:
    return [sys.executable, "-BS", str(HERE / "runner.py"), str(suite.directory / "runner.json")]


def time_tests(suite: Suite, program: str) -> None:
    """Writes the state of runner.py. A test that fails without a mutant would catch them all."""
    skipped = [f"--skip={it}" for it in ["every_folder_of_vectors", *suite.skip]]
    listing = subprocess.check_output([program, "--list", "--format=terse", *skipped], text=True)
    seconds = {}
    for name in re.findall(r"^(\S+): test$", listing, flags=re.MULTILINE):
        failed, seconds[name] = run_tests(program, [name], BASELINE_CPU_SECONDS, suite.environment)
        if failed:
            sys.exit(f"{suite.name}: {name} fails without a mutant")
    (suite.directory / "runner.json").write_text(json.dumps({"seconds": seconds, "failures": []}))
    # The runner has tighter limits, and runs several tests in one process.
    if subprocess.run([*runner_command(suite), program], env=suite.environment).returncode != 0:
        sys.exit(f"{suite.name}: the runner fails without a mutant")
    slowest = sorted(seconds, key=seconds.__getitem__, reverse=True)[:5]
    print(f"{suite.name}: {len(seconds)} tests pass in {sum(seconds.values()):.1f} s. The slowest:")
    print("".join(f"  {seconds[it]:5.2f} s  {it}\n" for it in slowest), end="", flush=True)


def test_mutants(suite: Suite, selected: list[Mutant], mutants: list[Mutant], outcomes: dict[str, str]) -> None:
    """Adds the outcomes of the selected mutants, also if the run is interrupted."""
    output = suite.directory / "mutants.out"
    shutil.rmtree(output, ignore_errors=True)
    output.mkdir()
    # `--iterate` skips these. A pattern would not: it has no effect on mutants that delete a field.
    (output / "caught.txt").write_text("".join(f"{it.name}\n" for it in set(mutants) - set(selected)))
    runner = json.dumps(runner_command(suite))
    cargo_options = [*suite.cargo_options, f"--config=target.'cfg(all())'.runner={runner}"]
    try:
        run = cargo_mutants(
            suite,
            *("--in-place", "--iterate", "--baseline=skip", "--no-times", "--level=warn"),
            *("--build-timeout=1800", "--timeout=1800"),
            f"--output={suite.directory}",
            *{f"--file={it.file}" for it in selected},
            *(f"--cargo-arg={it}" for it in cargo_options),
        )
        # 2 stands for survivors. runner.py limits the processor time, so a timeout needs a look.
        if run.returncode not in (0, 2):
            sys.exit(f"{suite.name}: cargo-mutants has failed with status {run.returncode}")
    finally:
        outcomes.update(read_outcomes(suite, selected))
        save_outcomes(suite, outcomes)


def test_combined(suite: Suite, selected: list[Mutant], mutants: list[Mutant], outcomes: dict[str, str]) -> None:
    """Like `test_mutants`, with one build for all."""
    viable = combined.combine(suite, {it.file for it in mutants}, selected)
    outcomes.update({it.key: "unviable" for it in set(selected) - set(viable.values())})
    save_outcomes(suite, outcomes)
    program = build_tests(suite)
    time_tests(suite, program)
    for number, mutant in viable.items():
        environment = suite.environment | {"MUTANT": str(number)}
        run = subprocess.run([*runner_command(suite), program], env=environment, stdout=subprocess.PIPE, text=True)
        if run.returncode == 0:
            outcomes[mutant.key] = "survived"
            print("MISSED  ", mutant.name, flush=True)
        elif "\ncaught by " in run.stdout:
            outcomes[mutant.key] = "caught"
        else:
            sys.exit(f"{suite.name}: the runner has failed for {mutant.name}")
        save_outcomes(suite, outcomes)
    suite.write_crate()


def save_outcomes(suite: Suite, outcomes: dict[str, str]) -> None:
    (suite.directory / "outcomes.json").write_text(json.dumps(outcomes))


def read_outcomes(suite: Suite, mutants: list[Mutant]) -> dict[str, str]:
    output = suite.directory / "mutants.out"
    if not (output / "outcomes.json").exists():
        return {}
    keys = {it.name: it.key for it in mutants}
    outcomes = {}
    for entry in json.loads((output / "outcomes.json").read_text())["outcomes"]:
        key, log = keys[entry["scenario"]["Mutant"]["name"]], (output / entry["log_path"]).read_text(errors="replace")
        # cargo-mutants takes any failure for a result, also that of a compiler or a runner that has crashed.
        if entry["summary"] == "Unviable" and re.search(r"due to \d+ previous error", log) and "linking" not in log:
            outcomes[key] = "unviable"
        elif entry["summary"] == "CaughtMutant" and "\ncaught by " in log:
            outcomes[key] = "caught"
        elif entry["summary"] == "MissedMutant":
            outcomes[key] = "survived"
    return outcomes


def find_unlisted(mutants: list[Mutant], outcomes: dict[str, str], listed: Counter[str]) -> list[Mutant]:
    """A function can have the same change in several places. It is listed once for each that survives."""
    survivors = [it for it in mutants if outcomes.get(it.key) == "survived"]
    excess = Counter(it.change for it in survivors) - listed
    return [it for it in survivors if it.change in excess]


def report(suite: Suite, mutants: list[Mutant], selected: list[Mutant], outcomes: dict[str, str]) -> bool:
    """Returns whether the selected mutants have passed, and the list is true."""
    listed = load_survivors()
    unlisted = [it for it in find_unlisted(mutants, outcomes, listed) if it in selected]
    files = {it.file for it in mutants}
    may_survive = Counter(it.change for it in mutants if outcomes.get(it.key, "survived") == "survived")
    stale = [it for it in listed - may_survive if it.split(":")[0] in files]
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
    if arguments.test is not None:
        command = [build_tests(suite), "--quiet", "--skip=every_folder_of_vectors", *arguments.test]
        return subprocess.run(command, env=suite.environment).returncode == 0
    mutants = list_mutants(suite)
    selected = list_changed_mutants(suite, mutants, arguments.diff) if arguments.diff else mutants
    selected = [it for it in selected if re.search(arguments.only, it.name)]
    path = suite.directory / "outcomes.json"
    outcomes = json.loads(path.read_text()) if path.exists() else {}
    unlisted = find_unlisted(mutants, outcomes, load_survivors())
    pending = [it for it in selected if it.key not in outcomes or it in unlisted]
    if arguments.report:
        pending = []
    together = [it for it in pending if suite.combine and combined.can_combine(it)]
    if together:
        test_combined(suite, together, mutants, outcomes)
    if alone := [it for it in pending if it not in together]:
        time_tests(suite, build_tests(suite))
        for start in range(0, len(alone), MUTANTS_PER_RUN):
            test_mutants(suite, alone[start : start + MUTANTS_PER_RUN], mutants, outcomes)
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
    # The outcomes so far are saved on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    results = [run_suite(suites[it], arguments) for it in arguments.suites or suites]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
