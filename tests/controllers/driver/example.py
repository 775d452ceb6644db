"""The example controller."""

import json
import re
import signal
import subprocess
import time

import kafka_version
from identity import LISTENER
from node import Node, NodeStatus
from process import Died, Process

RESPONSE_SECONDS = 20
LOAD_SECONDS = 60

# Enough records for a few snapshots.
RECORDS = 3000
SNAPSHOT_RECORDS = 500


class ExampleController(Node):
    exit_code = 0

    # The example controller has no metadata image, in which controllers register their features.
    registers = False

    # Its fetch timeout is shorter than that of Kafka's followers, so it is ready to vote when they start an election.
    flags = ["--fetch-timeout", "1500"]

    def __init__(self, program, *arguments, snapshot_records=0):
        super().__init__(*arguments)
        contact = arguments[-1]
        self._program = program
        self._command = [program, "--id", self.id, "--data-dir", self.data, "--listener", LISTENER]
        self._command += [contact.flag, contact.value, "--snapshot-records", snapshot_records, *self.flags]
        if snapshot_records:
            # Only a quorum without Kafka's controllers has snapshots, and `fill` writes their records.
            self._command.append("--accept-load")
        if not kafka_version.at_least(4, 0):
            # Without pre-votes each fetch timeout deposes the leader, so it waits as long as Kafka's followers do.
            self._command += ["--fetch-timeout", "3000"]

    def format(self, initial=()):
        """Without `initial` or static voters, it is formatted as a node that joins later."""
        flags = ["--format", "--cluster-id", self.cluster]
        if initial:
            flags += ["--initial-controllers", ",".join(identity.initial for identity in initial)]
        ended = subprocess.run(self._command_with(*flags), capture_output=True, text=True, timeout=RESPONSE_SECONDS)
        if ended.returncode != 0:
            raise Died(f"node {self.id} is not formatted: {ended.stderr.strip()}")

    def start(self):
        self._process = Process(f"node {self.id}", self._command_with(), self.log, logged=True, is_server=True)

    def _command_with(self, *flags: str) -> list[str]:
        return [str(word) for word in [*self._command, "--listen", self.identity.address, *flags]]

    def fill(self, cluster):
        """Writes records until there are snapshots. `--load` checks that each record is on each node."""
        addresses = ",".join(node.identity.address for node in cluster.nodes.values())
        load = [str(self._program), "--load", addresses, "--records", str(RECORDS)]
        ended = subprocess.run(load, capture_output=True, text=True, timeout=LOAD_SECONDS)
        if ended.returncode != 0:
            raise Died(f"the load failed: {ended.stdout.strip()} {ended.stderr.strip()}")

    def enable_auto_join(self):
        """Makes the node add itself to the voter set from its next start on."""
        self._command.append("--auto-join")

    def await_started(self):
        self._await(r"^listening on ")
        self._read_directory_id()

    def status(self):
        if not self.running():
            return None
        self._process.signal(signal.SIGUSR1)
        state = json.loads(self._await(r"^state (\{.*\})$")[1])
        return NodeStatus(state["leader"], state["epoch"], sorted(state["voters"]))

    def _await(self, pattern):
        deadline = time.monotonic() + RESPONSE_SECONDS
        while True:
            if found := re.search(pattern, self._process.until(deadline)):
                return found
