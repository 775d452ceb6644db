"""A running cluster, and admin operations on it with Kafka's tools."""

import base64
import json
import re
import socket
import uuid
from collections.abc import Iterable
from contextlib import AbstractContextManager
from functools import cached_property
from pathlib import Path

import java
import wire
from causes import Cause, causing
from nodes import Broker, Configs, Controller, ExampleBroker, KafkaBroker, Site, wait

INTERNAL = ("__consumer_offsets", "__transaction_state")


def new_uuid() -> str:
    """A random UUID in Kafka's Base64 format. It never starts with a dash, which would look like an option."""
    return "A" + base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")[1:]


def small_internal_topics(replicas: int) -> Configs:
    """The broker configs for internal topics of three partitions."""
    configs: Configs = {}
    for prefix in ("transaction.state.log", "share.coordinator.state.topic"):
        configs[f"{prefix}.min.isr"] = min(replicas, 2)
    for prefix in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
        configs |= {f"{prefix}.num.partitions": 3, f"{prefix}.replication.factor": replicas}
    return configs


class Cluster:
    def __init__(self, site: Site, program: Path, controllers: int = 1, configs: Configs | None = None) -> None:
        """Formats and starts the controllers, with these configs."""
        self.site, self.program = site, program
        self.controllers = [Controller(site, node_id, configs or {}) for node_id in range(1, controllers + 1)]
        self.brokers: list[Broker] = []
        site.controllers = ",".join(node.address for node in self.controllers)
        voters = ",".join(f"{node.id}@{node.address}:{new_uuid()}" for node in self.controllers)
        for node in self.controllers:
            node.format("--initial-controllers", voters, *self._format_options())
        for node in self.controllers:
            node.start()
        for node in self.controllers:
            node.wait_started()

    def _format_options(self) -> list[str]:
        return []

    def add(self, kafka: tuple[int, ...] = (), ours: tuple[int, ...] = ()) -> list[Broker]:
        """Starts brokers with these ids."""
        added: list[Broker] = [KafkaBroker(self.site, node_id) for node_id in kafka]
        added += [ExampleBroker(self.site, node_id, self.program) for node_id in ours]
        return self.start(added)

    def start(self, added: list[Broker]) -> list[Broker]:
        for broker in added:
            broker.start()
        for broker in added:
            broker.wait_started()
        self.brokers += added
        self.await_in_sync()
        return added

    @property
    def servers(self) -> str:
        return ",".join(broker.address for broker in self.brokers)

    @property
    def tools(self) -> java.Tools:
        return self.site.tools

    @cached_property
    def load(self) -> java.Load:
        return java.Load(self.site.directory, self.servers)

    def tool(self, name: str, *arguments: object, via: Broker | None = None) -> str:
        """Runs one of Kafka's tools, by default against the broker that was added last."""
        server = "--bootstrap-server", (via or self.brokers[-1]).address
        # Only this tool takes the server after its subcommand.
        words = (*arguments, *server) if name == "cluster" else (*server, *arguments)
        with causing(*[Cause.NEW_LEADER] if {"--create", "--execute"} & set(map(str, arguments)) else []):
            return self.tools(name, *words)

    def replacing_leaders(self, partitions: Iterable[wire.Partition]) -> AbstractContextManager[None]:
        """Records the causes of a block that gives these partitions other leaders."""
        leaders = {it.leader for it in partitions}
        return causing(*{cause for it in self.brokers if it.id in leaders for cause in it.replacement})

    def json_file(self, content: object) -> Path:
        file = self.site.directory / "request.json"
        file.write_text(json.dumps(content))
        return file

    def admin_configs(self) -> Configs:
        """The configs with which a tool logs in."""
        return {}

    def connect(self, broker: Broker) -> socket.socket:
        return socket.create_connection(("127.0.0.1", broker.port), 10)

    def metadata_of(self, broker: Broker) -> wire.Metadata:
        return wire.metadata(self.connect(broker))

    def metadata(self) -> wire.Metadata:
        """The metadata, once all brokers report the same."""

        def agreed() -> wire.Metadata | None:
            first, *others = map(self.metadata_of, self.brokers)
            return first if all(other == first for other in others) else None

        return wait("all brokers have the same metadata", agreed)

    def await_in_sync(self) -> wire.Metadata:
        """Waits until all brokers are unfenced, and all ISRs are full."""

        def in_sync() -> wire.Metadata | None:
            metadata = self.metadata()
            is_whole = set(metadata.brokers) == {broker.id for broker in self.brokers}
            return metadata if is_whole and all(it.is_in_sync for it in metadata.partitions.values()) else None

        return wait("all replicas are in sync", in_sync)

    def create(self, topic: str, *configs: str, replicas: list[list[int]] | None = None) -> None:
        """Creates a topic. By default every broker has a replica of each partition, and leads one partition."""
        ids = [broker.id for broker in self.brokers]
        replicas = replicas or [ids[first:] + ids[:first] for first in range(len(ids))]
        assignment = ",".join(":".join(map(str, it)) for it in replicas)
        options = (word for config in configs for word in ("--config", config))
        self.tool("topics", "--create", "--topic", topic, "--replica-assignment", assignment, *options)
        wait(f"{topic} exists", lambda: self.await_in_sync().of(topic))

    def topic_ids(self) -> dict[str, str]:
        return dict(re.findall(r"Topic: (\S+)\s+TopicId: (\S+)", self.tool("topics", "--describe")))

    def reassign(self, replicas: list[int], *topics: str, only: int | None = None) -> None:
        """Moves the partitions of these topics, or `only` that one, to these brokers. The first becomes the leader."""
        before = {key: state for key, state in self.metadata().of(*topics).items() if only in (None, key[1])}
        partitions = [{"topic": topic, "partition": index} for topic, index in before]
        plan = self.json_file({"version": 1, "partitions": [it | {"replicas": replicas} for it in partitions]})

        def states() -> list[wire.Partition]:
            return [state for key, state in self.await_in_sync().partitions.items() if key in before]

        with self.replacing_leaders(before.values()):
            self.tool("reassign-partitions", "--execute", "--reassignment-json-file", plan)
            wait(f"{topics} are on {replicas}", lambda: all(it.replicas == replicas for it in states()))
            if any(it.leader != replicas[0] for it in states()):
                self.elect_preferred("--path-to-json-file", self.json_file({"partitions": partitions}))
            wait(f"{replicas[0]} leads {topics}", lambda: all(it.leader == replicas[0] for it in states()))

    def elect_preferred(self, *partitions: object) -> None:
        """On a slow machine a preferred replica can drop out of its ISR just before. The election is then repeated."""

        def is_elected() -> bool:
            try:
                self.tool("leader-election", "--election-type", "preferred", *partitions)
            except java.Failed as error:
                if "PreferredLeaderNotAvailable" not in str(error):
                    raise
                return False
            return True

        wait("the preferred replicas are elected", is_elected)

    def move_leadership(self, leader: Broker, *topics: str) -> None:
        self.reassign([leader.id, *(broker.id for broker in self.brokers if broker is not leader)], *topics)

    def await_progress(self, *clients: str) -> None:
        """Waits until each of these clients has processed more records."""
        for name, before in [(name, self.load.done(name)) for name in clients]:
            wait(f"{name} makes progress", lambda name=name, before=before: self.load.done(name) > before + 20)
