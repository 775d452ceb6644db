"""Runs the tests that reach a mutant, until the first failure.

Neighbouring mutants tend to fail the same test, and nearly all time goes into tests that pass. So the tests run in the
order of their time, divided by how often they have failed lately.
"""

import math
import os
import re
import signal
import subprocess
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass

from combined import NUMBERS
from suite import Suite

REMEMBERED_FAILURES = 40
# A test that has not failed lately counts as this fraction of a failure.
PRIOR = 0.05
# Quicker tests share a process.
BATCH_SECONDS = 0.03
BASELINE_CPU_SECONDS = 120
MEMORY_KIB = 2 << 20
# The value of MUTANT that is no mutant's number.
NO_MUTANT = NUMBERS


@dataclass(frozen=True)
class Run:
    has_passed: bool
    cpu_seconds: float
    output: str


def run_tests(program: str, names: list[str], cpu_seconds: int, environment: dict[str, str]) -> Run:
    # A mutant may loop or allocate without end.
    limits = f'ulimit -t {cpu_seconds} && ulimit -v {MEMORY_KIB} && ulimit -c 0 && exec "$0" "$@"'
    command = ["sh", "-c", limits, program, "-Zunstable-options", "--fail-fast", "--test-threads=1", "--exact", *names]
    process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    output = process.stdout.read().decode(errors="replace")
    _, status, usage = os.wait4(process.pid, 0)
    seconds = usage.ru_utime + usage.ru_stime
    # The limit kills with SIGKILL too, so only an earlier one is from outside.
    killed_by = os.WTERMSIG(status) if os.WIFSIGNALED(status) else None
    if killed_by in (signal.SIGINT, signal.SIGTERM) or (killed_by == signal.SIGKILL and seconds < 0.7 * cpu_seconds):
        sys.exit("the tests were killed from outside, which says nothing about the mutant")
    if not re.search(r"^running [1-9]", output, flags=re.MULTILINE):
        sys.exit(f"{output}no test has started, which says nothing about the mutant")
    return Run(status == 0, seconds, output)


class Runner:
    def __init__(self, suite: Suite, program: str) -> None:
        """Runs each test without a mutant, for its time and the mutants that it reaches."""
        self._environment = suite.environment | {"PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_RNG_SEED": "0"}
        self._failures: deque[str] = deque(maxlen=REMEMBERED_FAILURES)
        self._seconds: dict[str, float] = {}
        self._reaching: dict[int, list[str]] = defaultdict(list)
        skipped = [f"--skip={it}" for it in ["every_folder_of_vectors", *suite.skip]]
        listing = subprocess.check_output([program, "--list", "--format=terse", *skipped], text=True)
        for name in re.findall(r"^(\S+): test$", listing, flags=re.MULTILINE):
            run = run_tests(program, [name], BASELINE_CPU_SECONDS, self._environment)
            # Such a test would catch all mutants.
            if not run.has_passed:
                output = re.sub(r"reached mutant \d+\n", "", run.output)
                sys.exit(f"{output[-20_000:]}{suite.name}: {name} fails without a mutant")
            self._seconds[name] = run.cpu_seconds
            for number in {NO_MUTANT, *map(int, re.findall(r"reached mutant (\d+)", run.output))}:
                self._reaching[number].append(name)
        print(f"{suite.name}: {len(self._seconds)} tests pass in {sum(self._seconds.values()):.1f} s. The slowest:")
        for name, seconds in Counter(self._seconds).most_common(10):
            print(f"  {seconds:5.2f} s  {name}", flush=True)

    def is_reached(self, number: int) -> bool:
        return bool(self._reaching[number])

    def catches(self, program: str, number: int) -> bool:
        failures = Counter(self._failures)
        order = sorted(self._reaching[number], key=lambda it: self._seconds[it] / (PRIOR + failures[it]))
        if failed := self._first_failure(program, order, number):
            self._failures.append(failed)
        return failed is not None

    def _first_failure(self, program: str, names: list[str], number: int) -> str | None:
        for batch in self._batches(names):
            if not self._fails(program, batch, number):
                continue
            # Tests of two programs can fail in one process without a mutant: each sets the global subscriber.
            for name in batch:
                if len(batch) == 1 or self._fails(program, [name], number):
                    return name
        return None

    def _fails(self, program: str, names: list[str], number: int) -> bool:
        # A mutant without a switch is in a program that is not optimised.
        slowdown = 50 if number == NO_MUTANT else 5
        limit = math.ceil(0.8 + slowdown * sum(self._seconds[it] for it in names))
        return not run_tests(program, names, limit, self._environment | {"MUTANT": str(number)}).has_passed

    def _batches(self, names: list[str]) -> Iterator[list[str]]:
        batch: list[str] = []
        for name in names:
            if batch and sum(self._seconds[it] for it in [*batch, name]) > BATCH_SECONDS:
                yield batch
                batch = []
            batch.append(name)
        # Without a name the program would run all its tests.
        if batch:
            yield batch
