"""A node's identity in a quorum: its id, its directory, its address."""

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
    """How a node finds the others: as a property of Kafka's, and as a flag of the example."""

    config: str
    flag: str
    value: str

    @property
    def static(self):
        return self.flag == "--voters"


def bootstrap(identities):
    """Bootstrap servers; the voters are in the log."""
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
