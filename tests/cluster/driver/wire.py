"""Requests to one particular broker. Kafka's clients choose the broker themselves."""

import io
import socket
import struct
from dataclasses import dataclass


@dataclass(frozen=True)
class Partition:
    error: int
    leader: int
    leader_epoch: int
    replicas: list[int]
    isr: list[int]
    offline: list[int]

    @property
    def is_in_sync(self) -> bool:
        return self.leader >= 0 and sorted(self.isr) == sorted(self.replicas)


@dataclass(frozen=True)
class Metadata:
    """A Metadata response, without the order of its entries and without the controller id."""

    cluster_id: str
    # The host, port and rack, by id.
    brokers: dict[int, tuple[str, int, str]]
    partitions: dict[tuple[str, int], Partition]

    def of(self, *topics: str) -> dict[tuple[str, int], Partition]:
        return {key: partition for key, partition in self.partitions.items() if key[0] in topics}


def encoded(string: str) -> bytes:
    return struct.pack(">h", len(string)) + string.encode()


def request(api_key: int, version: int, body: bytes) -> bytes:
    return struct.pack(">hhih", api_key, version, 0, -1) + body


def framed(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def receive(connection: socket.socket, length: int) -> bytes:
    received = b""
    while len(received) < length:
        if not (more := connection.recv(min(length - len(received), 1 << 16))):
            raise ConnectionResetError("the response is incomplete")
        received += more
    return received


def receive_frame(connection: socket.socket) -> bytes:
    return receive(connection, int.from_bytes(receive(connection, 4), "big"))


def exchange(connection: socket.socket, content: bytes) -> bytes:
    """Sends a request with its header, and returns the response with its header."""
    connection.sendall(framed(content))
    return receive_frame(connection)


def call(to: int | socket.socket, api_key: int, version: int, body: bytes, seconds: float = 10) -> bytes:
    """Sends a request to a port, or on a connection that it then closes.

    Returns the response without its correlation id and throttle time.
    """
    with socket.create_connection(("127.0.0.1", to), seconds) if isinstance(to, int) else to as connection:
        return exchange(connection, request(api_key, version, body))[8:]


class Connection:
    def __init__(self, port: int, seconds: float) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), seconds)

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def call(self, api_key: int, version: int, body: bytes) -> bytes:
        """Sends a request, and returns the response without its correlation id."""
        return exchange(self._socket, request(api_key, version, body))[4:]


def set_topic_config(connection: socket.socket, topic: str, name: str, value: object, seconds: float) -> int:
    """Version 0 of IncrementalAlterConfigs. Returns the error code."""
    config = struct.pack(">i", 1) + encoded(name) + bytes([0]) + encoded(str(value))
    connection.settimeout(seconds)
    response = call(connection, 44, 0, struct.pack(">ib", 1, 2) + encoded(topic) + config + bytes([False]))
    return struct.unpack_from(">ih", response)[1]


def metadata(to: int | socket.socket, create: str | None = None) -> Metadata:
    """Sends Metadata version 7, for all topics or for one topic to auto-create."""
    topics = struct.pack(">i", -1) if create is None else struct.pack(">i", 1) + encoded(create)
    response = io.BytesIO(call(to, 3, 7, topics + bytes([create is not None])))

    def number(size: int = 4) -> int:
        return int.from_bytes(response.read(size), "big", signed=True)

    def string() -> str:
        return response.read(max(number(2), 0)).decode()

    def numbers() -> list[int]:
        return [number() for _ in range(number())]

    brokers = {number(): (string(), number(), string()) for _ in range(number())}
    cluster_id, _controller, partitions = string(), number(), {}
    for _ in range(number()):
        _error, name, _is_internal = number(2), string(), number(1)
        for _ in range(number()):
            error, index = number(2), number()
            partitions[name, index] = Partition(error, number(), number(), numbers(), numbers(), numbers())
    return Metadata(cluster_id, brokers, partitions)
