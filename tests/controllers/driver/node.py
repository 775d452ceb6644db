"""The base class of Kafka's controllers and example controllers: an identity, a directory, a process."""

import re
import signal
from dataclasses import dataclass, replace

from identity import LISTENER
from ports import free_ports
from process import Died

END_SECONDS = 30


@dataclass(frozen=True)
class NodeStatus:
    """The status that a node reports."""

    leader: int
    epoch: int
    # The voters' ids, in ascending order.
    voters: list


class Node:
    def __init__(self, cluster, identity, directory, contact):
        """`directory` does not exist yet."""
        # The constructor arguments for another node that takes over this directory.
        self.arguments = cluster, identity, directory, contact
        self.cluster = cluster
        self.contact = contact
        self.identity = identity
        self.id = identity.id
        self.data = directory
        self.metadata = directory / "__cluster_metadata-0"
        self.log = directory.with_suffix(".log")
        # The config file of a Kafka controller. `add-controller` reads it too, so every kind of node has one.
        self.properties = directory.with_suffix(".properties")
        self.properties.unlink(missing_ok=True)
        self._write_properties(
            {
                "process.roles": "controller",
                "node.id": identity.id,
                "controller.listener.names": LISTENER,
                "listeners": identity.endpoint,
                "advertised.listeners": identity.endpoint,
                contact.config: contact.value,
                "log.dirs": directory,
            }
        )
        self._process = None

    def _write_properties(self, properties):
        with self.properties.open("a") as file:
            file.writelines(f"{name}={value}\n" for name, value in properties.items())

    def _read_directory_id(self):
        """Reads the directory id, which a node that is not an initial voter generates itself."""
        written = re.search(r"^directory\.id=(.+)$", (self.data / "meta.properties").read_text(), re.MULTILINE)
        self.identity = replace(self.identity, directory=written[1])

    def move(self):
        """Gives the node a new port from its next start on."""
        self.identity = replace(self.identity, port=free_ports(1)[0])
        self._write_properties({"listeners": self.identity.endpoint, "advertised.listeners": self.identity.endpoint})

    def running(self):
        return self._process is not None and self._process.running()

    def kill(self):
        self._process.kill()

    def pause(self):
        self._process.signal(signal.SIGSTOP)

    def resume(self):
        self._process.signal(signal.SIGCONT)

    def stop(self):
        """Shuts the node down."""
        self._process.signal(signal.SIGTERM)
        code = self._process.ended(END_SECONDS)
        if code != self.exit_code:
            how = "in time" if code is None else f"cleanly but with {code}"
            raise Died(f"node {self.id} did not end {how}; {self._process.last_output()}")
