"""An unmodified Apache Kafka controller, formatted with Kafka's storage tool."""

import time

import java
from node import Node
from process import Died, Process

START_SECONDS = 60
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
