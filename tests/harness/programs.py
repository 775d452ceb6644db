"""Prerequisites of a run: installed programs, the project's own examples, and a time limit."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class Missing(Exception):
    """A prerequisite cannot be installed on this machine."""


def run(*command, directory=None):
    """Runs an installed program until it exits."""
    program = shutil.which(command[0])
    if program is None:
        raise Missing(f"{command[0]} is not installed")
    try:
        finished = subprocess.run(
            [program, *command[1:]],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=600,
        )
    except subprocess.TimeoutExpired:
        raise Missing(f"{command[0]} did not end in time") from None
    if finished.returncode != 0:
        raise Missing(f"{' '.join(command[:3])} failed: " + " | ".join(finished.stdout.splitlines()[-5:]))


def build(example, features=None):
    """Builds an example of the project and returns the path of the program; or finds it in $BUILT_EXAMPLES."""
    if directory := os.environ.get("BUILT_EXAMPLES"):
        return Path(directory, example)
    is_package = example in ("broker", "check", "controller", "diskless")
    features = features or ("" if is_package or example == "kraft_server" else "wire")
    option, name = ("--package", f"kafka-coordination-{example}") if is_package else ("--example", example)
    command = ["cargo", "build", "--locked", "--release", option, name, "--features", features, "--message-format=json"]
    if example == "test_broker":
        command += ["--package", "kafka-coordination-test-broker"]
    elif example == "kraft_server":
        command += ["--package", "kafka-coordination-quorum"]
    built = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    if built.returncode != 0:
        sys.exit(f"the example {example} cannot be built")
    for message in map(json.loads, built.stdout.splitlines()):
        if message.get("executable") and message["target"]["name"] == name:
            return Path(message["executable"])
    sys.exit(f"cargo names no {example} among what it has built")


def limit(seconds):
    """Exits cleanly, killing the children, on a signal or at the time limit."""

    def stop(number, _):
        sys.exit(f"stopped by {signal.Signals(number).name}")

    for number in (signal.SIGALRM, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, stop)
    signal.alarm(seconds)
