"""`kafka-coordination-check` on each example broker and on Kafka: no check fails, and only listed ones are skipped."""

import os
import re
import resource
import shlex
import signal
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from broker import Broker
from diskless import wait
from hosts import directory
from in_process import TestBroker
from kafka import KafkaNode, start_controller
from kinds import WORK
from launcher import Launcher
from ports import free_ports
from process import Process
from programs import build
from report import Report
from standalone import program
from turns import TURNS

PREFIX = "check-"
# The turn that has the two scenarios with a node of Kafka's.
KAFKA_TURN = 1
# A run takes three minutes at most, apart from its commands.
LINE_SECONDS = 360
START_SECONDS = 60
RESULT = re.compile(r"(ok|skip|FAIL) +([\w-]+):? ?(.*)")
COUNTS = re.compile(r"\d+ passed, \d+ failed, \d+ skipped")
# A write beyond the limit on file sizes then fails, and does not kill the broker. Its log must not be such a file.
SURVIVING_THE_LIMIT = "sh", "-c", 'trap "" XFSZ; exec "$@" 2>&1', "sh"

WITH_COMMANDS = (
    *("producer-restart", "producer-write", "producer-emptied-log"),
    *("group-restart", "group-write", "group-deleted", "transaction-restart"),
)
# The whole broker has no configs for groups.
STANDALONE = ("group-config",)
# They have no groups, transactions or leader epochs, and cannot delete anything.
SMALL_HOST = (
    *("group", "transaction", "fetch-leader-epoch", "fetch-session-recreated", "fetch-deleted", "fetch-log-start"),
    *("producer-recreated", "producer-other-topic", "producer-emptied-log"),
)
STRICT = (
    *("producer-damaged-batch", "producer-late-topic", "producer-restart-five", "producer-restart-old"),
    "group-restart-downgrade",
)


@dataclass(frozen=True)
class Subject:
    """A running broker, and how the program is called for it."""

    address: str
    # By the option that runs each.
    commands: Mapping[str, Callable[[], object]]
    # The starts of the names of all checks that are skipped.
    skips: Sequence[str] = ()
    options: Sequence[str] = ("--strict",)

    def stop(self) -> None:
        """Does nothing: the broker is killed when the scenario ends."""


def limit_files(process: Process, size: int) -> None:
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


class Server:
    """An example program at an address that it keeps. Its arguments may have `{port}` and `{data}`."""

    def __init__(self, path: Path, log: Path, *arguments: str) -> None:
        (port,), data = free_ports(1), directory(WORK, "check")
        self.address, self._log = f"127.0.0.1:{port}", log
        self._command = [*SURVIVING_THE_LIMIT, str(path), *(it.format(port=port, data=data) for it in arguments)]
        self._start()

    def _start(self) -> None:
        self._process = Process("the broker", self._command, self._log, logged=True, is_server=True)
        deadline = time.monotonic() + START_SECONDS
        while not self._process.until(deadline).startswith("listening on"):
            pass

    def restart(self) -> None:
        self._process.kill()
        self._start()

    def commands(self, *, stops_at_failure: bool = False) -> dict[str, Callable[[], object]]:
        def resume() -> None:
            limit_files(self._process, resource.RLIM_INFINITY)

        return {
            "--restart": self.restart,
            "--fail-writes": lambda: limit_files(self._process, 0),
            "--resume-writes": self.restart if stops_at_failure else resume,
        }


def broker(path: Path, log: Path) -> Subject:
    server = Server(path, log, "--listen={port}", "--data-dir={data}")
    return Subject(server.address, server.commands())


def on_directory(log: Path) -> Subject:
    server = Server(program("diskless"), log, "--listen=127.0.0.1:{port}", "--store={data}")
    return Subject(server.address, server.commands(), STANDALONE)


def exactly_once(log: Path) -> Subject:
    server = Server(program("exactly-once"), log, "--data-dir={data}", "{port}")
    return Subject(server.address, server.commands(stops_at_failure=True), STANDALONE)


def test_broker(log: Path) -> Subject:
    server = TestBroker(log)

    def resume() -> None:
        # The test broker takes a failure that no request has met for a mistake of its test.
        wait("a request to the storage has failed", lambda: server.do("storage-failures") != ["0"])
        server.do("restore-storage")

    commands = {
        "--restart": partial(server.do, "restart"),
        "--fail-writes": partial(server.do, "fail-storage"),
        "--resume-writes": resume,
    }
    return Subject(server.address, commands, STANDALONE)


def memory(log: Path) -> Subject:
    server = Server(build("memory"), log, "{port}")
    return Subject(server.address, {}, (*SMALL_HOST, *WITH_COMMANDS))


def objects(log: Path) -> Subject:
    server = Server(build("objects"), log, "{data}", "{port}")
    return Subject(server.address, server.commands(), (*SMALL_HOST, "fetch-unknown-topic-id"))


def stored_groups(log: Path) -> Subject:
    server = Server(build("stored_groups"), log, "{data}", "{port}")
    # It lists Produce and Fetch, but has no records. It has no configs for groups.
    return Subject(server.address, server.commands(), ("group-config",), ("--strict", "--only=group"))


def kafka(log: Path) -> Subject:
    node = KafkaNode(WORK / "check", log)

    def restart(number: signal.Signals) -> None:
        node.process.signal(number)
        node.process.ended(START_SECONDS)
        node.start()

    commands = {
        # After a clean shutdown, Kafka has only what its snapshots keep.
        "--restart": partial(restart, signal.SIGTERM),
        "--fail-writes": lambda: limit_files(node.process, 0),
        # Kafka halts at a failed write.
        "--resume-writes": partial(restart, signal.SIGKILL),
    }
    return Subject(node.address, commands, STRICT, options=())


def cluster(path: Path, log: Path) -> Subject:
    """Three example brokers under Kafka's controller."""
    data = Path(directory(WORK, "check"))
    controller = start_controller(data / "controller", log.with_suffix(".controller.log"))

    def start(node_id: int) -> Broker:
        flags = f"--controllers={controller}", "--cluster-id=clients", "--config=offsets.topic.num.partitions=3"
        own = f"--id={node_id}", f"--data-dir={data / str(node_id)}"
        return Broker(path, log.with_suffix(f".{node_id}.log"), *flags, *own)

    nodes = [start(node_id) for node_id in (11, 12, 13)]
    return Subject(nodes[0].address, {}, WITH_COMMANDS)


def run_scenarios(run_scenario: Callable[..., None], path: Path, turn: int | None, *, has_kafka: bool) -> None:
    """`kafka-coordination-check` passes on each example broker, with only the skips that `check.py` lists. Turn 1 also
    runs it on Kafka, and on a cluster of three.
    """
    # `path` is that of the example broker.
    starts = {
        "broker": partial(broker, path),
        "diskless": on_directory,
        "exactly-once": exactly_once,
        "test-broker": test_broker,
        "memory": memory,
        "objects": objects,
        "stored-groups": stored_groups,
    }
    if has_kafka and (turn is None or turn % TURNS == KAFKA_TURN):
        starts |= {"kafka": kafka, "cluster": partial(cluster, path)}
    for name, start in starts.items():
        run_scenario(PREFIX + name, passes, start=start)


@contextmanager
def as_shell_commands(commands: Mapping[str, Callable[[], object]]) -> Iterator[list[str]]:
    """Yields the options for these commands. Each shell command asks this process, through two named pipes."""
    with TemporaryDirectory() as folder:
        requests, statuses = Path(folder, "requests"), Path(folder, "statuses")
        os.mkfifo(requests)
        os.mkfifo(statuses)

        def serve() -> None:
            while option := requests.read_text().strip():
                status = 1
                try:
                    commands[option]()
                    status = 0
                finally:
                    statuses.write_text(str(status))

        server = threading.Thread(target=serve, daemon=True)
        server.start()
        ask = f'>{shlex.quote(str(requests))} && exit "$(cat {shlex.quote(str(statuses))})"'
        try:
            yield [f"{option}=printf %s {option} {ask}" for option in commands]
        finally:
            # An empty request ends the thread, unless an error has ended it.
            with suppress(OSError):
                os.close(os.open(requests, os.O_WRONLY | os.O_NONBLOCK))


def passes(report: Report, subject: Subject, launcher: Launcher) -> None:
    path = str(build("check"))
    listed = subprocess.run([path, "--list", *subject.options], stdout=subprocess.PIPE, text=True, check=True)
    selected = [line.split()[0] for line in listed.stdout.splitlines()]
    outcomes: dict[str, list[tuple[str, str]]] = defaultdict(list)
    with as_shell_commands(subject.commands) as options:
        process = Process("the check", [path, subject.address, *subject.options, *options], launcher.log("check"))
        while not COUNTS.fullmatch(line := process.until(time.monotonic() + LINE_SECONDS)):
            if found := RESULT.fullmatch(line):
                outcomes[found[2]].append((found[1], found[3]))
    strays = sorted(set(selected) ^ set(outcomes))
    report.check("the lines are those of the selected checks", bool(selected) and not strays, strays)
    for name in selected:
        wanted = "skip" if name.startswith(tuple(subject.skips)) else "ok"
        report.check(f"{name}: {wanted}", [outcome for outcome, _ in outcomes[name]] == [wanted], outcomes[name])
    status = process.ended(START_SECONDS)
    report.check("the program exits with 0", status == 0, f"{status}: {process.last_output()}")
