"""A node's identity in a quorum: its node id, directory id and address."""

import base64
import uuid
from dataclasses import dataclass

from ports import free_ports

LISTENER = "CONTROLLER"


@dataclass(frozen=True)
class Identity:
    id: int
    directory: str
    port: int

    @property
    def address(self):
        return f"127.0.0.1:{self.port}"

    @property
    def endpoint(self):
        return f"{LISTENER}://{self.address}"

    @property
    def static(self):
        """The node's entry in controller.quorum.voters."""
        return f"{self.id}@{self.address}"

    @property
    def initial(self):
        """The node's entry in --initial-controllers."""
        return f"{self.id}@{self.address}:{self.directory}"


@dataclass(frozen=True)
class Contact:
    """How a node finds the other nodes: the Kafka config, the example controller's flag, and their value."""

    config: str
    flag: str
    value: str

    @property
    def static(self):
        return self.flag == "--voters"


def bootstrap(identities):
    """Returns a contact by bootstrap servers; the voter set is in the log."""
    servers = ",".join(identity.address for identity in identities)
    return Contact("controller.quorum.bootstrap.servers", "--bootstrap-servers", servers)


def static(identities):
    """Static voters, until the log has a voter set."""
    return Contact("controller.quorum.voters", "--voters", ",".join(identity.static for identity in identities))


def identities(ids):
    """New identities, each with a directory id and a port of its own."""
    ports = free_ports(len(ids))
    return [Identity(id, new_uuid(), port) for id, port in zip(ids, ports, strict=True)]


def new_uuid():
    """A random UUID in Kafka's Base64 format. As in Kafka, it never starts with a dash."""
    while True:
        text = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        if not text.startswith("-"):
            return text
