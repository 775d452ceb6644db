#!/usr/bin/env python3
"""Checks that the storage simulations and the tests of `ProducerQueue` find each bug of `bugs.py`.

All bugs are planted in one copy of the checkout, each behind a value of the variable PLANTED_BUG. Set
CARGO_TARGET_DIR to a folder for this script alone, so that later runs build no dependency again.
"""

import argparse
import functools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from bugs import BUGS, Bug

ROOT = Path(__file__).resolve().parents[2]
TESTS = {
    "broker": "through_random_faults",
    "controller": "through_faults",
    "queue": "queue::",
    "quorum": "simulation::no_acknowledged_write_is_lost",
    "standalone": "what_clients_report",
}
SEEDS_AT_A_TIME = 10


def copy_checkout(copy: Path) -> None:
    names = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True)
    for name in names.splitlines():
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, copy / name, follow_symlinks=False)


def plant(copy: Path, bugs: list[Bug]) -> None:
    """Matches all bugs against the original, so that one may be the context of another."""
    for file in {bug.file for bug in bugs}:
        source, edits = (ROOT / file).read_text(), []
        for bug in (bug for bug in bugs if bug.file == file):
            parts = (r"\s*".join(map(re.escape, part.split())) for part in (bug.after, bug.old))
            found = list(re.finditer(r"{}\s*({})".format(*parts), source))
            if len(found) != 1:
                sys.exit(f"'{bug.name}' no longer applies: {file} has {len(found)} of `{bug.old}`")
            guard = f'std::env::var("PLANTED_BUG").is_ok_and(|it| it == "{bug.name}")'
            edits.append((found[0].span(1), bug.new.replace("PLANTED", guard)))
        for (start, end), new in sorted(edits, reverse=True):
            source = source[:start] + new + source[end:]
        (copy / file).write_text(source)


def build(copy: Path, program: str) -> str:
    """Returns the path of a program's tests."""
    command = ["cargo", "test", "--no-run", "--message-format=json-render-diagnostics"]
    if program == "standalone":
        command += ["--package=kafka-coordination", "--features=wire", "--test=standalone"]
        # The seeds save more time than the build loses.
        command += ["--config=profile.dev.package.kafka-coordination.opt-level=1"]
    elif program == "queue":
        command += ["--package=kafka-coordination", "--test=producer"]
    elif program == "quorum":
        command += ["--package=kafka-coordination-quorum", "--test=internals"]
    else:
        command += [f"--package=kafka-coordination-{program}", "--lib"]
    messages = map(json.loads, subprocess.check_output(command, cwd=copy).splitlines())
    return next(it["executable"] for it in messages if it.get("executable"))


@functools.cache
def failure_of(tests: str, program: str, name: str, base: int) -> str | None:
    """Runs the seeds that derive from `base` with the bug of this name. Returns the start of the first panic."""
    env = os.environ | {"PLANTED_BUG": name, "PROPTEST_RNG_SEED": str(base), "STORAGE_SEEDS": str(SEEDS_AT_A_TIME)}
    run = subprocess.run([tests, TESTS[program]], env=env, capture_output=True, text=True, check=False)
    if run.returncode == 0:
        return None
    message = re.search(r"panicked at .*\n(.{0,80})", run.stdout)
    return message[1] if message else f"exit status {run.returncode}"


def find(tests: str, program: str, name: str, seeds: int) -> str | None:
    """Describes the first failure with the bug of this name. The same seeds must pass without it."""
    for base in range(seeds // SEEDS_AT_A_TIME):
        if (failure := failure_of(tests, program, name, base)) is not None:
            if (other := failure_of(tests, program, "", base)) is not None:
                sys.exit(f"the {program} fails without a bug, with PROPTEST_RNG_SEED={base}: {other}")
            return f"within {(base + 1) * SEEDS_AT_A_TIME} seeds: {failure}"
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="selects bugs by name")
    parser.add_argument("--seeds", type=int, default=500, help="the most for a bug")
    args = parser.parse_args()
    bugs, missed = [bug for bug in BUGS if re.search(args.pattern, bug.name)], 0
    if not bugs:
        sys.exit("no bug has such a name")
    with tempfile.TemporaryDirectory() as directory:
        copy_checkout(Path(directory))
        plant(Path(directory), bugs)
        for program in sorted({bug.program for bug in bugs}):
            tests = build(Path(directory), program)
            for name in dict.fromkeys(bug.name for bug in bugs if bug.program == program):
                failure = find(tests, program, name, args.seeds)
                missed += failure is None
                print(f"{name}: {failure or 'NOT FOUND'}", flush=True)
    sys.exit(f"{missed} not found" if missed else 0)


if __name__ == "__main__":
    main()
