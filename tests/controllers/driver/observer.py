"""The example observer follows Kafka's controllers while Kafka's tools change topics."""

import json
import socket
import struct
from dataclasses import dataclass, field

import java
import metadata
from cluster import Cluster, wait
from kafka import STARTED, KafkaBroker
from process import Process
from programs import build
from report import Report

BROKERS = (11, 12)
TOPICS = "org.apache.kafka.tools.TopicCommand"
REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


@dataclass
class Image:
    """The alive brokers, and the leader, replicas and ISR of each partition by topic and index."""

    brokers: set[int] = field(default_factory=set)
    partitions: dict[tuple[str, int], tuple[int, list[int], list[int]]] = field(default_factory=dict)


class Observer:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self._log = cluster.directory / f"{name}.log"
        addresses = ",".join(node.identity.address for node in cluster.nodes.values())
        Process(name, [str(build("observer", "cluster,wire")), cluster.id, addresses], self._log, logged=True)

    def lines(self) -> list[str]:
        return self._log.read_text().split("\n")[:-1]

    def image(self) -> Image:
        """Returns the image that results from all changes that the observer has printed."""
        image = Image()
        for line in self.lines():
            match line.replace(", ", ",").split():
                case ["broker", broker, state]:
                    (image.brokers.add if state == "alive" else image.brokers.discard)(int(broker))
                case ["topic", name, "deleted", _]:
                    image.partitions = {key: state for key, state in image.partitions.items() if key[0] != name}
                case ["partition", name, index, "leader", leader, "replicas", replicas, "isr", isr]:
                    image.partitions[name, int(index)] = int(leader), json.loads(replicas), json.loads(isr)
        return image


def image_of_broker(port: int) -> Image:
    """A broker's response to version 1 of Metadata for all topics."""
    with socket.create_connection(("127.0.0.1", port), timeout=30) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">ihhihi", 14, 3, 1, 0, -1, -1))

        def number(size: int = 4) -> int:
            return int.from_bytes(stream.read(size), "big", signed=True)

        def string() -> str:
            return stream.read(max(number(2), 0)).decode()

        def numbers() -> list[int]:
            return [number() for _ in range(number())]

        image = Image()
        _length, _correlation_id = number(), number()
        for _ in range(number()):
            broker, _host, _port, _rack = number(), string(), number(), string()
            image.brokers.add(broker)
        _controller = number()
        for _ in range(number()):
            _error, name, _is_internal = number(2), string(), number(1)
            for _ in range(number()):
                _error, index = number(2), number()
                image.partitions[name, index] = number(), numbers(), numbers()
        return image


def observer(report: Report, cluster: Cluster) -> None:
    """The example `observer` follows three of Kafka's controllers while `kafka-topics` and `kafka-reassign-partitions`
    create, grow, reassign and delete a topic on two of Kafka's brokers. The active controller is killed on the way, and
    a second observer starts from a snapshot. After each step, the changes that the observers printed add up to a
    broker's Metadata response.
    """
    first = Observer(cluster, "observer")
    cluster.start()
    brokers = [KafkaBroker(cluster, broker) for broker in BROKERS]
    for broker in brokers:
        broker.await_logged(STARTED)
    port = brokers[0].port
    expected: dict[tuple[str, int], list[int]] = {}

    def tool(name: str, *arguments: object) -> None:
        java.tool(name, "--bootstrap-server", f"127.0.0.1:{port}", *arguments)

    def check(what: str, of: Observer = first) -> None:
        def agree() -> bool:
            image = of.image()
            replicas = {key: state[1] for key, state in image.partitions.items()}
            return replicas == expected and image.brokers == set(BROKERS) and image == image_of_broker(port)

        report.check(f"{what}: the observer's image equals a broker's Metadata", wait(f"{what} is observed", agree))

    tool(TOPICS, "--create", "--topic", "orders", "--replica-assignment", "11:12,12:11")
    expected |= {("orders", 0): [11, 12], ("orders", 1): [12, 11]}
    check("a new topic")

    tool(TOPICS, "--alter", "--topic", "orders", "--partitions", 3, "--replica-assignment", "11:12,12:11,12:11")
    expected["orders", 2] = [12, 11]
    check("a new partition")

    leader = wait("there is a leader", cluster.quorum).leader
    cluster.nodes[leader].kill()
    successor = cluster.await_quorum("another controller leads", lambda quorum: quorum.leader != leader).leader
    announced = f"controller {successor} is active"
    found = wait(announced, lambda: any(line.startswith(announced) for line in first.lines()))
    report.check("the observer finds the next active controller", found)

    plan = cluster.directory / "reassignment.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 1, "replicas": [11]}]}))
    tool(REASSIGN, "--execute", "--reassignment-json-file", plan)
    expected["orders", 1] = [11]
    check("a reassignment after a failover")

    end = wait("there is a leader", cluster.quorum).high_watermark
    directory = cluster.nodes[successor].metadata
    wait("a snapshot has the topic", lambda: any(metadata.offset(it) >= end for it in metadata.snapshots(directory)))
    second = Observer(cluster, "second-observer")
    check("a start from a snapshot", second)
    report.check("the second observer loads a snapshot", any(it.startswith("snapshot at") for it in second.lines()))

    tool(TOPICS, "--delete", "--topic", "orders")
    expected.clear()
    check("a deletion")
    check("a deletion after a snapshot", second)
