"""`runner.py STATE PROGRAM`: Cargo's runner for the tests of a mutant. It exits with 1 at the first failure.

Neighbouring mutants tend to fail the same test, and nearly all time goes into tests that pass. So it runs the tests
in the order of their time, divided by how often they have failed lately. STATE is a JSON file with both.
"""

import json
import math
import os
import re
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator

REMEMBERED_FAILURES = 40
# A test that has not failed lately counts as this fraction of a failure.
PRIOR = 0.02
# Quicker tests share a process.
BATCH_SECONDS = 0.03
MEMORY_BYTES = 4 << 30


def run_tests(
    program: str, names: list[str], cpu_seconds: int, environment: dict[str, str]
) -> tuple[str | None, float]:
    """Returns the test that has failed, if any, and the processor time. A mutant may loop or allocate without end."""

    def limit() -> None:
        resource.setrlimit(resource.RLIMIT_CPU, (cpu_seconds, cpu_seconds))
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    command = [program, "-Zunstable-options", "--fail-fast", "--test-threads=1", "--exact", *names]
    environment = {**environment, "PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_RNG_SEED": "0"}
    process = subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, preexec_fn=limit
    )
    output = process.stdout.read().decode(errors="replace")
    _, status, usage = os.wait4(process.pid, 0)
    seconds = usage.ru_utime + usage.ru_stime
    if status == 0:
        return None, seconds
    # The limit kills with SIGKILL too, so only an earlier one is from outside.
    killed_by = os.WTERMSIG(status) if os.WIFSIGNALED(status) else None
    if killed_by in (signal.SIGINT, signal.SIGTERM) or (killed_by == signal.SIGKILL and seconds < 0.9 * cpu_seconds):
        sys.exit("the tests were killed from outside, which says nothing about the mutant")
    print(output[-20_000:], f"wait status {status}, after {seconds:.1f} s", sep="\n")
    # The last test that has started, since a crash reports none.
    return re.findall(r"^test (\S+) (?:- should panic )?\.\.\. ", output, flags=re.MULTILINE)[-1], seconds


def batches(names: list[str], seconds: dict[str, float]) -> Iterator[list[str]]:
    batch: list[str] = []
    for name in names:
        if batch and sum(seconds[it] for it in [*batch, name]) > BATCH_SECONDS:
            yield batch
            batch = []
        batch.append(name)
    yield batch


def main(path: str, program: str) -> int:
    with open(path) as file:
        state = json.load(file)
    seconds, failures = state["seconds"], state["failures"]
    order = sorted(seconds, key=lambda it: seconds[it] / (PRIOR + failures.count(it)))
    for batch in batches(order, seconds):
        failed, _ = run_tests(program, batch, math.ceil(1 + 5 * sum(seconds[it] for it in batch)), dict(os.environ))
        if failed:
            print("caught by", failed)
            state["failures"] = [*failures, failed][-REMEMBERED_FAILURES:]
            with open(path, "w") as file:
                json.dump(state, file)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
