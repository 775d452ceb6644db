"""Idempotent producers through each retriable refusal: every record is delivered, and stored once and in order.

A refusal harms only if its cause has ended when the next batch in flight arrives. A proxy makes sure of that.
"""

import json
import queue
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from enum import IntEnum
from functools import partial
from pathlib import Path
from struct import pack, unpack_from
from urllib.request import urlopen

import stored
from broker import Broker
from client import Batch, Client, Failed, difference
from diskless import WAIT_SECONDS, Brokers, wait
from hosts import PRODUCE, LossyProxy, directory
from kafka import start_controller
from kinds import WORK, Kind
from launcher import Launcher
from ports import free_ports
from report import Report
from scenarios import MAX_POLLS
from tools import Tools

# A producer's first record goes to a third partition, which gives it the topic's metadata.
PARTITIONS = 2
RECORDS = 2 * PARTITIONS
# A value above `batch.size` has a batch of its own. librdkafka pipelines only batches of few records.
PADDING = "x" * 5000
FILLER = "filler"
# More than the queue of `diskless` holds.
OVERFLOW_MB = 80
LEADER, OTHER = 11, 12
# The tagged field `current_leader` of a Produce response: its tag and size, a broker and an epoch.
OTHER_AS_LEADER = re.compile(re.escape(pack(">bbi", 0, 9, OTHER)) + b".{4}", re.DOTALL)
NO_LEADER = pack(">bbii", 0, 9, -1, -1)

# While it is entered, the broker refuses the batches of the clients' topics.
Fault = Callable[[], AbstractContextManager[None]]


class Error(IntEnum):
    UNKNOWN_TOPIC_OR_PARTITION = 3
    NOT_LEADER_OR_FOLLOWER = 6
    NOT_ENOUGH_REPLICAS = 19
    KAFKA_STORAGE_ERROR = 56
    UNKNOWN_TOPIC_ID = 100


def first_error_position(version: int, response: bytes) -> int:
    """In a flexible Produce response, the first partition's error follows the topic's id or name, and the index."""
    return 15 + (16 if version >= 13 else response[10])


def first_error(version: int, response: bytes) -> int:
    return unpack_from(">h", response, first_error_position(version, response))[0]


class HoldingProxy(LossyProxy):
    """Delays a connection's first refusal, and the requests behind it, until it is released.

    It loses the first success that follows a second error, which may have made the client start a new epoch.
    """

    def __init__(self) -> None:
        self.refusals: queue.Queue[int] = queue.Queue()
        self.errors = 0
        self.is_open, self._connection = threading.Event(), threading.local()
        self.is_open.set()
        super().__init__(0)

    def _forwarded(self, request: bytes, response: bytes) -> bytes:
        api, version = unpack_from(">hh", request, 4)
        if api != PRODUCE:
            return response
        error = first_error(version, response)
        self.errors += bool(error)
        errors = getattr(self._connection, "errors", 0)
        if error and not self.is_open.is_set():
            self.refusals.put(error)
            self.is_open.wait()
            errors = 0
            # The hint is stale by now. librdkafka can stall if it moves a partition away and back at once.
            response = OTHER_AS_LEADER.sub(NO_LEADER, response)
        self._connection.errors = errors + bool(error)
        is_lost = not error and errors >= 2
        self.lost += is_lost
        return b"" if is_lost else response


class Producers:
    """A producer of each client, with a topic of its own."""

    def __init__(self, report: Report, proxy: HoldingProxy, launcher: Launcher, kinds: Iterable[Kind]) -> None:
        self._report, self._proxy = report, proxy
        self.clients = [launcher(kind) for kind in kinds]
        self.topics: dict[str, Client] = {}
        self._sent = 0

    def create(self, topic: str) -> None:
        self.clients[0].do("create", topic, PARTITIONS + 1)

    def open(self, name: str, create: Callable[[str], None]) -> None:
        """Starts new producers, which know the leaders of new topics."""
        self.topics = {f"{name}-{client.kind.name}": client for client in self.clients}
        self._sent = 0
        for topic, client in self.topics.items():
            create(topic)
            client.do("open", "-")
            client.do("send", topic, PARTITIONS + 1, PARTITIONS, 1, "first")
            client.do("flush")

    def send(self) -> None:
        for topic, client in self.topics.items():
            client.do("send", topic, PARTITIONS, self._sent, RECORDS, PADDING)
        self._sent += RECORDS

    def refuse(self, what: str, fault: Fault, *errors: Error) -> None:
        """Each producer's next batch is refused, and the fault ends before the batches behind it arrive."""
        refusals = self._proxy.refusals = queue.Queue()
        try:
            with fault():
                self._proxy.is_open.clear()
                self.send()
                wait(f"each producer is refused for {what}", lambda: refusals.qsize() >= len(self.clients))
        finally:
            self._proxy.is_open.set()
        self._report.check(f"{what}: the producers were refused", set(refusals.queue) <= set(errors), refusals.queue)
        self.check(what)

    def refuse_twice(self, what: str, fault: Fault, error: Error) -> None:
        self.refuse(f"{what} at the first batch", fault, error)
        self.refuse(f"{what} at a later batch", fault, error)

    def refuse_unknown_topic(self, address: str) -> None:
        @contextmanager
        def unknown_topic() -> Iterator[None]:
            for topic in self.topics:
                stored.delete(address, topic)
            yield
            # `diskless` creates a topic when a client asks for it, with as many partitions.
            for topic in self.topics:
                stored.create(address, topic, partitions=PARTITIONS + 1, may_exist=True)

        self.open("unknown", self.create)
        self.refuse("an unknown topic", unknown_topic, Error.UNKNOWN_TOPIC_OR_PARTITION, Error.UNKNOWN_TOPIC_ID)

    def check(self, what: str) -> None:
        """`flush` fails if a record has expired."""
        for topic, client in self.topics.items():
            client.do("flush")
            client.do("assign", f"{topic}:{PARTITIONS}")
            records = client.do("poll", MAX_POLLS, self._sent) + client.do("poll", 20, 0)
            client.do("assign")
            records = [it._replace(value=it.value.removeprefix(PADDING)) for it in records]
            found = difference(records, Batch(topic, PARTITIONS, 0, self._sent, ""))
            self._report.check(f"{client.kind.name}: each record once and in order after {what}", not found, found)

    def close(self) -> None:
        self._report.check(f"{self._proxy.lost} responses were lost", self._proxy.lost > 0)
        for client in self.clients:
            client.quit()


def fill(address: str) -> None:
    """Writes to FILLER until the broker refuses a batch that is smaller than those of the clients."""
    for size in (1_000_000, 50_000, len(PADDING) // 2):
        if all(stored.accepts(address, FILLER, size) for _ in range(500)):
            raise Failed("the broker does not get full")


def await_room(address: str) -> None:
    wait("the broker has room", lambda: stored.accepts(address, FILLER, len(PADDING)))


class ProxiedBroker:
    """The example broker behind a `HoldingProxy`."""

    def __init__(self, program: Path, log: Path, *flags: str) -> None:
        self.proxy = HoldingProxy()
        self.address = f"127.0.0.1:{self.proxy.port}"
        self.broker = Broker(program, log, f"--advertised={self.address}", *flags)
        self.proxy.host_port = int(self.broker.address.rpartition(":")[2])

    def stop(self) -> None:
        """Does nothing: the broker is killed when the scenario ends."""


def of_single_node(report: Report, node: ProxiedBroker, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """For the Java client and confluent-kafka, idempotent and without transactions: the example broker has full
    storage, or lacks the topic.

    A proxy holds a refusal back until its cause has ended, so the next batch in flight finds the broker ready. It then
    loses a response. This hits a producer's first batch, and in a second round a later one. Each record is delivered,
    and stored once and in order.
    """
    producers, address = Producers(report, node.proxy, launcher, kinds), node.broker.address
    admin = producers.clients[0]
    stored.create(address, FILLER)

    @contextmanager
    def full_storage() -> Iterator[None]:
        fill(address)
        yield
        admin.do("delete", FILLER)
        stored.create(address, FILLER)
        await_room(address)

    producers.open("full", producers.create)
    producers.refuse_twice("full storage", full_storage, Error.KAFKA_STORAGE_ERROR)
    producers.refuse_unknown_topic(address)
    producers.close()


class Cluster(ProxiedBroker):
    """Kafka's controller and two example brokers. The proxy is in front of the one that the producers write to."""

    def __init__(self, program: Path, log: Path) -> None:
        (self._metrics_port,), data = free_ports(1), Path(directory(WORK, "refusals"))
        controller = start_controller(data / "controller", log.with_suffix(".controller.log"))

        def flags(node_id: int) -> tuple[str, ...]:
            own = f"--id={node_id}", f"--data-dir={data / str(node_id)}"
            # librdkafka's consumer looks for a group coordinator.
            offsets = "--config=offsets.topic.replication.factor=1", "--config=offsets.topic.num.partitions=1"
            return f"--controllers={controller}", "--cluster-id=clients", *own, *offsets

        super().__init__(program, log, *flags(LEADER), f"--metrics={self._metrics_port}")
        self.other = Broker(program, log.with_suffix(".other.log"), *flags(OTHER))

    def await_under_min_isr(self, partitions: int) -> None:
        def is_reached() -> bool:
            with urlopen(f"http://127.0.0.1:{self._metrics_port}/metrics", timeout=WAIT_SECONDS) as metrics:
                return f"under_min_isr_partitions {partitions}\n" in metrics.read().decode()

        wait(f"{partitions} partitions have too few replicas", is_reached)


def of_cluster(report: Report, cluster: Cluster, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """The same as `refusals-node`, in a cluster with Kafka's controller. The broker has too few replicas, or is not the
    leader.
    """
    tools, producers = Tools(launcher), Producers(report, cluster.proxy, launcher, kinds)

    def run(command: str, *lines: str) -> None:
        if (printed := tools.run(command, lines)) and printed[-1].startswith("exit"):
            raise Failed(f"{command}: {printed}")

    def create(replicas: str) -> Callable[[str], None]:
        assignment = ",".join([replicas] * (PARTITIONS + 1))
        return lambda topic: run(f"kafka-topics --create --topic {topic} --replica-assignment {assignment}")

    def move(broker: int) -> None:
        moved = [(topic, index) for topic in producers.topics for index in range(PARTITIONS + 1)]
        plan = [{"topic": topic, "partition": index, "replicas": [broker]} for topic, index in moved]
        command = "kafka-reassign-partitions --execute --additional --reassignment-json-file FILE"
        run(command, json.dumps({"version": 1, "partitions": plan}))
        leads = partial(stored.leads, cluster.broker.address)
        wait(f"{broker} leads", lambda: all(leads(*it) == (broker == LEADER) for it in moved))

    def set_min_isr(count: int) -> None:
        for topic in producers.topics:
            run(f"kafka-configs --alter --topic {topic} --add-config min.insync.replicas={count}")

    @contextmanager
    def other_leader() -> Iterator[None]:
        move(OTHER)
        yield
        move(LEADER)

    @contextmanager
    def too_few_replicas() -> Iterator[None]:
        """The follower stays down, since it could register again only after its session."""
        set_min_isr(2)
        cluster.await_under_min_isr(len(producers.topics) * (PARTITIONS + 1))
        yield
        set_min_isr(1)
        cluster.await_under_min_isr(0)

    producers.open("leader", create(f"{LEADER}"))
    producers.refuse_twice("another leader", other_leader, Error.NOT_LEADER_OR_FOLLOWER)
    producers.open("replicas", create(f"{LEADER}:{OTHER}"))
    cluster.other.stop()
    producers.refuse_twice("too few replicas", too_few_replicas, Error.NOT_ENOUGH_REPLICAS)
    producers.close()


def of_diskless(report: Report, brokers: Brokers, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """The same as `refusals-node`, on `diskless`, which leads all partitions. It lacks the topic, or has a put that
    keeps failing until the store recovers or the broker is killed. Its full queue must refuse nothing.
    """
    producers, s3 = Producers(report, brokers.proxy, launcher, kinds), brokers.s3
    address = f"127.0.0.1:{brokers.proxy.host_port}"
    stored.create(address, FILLER)

    producers.open("full", producers.create)
    errors = brokers.proxy.errors
    with ThreadPoolExecutor(OVERFLOW_MB) as threads:
        s3.accepts_puts.clear()
        fillers = [threads.submit(stored.probe, address, FILLER, 1_000_000) for _ in range(OVERFLOW_MB)]
        try:
            # On a slow machine the first put is overdue before the queue has all its bytes.
            limits = 'limit="queued_bytes_max"', 'limit="age of the oldest write"'
            wait("the queue is full", lambda: any(map(brokers.has_logged, limits)))
            producers.send()
            time.sleep(1)
        finally:
            s3.accepts_puts.set()
    producers.check("a full queue")
    codes = {it.result() for it in fillers}
    report.check("a full queue has refused nothing", codes == {0} and brokers.proxy.errors == errors, codes)
    producers.refuse_unknown_topic(address)
    producers.open("failed", producers.create)
    for is_killed, what in ((False, "a write that is repeated"), (True, "a write with an unknown outcome")):
        with brokers.failing_write(is_killed):
            producers.send()
        producers.check(what)
    producers.close()
