"""Reads what a broker has stored, without a client library: with raw requests in old, simple versions."""

import socket
from struct import calcsize, pack, unpack_from
from typing import NamedTuple

from client import Failed
from hosts import frame

FETCH, CREATE_TOPICS = 1, 19
CODECS = "none", "gzip", "snappy", "lz4", "zstd"
# Base offset, length, leader epoch, magic, CRC, attributes, last offset delta.
BATCH_HEADER = ">qiibIhi"
CONTROL = 0x20


class StoredBatch(NamedTuple):
    codec: str
    records: int
    is_marker: bool


def create(address: str, topic: str) -> None:
    """Creates a topic of one partition."""
    body = pack(">i", 1) + _string(topic) + pack(">ihiii?", 1, 1, 0, 0, 30_000, False)
    (error,) = unpack_from(">h", _call(address, CREATE_TOPICS, 2, body), 8 + len(_string(topic)))
    if error:
        raise Failed(f"creating {topic}: error {error}")


def batches(address: str, topic: str) -> list[StoredBatch]:
    """The batches of partition 0, committed or not; none if the partition cannot be read yet."""
    limit = 1 << 24
    body = pack(">iiiibi", -1, 0, 0, limit, 0, 1) + _string(topic) + pack(">iiqi", 1, 0, 0, limit)
    response = _call(address, FETCH, 4, body)
    # The throttle time, one topic, and the fields of one partition without aborted transactions.
    at = 8 + len(_string(topic)) + calcsize(">iihqqii")
    found = []
    while at < len(response):
        _, length, _, _, _, attributes, last_delta = unpack_from(BATCH_HEADER, response, at)
        found.append(StoredBatch(CODECS[attributes & 7], last_delta + 1, bool(attributes & CONTROL)))
        at += calcsize(">qi") + length
    return found


def open_session(address: str) -> None:
    """Opens a fetch session for one partition, which need not exist."""
    body = pack(">iiiibiii", -1, 0, 0, 1, 0, 0, 0, 1) + _string("any") + pack(">iiqqii", 1, 0, 0, 0, 1, 0)
    _call(address, FETCH, 7, body)


def _string(text: str) -> bytes:
    return pack(">h", len(text)) + text.encode()


def _call(address: str, api: int, version: int, body: bytes) -> bytes:
    """Sends a request, and returns the body of the response."""
    host, _, port = address.rpartition(":")
    request = pack(">hhih", api, version, 0, -1) + body
    with socket.create_connection((host, int(port)), timeout=60) as broker:
        broker.sendall(pack(">i", len(request)) + request)
        return frame(broker)[8:]
