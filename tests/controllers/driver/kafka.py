"""Unmodified Apache Kafka nodes: a controller, formatted with Kafka's storage tool, and a broker."""

import time

import java
from cluster import Cluster, wait
from identity import LISTENER
from node import Node
from ports import free_ports
from process import Died, Process

START_SECONDS = 60
BROKER_SECONDS = 120
STARTED = "Kafka Server started"


class KafkaController(Node):
    # The exit code of a JVM after SIGTERM, even if the shutdown was clean.
    exit_code = 143

    registers = True

    # A snapshot is taken every few seconds. The log before it is deleted at the next retention check, every 60 s.
    # Kafka's fetch timeout is longer than the example's, so that the example does not win the election.
    configs = {
        "metadata.log.max.snapshot.interval.ms": 4000,
        "metadata.max.retention.ms": 1,
        "controller.quorum.fetch.timeout.ms": 3000,
    }

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._starts_before = 0
        self._write_properties(self.configs)

    def format(self, initial=()):
        """Formats the storage. Without `initial` or static voters, it is formatted as a node that joins later."""
        how = []
        if initial:
            how = ["--initial-controllers", ",".join(identity.initial for identity in initial)]
        elif not self.contact.static:
            how = ["--no-initial-controllers"]
        java.tool("kafka.tools.StorageTool", "format", "-t", self.cluster, "-c", self.properties, *how)
        self._read_directory_id()

    def start(self):
        self._starts_before = self.log.read_text(errors="replace").count(STARTED) if self.log.exists() else 0
        command = java.command("kafka.Kafka", self.properties)
        self._process = Process(f"controller {self.id}", command, self.log, is_server=True)

    def fill(self, cluster):
        """Writes records until there is a snapshot."""
        cluster.snapshot()

    def enable_auto_join(self):
        """Makes the node add itself to the voter set from its next start on."""
        self._write_properties({"controller.quorum.auto.join.enable": "true"})

    def delay_elections(self, is_delayed=True):
        """Sets the election timeout for the next start: if `is_delayed`, so long that the node starts no election."""
        self._write_properties({"controller.quorum.election.timeout.ms": 60_000 if is_delayed else 1_000})

    def await_started(self):
        """Waits until the node logs that it has started."""
        deadline = time.monotonic() + START_SECONDS
        while self.log.read_text(errors="replace").count(STARTED) == self._starts_before:
            if time.monotonic() > deadline or not self.running():
                raise Died(f"controller {self.id} did not start; {self._process.last_output()}")
            time.sleep(0.1)

    def status(self):
        """Returns None: in Kafka only the leader describes the quorum."""
        return None


class KafkaBroker:
    def __init__(self, cluster: Cluster, broker: int) -> None:
        """Starts the broker."""
        (self.port,) = free_ports(1)
        data = cluster.directory / f"broker-{broker}"
        data.mkdir()
        (data / "meta.properties").write_text(f"version=1\ncluster.id={cluster.id}\nnode.id={broker}\n")
        properties = {
            "process.roles": "broker",
            "node.id": broker,
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "controller.listener.names": LISTENER,
            "controller.quorum.bootstrap.servers": ",".join(node.identity.address for node in cluster.nodes.values()),
            "log.dirs": data,
            "log.cleaner.dedupe.buffer.size": 2 << 20,
        }
        file = data.with_suffix(".properties")
        file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        self._log = data.with_suffix(".log")
        self.process = Process(f"broker {broker}", java.command("kafka.Kafka", file), self._log, is_server=True)

    def await_logged(self, text: str) -> None:
        what = f"{self.process.name} logs '{text}'"
        wait(what, lambda: text in self._log.read_text(errors="replace"), BROKER_SECONDS)
