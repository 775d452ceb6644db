"""The nodes of one quorum, and its description by Kafka's tool and Admin client."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

import java
import metadata
from admin import Admin, Refused
from process import Died
from tool import QuorumTool

WAIT_SECONDS = 40


def wait(what, condition, seconds=WAIT_SECONDS):
    """Polls the condition until it returns a truthy value, and returns that value."""
    deadline = time.monotonic() + seconds
    while not (met := condition()):
        if time.monotonic() > deadline:
            raise Died(f"in {seconds} s this did not happen: {what}")
        time.sleep(0.1)
    return met


# The maximum bytes that a Kafka follower gets per FetchSnapshot (controller.quorum.fetch.snapshot.max.bytes).
SNAPSHOT_BYTES = 1 << 20

# The error messages of a Kafka leader and an example leader, until each voter has reported its supported versions.
UNKNOWN_SUPPORT = "not all of the voters support it|or has not reported it"

FEATURES = "org.apache.kafka.tools.FeatureCommand"


class Cluster:
    def __init__(self, directory, nodes):
        """`nodes` are the initial voters."""
        self.directory = directory
        self.nodes = {node.id: node for node in nodes}
        self.id = nodes[0].cluster
        addresses = [node.identity.address for node in nodes]
        # Whether controllers register with the leader.
        self._uses_registration = all(node.registers for node in nodes)
        self._addresses = addresses
        self._written = 0
        self.tool = QuorumTool(addresses)
        self.admin = Admin(addresses, directory / "admin.log")

    def start(self, later=()):
        """Formats the initial voters, and starts all but those in `later`."""
        nodes = [*self.nodes.values(), *later]
        identities = [node.identity for node in nodes if not node.contact.static]
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda node: node.format(identities), nodes))
        for node in self.nodes.values():
            node.start()
        for node in self.nodes.values():
            node.await_started()
        return wait("a leader is elected", self.quorum)

    def join(self, node):
        """Starts one more node, which is not a voter."""
        node.format()
        self.add(node)

    def add(self, node):
        """Starts a node that is formatted."""
        node.start()
        node.await_started()
        self.nodes[node.id] = node
        if self._uses_registration and not node.registers:
            self.admin.register(node.identity)

    def restart(self, id):
        node = self.nodes[id]
        node.start()
        node.await_started()
        self.await_caught_up(id)

    def write(self, **size):
        """Writes a new value to the metadata log, and waits until it is committed."""
        self.begin_write(**size)
        self.admin.finish()

    def begin_write(self, **size):
        self._written += 1
        self.admin.begin_write(self._written, **size)

    def snapshot(self):
        """Makes the leader take a snapshot that needs more than one FetchSnapshot. Returns the leader."""
        self.write(records=50, size=30_000)
        leader = self.nodes[self.quorum().leader]
        wait("the leader takes a snapshot", lambda: metadata.largest(leader.metadata) > SNAPSHOT_BYTES)
        return leader

    def quorum(self):
        """The leader's description of the quorum, if a leader is reachable."""
        try:
            return self.admin.quorum()
        except Refused:
            return None

    def await_quorum(self, what, condition, seconds=WAIT_SECONDS):
        """The leader's description of the quorum, once it meets the condition."""

        def described_quorum():
            quorum = self.quorum()
            return quorum if quorum and condition(quorum) else None

        return wait(what, described_quorum, seconds)

    def await_caught_up(self, id):
        """Waits until a replica has fetched since this call, and has reached the high watermark at the call."""
        now = time.time() * 1000
        target = wait("the leader responds", self.quorum).high_watermark

        def has(quorum):
            return quorum.ends.get(id, -1) >= target and quorum.fetched[id] >= now

        return self.await_quorum(f"node {id} has the log up to {target}", has)

    def other(self, *ids):
        """Returns a node whose id is not in `ids`."""
        return next(node for id, node in sorted(self.nodes.items()) if id not in ids)

    def another_admin(self):
        """A separate Admin client, for requests that are not awaited."""
        return Admin(self._addresses, self.directory / "another-admin.log")

    def feature(self, name):
        """The minimum supported, maximum supported and finalized level of a feature, from kafka-features."""
        printed = self._features("describe")
        columns = ("SupportedMinVersion", "SupportedMaxVersion", "FinalizedVersionLevel")
        row = rf"^Feature: {re.escape(name)}" + "".join(rf"\s+{column}: (\S+)" for column in columns)
        found = re.search(row, printed, re.MULTILINE)
        return found.groups() if found else printed

    def upgrade(self, name, level):
        """Sets the level of a feature with Kafka's tool, once the leader knows that all nodes support it."""

        def upgraded():
            try:
                return self._features("upgrade", "--feature", f"{name}={level}")
            except java.ToolFailed as refusal:
                if not re.search(UNKNOWN_SUPPORT, str(refusal)):
                    raise
                return None

        return wait(f"{name} is {level}", upgraded)

    def _features(self, *words):
        return java.tool(FEATURES, "--bootstrap-controller", ",".join(self._addresses), *words)

    def stop(self):
        """Shuts down the nodes that still run."""
        self.admin.quit()
        running = [node for node in self.nodes.values() if node.running()]
        with ThreadPoolExecutor(len(running)) as pool:
            list(pool.map(lambda node: node.stop(), running))
