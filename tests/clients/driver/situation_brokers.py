"""The brokers of the situations, and the faults that each of them can have."""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import diskless
import standalone
import stored
from broker import Broker
from hosts import directory
from kafka import KafkaNode, start_controller
from kinds import JAVA, WORK
from process import Process
from refusals import LEADER, OTHER, Error

KAFKA, DISKLESS, EXAMPLE = "kafka", "diskless", "broker"
# `diskless` creates a topic on request, with this many partitions, and checks retention every ten seconds. The other
# brokers are told to do the same.
PARTITIONS = standalone.DEFAULT_PARTITIONS
CONFIGS = (
    "--config=auto.create.topics.enable=true",
    f"--config=num.partitions={PARTITIONS}",
    "--config=log.retention.check.interval.ms=10000",
)
# Kafka's own defaults, in place of the small ones of other scenarios.
KAFKA_CONFIGS = (f"--config=log.segment.bytes={1 << 30}",)
KAFKA_OPTIONS = "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"
# Acknowledged producers fill the default queue only by chance. This is the least memory that takes each request.
HALF_MEMORY = "--memory-mib", "512"
STORE_LATENCY_SECONDS = 0.1
# A longer pause would bring the clients' requests near their timeouts.
EXTRA_PAUSE_SECONDS, IDLE_SHARE = 5, 0.03


class Brokers:
    """The brokers of one scenario, which are killed when it ends."""

    address: str

    def create(self, topic: str, partitions: int, configs: dict[str, str] | None = None, **options: Any) -> None:
        """Kafka responds before it serves the topic, and some clients soon give up a record for an unknown one."""
        stored.create(self.address, topic, configs, partitions, **options)
        self.await_leaders(topic, partitions)

    def await_leaders(self, topic: str, partitions: int) -> None:
        for partition in range(partitions):
            diskless.wait(f"{topic} is served", partial(stored.leads, self.address, topic, partition))

    def stop(self) -> None:
        """Does nothing: they have no counters to report."""


class Node(Brokers):
    """One broker. Its storage pauses if its process does."""

    def __init__(self, broker: Broker | KafkaNode | standalone.Example) -> None:
        self._broker = broker
        self.address, self.crash, self.start = broker.address, broker.crash, broker.start

    @contextmanager
    def paused(self) -> Iterator[None]:
        self._broker.process.signal(signal.SIGSTOP)
        yield
        self._broker.process.signal(signal.SIGCONT)

    unwritable = paused


class DisklessOnS3(Brokers):
    """`diskless` on a slow store, whose puts can pause or fail while the broker runs."""

    def __init__(self, log: Path) -> None:
        self._s3 = diskless.S3(log.with_suffix(".minio.log"), STORE_LATENCY_SECONDS)
        store = f"s3://{diskless.BUCKET}/a"
        command = diskless.command(standalone.program(DISKLESS), self._s3.environment, store, *HALF_MEMORY)
        self._process = Process("the broker", command, log, is_server=True)
        self.address = f"127.0.0.1:{diskless.listen_port(self._process)}"

    @contextmanager
    def paused(self) -> Iterator[None]:
        self._s3.accepts_puts.clear()
        yield
        # A slow machine needs longer to fill the broker, which is idle from then on.
        for _ in range(EXTRA_PAUSE_SECONDS):
            before = self._process.processor_seconds()
            time.sleep(1)
            if self._process.processor_seconds() < before + IDLE_SHARE:
                break
        self._s3.accepts_puts.set()

    @contextmanager
    def unwritable(self) -> Iterator[None]:
        self._s3.refuses_puts = True
        yield
        self._s3.refuses_puts = False


def node(broker: str, program: Path | None, log: Path) -> Node:
    data = Path(directory(WORK, f"situations/{log.stem}"))
    if broker == KAFKA:
        return Node(KafkaNode(data, log, *CONFIGS, *KAFKA_CONFIGS, options=KAFKA_OPTIONS))
    if broker == EXAMPLE:
        return Node(Broker(program, log, f"--data-dir={data}", *CONFIGS))
    return Node(standalone.Example(DISKLESS, log))


class Replicas(Brokers):
    """Kafka's controller and two brokers of one kind. The follower goes down once the topics exist."""

    def __init__(self, broker: str, program: Path | None, log: Path) -> None:
        # Its jars have the controller.
        JAVA.install()
        data = Path(directory(WORK, f"situations/{log.stem}"))
        controller = start_controller(data / "controller", log.with_suffix(".controller.log"))

        def start(node_id: int, log: Path) -> Broker | KafkaNode:
            if broker == KAFKA:
                return KafkaNode(data / str(node_id), log, joining=(node_id, controller))
            flags = f"--id={node_id}", f"--data-dir={data / str(node_id)}", f"--controllers={controller}"
            return Broker(program, log, *flags, "--cluster-id=clients")

        self.address = start(LEADER, log).address
        self._follower = start(OTHER, log.with_suffix(".other.log"))

    def prepare(self, topics: list[str]) -> None:
        """Each topic has a twin for probes, which follows it in each change."""
        for topic in topics:
            for name in (topic, _twin(topic)):
                self.create(name, 1, replicas=(LEADER, OTHER))
        self._follower.crash()
        for topic in topics:
            with self.too_few(topic):
                pass

    @contextmanager
    def too_few(self, topic: str) -> Iterator[None]:
        self._require(topic, 2, Error.NOT_ENOUGH_REPLICAS)
        yield
        self._require(topic, 1, 0)

    def _require(self, topic: str, replicas: int, error: int) -> None:
        for name in (topic, _twin(topic)):
            stored.set_config(self.address, name, "min.insync.replicas", str(replicas))
        diskless.wait(f"{topic} needs {replicas} replicas", lambda: stored.probe(self.address, _twin(topic)) == error)


def _twin(topic: str) -> str:
    return f"{topic}-probes"
