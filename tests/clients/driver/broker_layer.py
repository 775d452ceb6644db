"""`examples/broker_layer`, as one broker and as two: the strict check, and exactly-once copies through kills."""

import socket
import struct
import subprocess
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import check
from exactly_once import read_committed
from hosts import directory
from kinds import CONFLUENT, JAVA, WORK, Kind
from launcher import Launcher
from ports import free_ports
from process import Process
from programs import build
from report import Report
from restart import ABORTED, INPUTS, OPEN, PARTITIONS, Pipeline, output, records
from scenarios import consume

# It has no configs for groups, adds no partitions, and deletes neither topics nor records.
SKIPS = (
    *("producer-recreated-topic", "producer-other-topic", "producer-emptied-log"),
    *("fetch-deleted-topic", "fetch-log-start", "fetch-session-recreated"),
    *("group-recreated-topic", "group-new-partition", "group-config"),
    "transaction-deleted-records",
)
DOWN_SECONDS = 1
RECORDS = 300
FEW_DESCRIPTORS = 64


class Brokers:
    """The brokers of one cluster, each with a directory of its own."""

    def __init__(self, count: int, log: Path, descriptors: int | None = None) -> None:
        self._limit = ["sh", "-c", f'ulimit -n {descriptors}; exec "$@"', "sh"] if descriptors else []
        self._program, self._log = str(build("broker_layer", "codecs,wire")), log
        self._ports, self._data = [str(port) for port in free_ports(count)], Path(directory(WORK, log.stem))
        self._processes: dict[int, Process] = {}
        self.addresses = [f"127.0.0.1:{port}" for port in self._ports]
        self.address = ",".join(self.addresses)
        self._data.mkdir(parents=True)
        for node in range(count):
            subprocess.run(self._command("format", node), check=True, timeout=check.START_SECONDS)
            self._start(node)

    def _command(self, action: str, node: int) -> list[str]:
        return [self._program, action, str(self._data / str(node)), str(node), *self._ports]

    def _start(self, node: int) -> None:
        command = [*check.SURVIVING_THE_LIMIT, *self._limit, *self._command("run", node)]
        log = self._log.with_suffix(f".{node}.log")
        self._processes[node] = Process(f"broker {node}", command, log, logged=True, is_server=True)
        self.wait_for_line(node, "listening on")

    def wait_for_line(self, node: int, text: str) -> None:
        deadline = time.monotonic() + check.START_SECONDS
        while text not in self._processes[node].until(deadline):
            pass

    def restart(self) -> None:
        for process in self._processes.values():
            process.kill()
        for node in self._processes:
            self._start(node)

    def fail_writes(self) -> None:
        for process in self._processes.values():
            check.limit_files(process, 0)

    @contextmanager
    def killed(self, node: int) -> Iterator[None]:
        """Kills a broker before the block, and starts it again while the block runs."""

        def start_later() -> None:
            time.sleep(DOWN_SECONDS)
            self._start(node)

        self._processes[node].kill()
        with ThreadPoolExecutor() as pool:
            started = pool.submit(start_later)
            yield
            started.result()

    def stop(self) -> None:
        """Does nothing: the brokers are killed when the scenario ends."""


def subject(count: int, log: Path) -> check.Subject:
    brokers = Brokers(count, log)
    # A broker stops at a failed write.
    commands = {"--restart": brokers.restart, "--fail-writes": brokers.fail_writes, "--resume-writes": brokers.restart}
    return check.Subject(brokers.addresses[-1], commands, SKIPS)


def copies(report: Report, brokers: Brokers, launcher: Launcher, kind: Kind) -> None:
    """For the Java client and confluent-kafka: on two brokers of `examples/broker_layer`, each is killed during writes,
    and before commits and an abort. Each input is copied once.

    Each topic has partitions on both brokers, and the two groups have different coordinators. So whichever broker is
    killed, it has partitions of the transaction, and once also its coordinator.
    """
    pipeline = Pipeline(launcher, kind, count=RECORDS)
    for node in (0, 1):
        for topic, protocol in ((OPEN, "classic"), (ABORTED, "consumer")):
            pipeline.send(topic)
            with brokers.killed(node):
                pipeline.write(topic)
            pipeline.copy(topic, protocol)
            if topic == ABORTED:
                with brokers.killed(node):
                    pipeline.copier.do("abort")
                pipeline.copy(topic, protocol)
            with brokers.killed(node):
                pipeline.commit()

    reader = launcher(kind)
    reader.do("committed")
    reader.do("assign", *(f"{output(topic)}:{PARTITIONS}" for topic in INPUTS))
    read_committed(report, kind, reader, INPUTS, {kind: pipeline.committed}, "that it has copied through the kills")
    for topic in INPUTS:
        reader.do("assign", f"{topic}:{PARTITIONS}")
        written = records(topic, 0, pipeline.written[topic])
        consume(report, f"the idempotent producer has written {topic} once and in order", reader, written)
    for client in (reader, pipeline.writer, pipeline.copier):
        client.quit()


def idle_connections(report: Report, brokers: Brokers, _: Launcher) -> None:
    """More clients connect than the broker has descriptors. The first one then makes it write to a file."""
    host, port = brokers.address.split(":")
    with ExitStack() as connections:
        first, *_idle = (
            connections.enter_context(socket.create_connection((host, int(port)), check.START_SECONDS))
            for _ in range(FEW_DESCRIPTORS + 1)
        )
        brokers.wait_for_line(0, "a connection is refused")
        # `InitProducerId` in version 0, without a client id, for the transactional id "a".
        request = struct.pack(">hhihh1si", 22, 0, 1, -1, 1, b"a", 60_000)
        first.sendall(struct.pack(">i", len(request)) + request)
        # The error code follows the length, the correlation id and the throttle time.
        response = connections.enter_context(first.makefile("rb")).read(14)
    report.check("idle connections leave the broker descriptors for its files", response[12:] == b"\0\0", response)


def run_scenarios(run_scenario: Callable[..., None], kinds: Collection[Kind]) -> None:
    for count in (1, 2):
        run_scenario(f"{check.PREFIX}broker-layer-{count}", check.passes, start=partial(subject, count))
    run_scenario(
        "host-broker-layer-descriptors", idle_connections, start=partial(Brokers, 1, descriptors=FEW_DESCRIPTORS)
    )
    for kind in (JAVA, CONFLUENT):
        if kind in kinds:
            run_scenario(f"host-broker-layer-{kind.name}", copies, kind, start=partial(Brokers, 2))
