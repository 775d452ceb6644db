"""Reads what a broker has stored, without a client library: with raw requests in old, simple versions."""

import socket
import time
from functools import cache
from pathlib import Path
from struct import calcsize, pack, unpack_from
from typing import NamedTuple

from client import Failed
from hosts import PRODUCE, frame

FETCH, METADATA, API_VERSIONS, CREATE_TOPICS = 1, 3, 18, 19
CODECS = "none", "gzip", "snappy", "lz4", "zstd"
# Base offset, length, leader epoch, magic, CRC, attributes, last offset delta.
BATCH_HEADER = ">qiibIhi"
CONTROL = 0x20
RECORD_COUNT_POSITION = 57


class StoredBatch(NamedTuple):
    codec: str
    records: int
    is_marker: bool


def create(address: str, topic: str, configs: dict[str, str] | None = None) -> None:
    """Creates a topic of one partition."""
    entries = [_string(name) + _string(value) for name, value in (configs or {}).items()]
    body = pack(">i", 1) + _string(topic) + pack(">ihii", 1, 1, 0, len(entries)) + b"".join(entries)
    body += pack(">i?", 30_000, False)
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


def leads(address: str, topic: str, partition: int) -> bool:
    """Whether the broker serves a fetch of this partition."""
    body = pack(">iiiibi", -1, 0, 0, 1, 0, 1) + _string(topic) + pack(">iiqi", 1, partition, 0, 1)
    return unpack_from(">h", _call(address, FETCH, 4, body), 16 + len(_string(topic))) == (0,)


def file_records(file: Path) -> tuple[int, int]:
    """The number of records in a file of batches, and the offset after its last batch."""
    content, at, count, end_offset = file.read_bytes(), 0, 0, 0
    while at < len(content):
        base_offset, length, *_, last_delta = unpack_from(BATCH_HEADER, content, at)
        count += unpack_from(">i", content, at + RECORD_COUNT_POSITION)[0]
        end_offset = base_offset + last_delta + 1
        at += calcsize(">qi") + length
    return count, end_offset


def metadata(address: str, topic: str) -> bytes:
    """The Metadata response for a topic, in a version that has its id."""
    # The header's tagged fields, and one topic without an id. It is not created.
    return _call(address, METADATA, 12, pack(">bb16xb", 0, 2, len(topic) + 1) + topic.encode() + bytes(4))


def open_session(address: str) -> None:
    """Opens a fetch session for one partition, which need not exist."""
    body = pack(">iiiibiii", -1, 0, 0, 1, 0, 0, 0, 1) + _string("any") + pack(">iiqqii", 1, 0, 0, 0, 1, 0)
    _call(address, FETCH, 7, body)


def accepts(address: str, topic: str, size: int) -> bool:
    """Writes a record to partition 0 with `acks=0`, so a refusal closes the connection before the next response."""
    batch = _batch(size)
    body = pack(">hhii", -1, 0, 0, 1) + _string(topic) + pack(">iii", 1, 0, len(batch)) + batch
    try:
        return bool(_exchange(address, _request(PRODUCE, 3, body) + _request(API_VERSIONS, 0, b"")))
    except ConnectionResetError:
        return False


@cache
def _batch(size: int) -> bytes:
    """A batch without a producer id. Its one record has a value of this size."""
    record = bytes([0, 0, 0, 1]) + _varint(size) + bytes(size + 1)
    now = int(time.time() * 1000)
    checked = pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + _varint(len(record)) + record
    return pack(">qiibI", 0, calcsize(">ibI") + len(checked), -1, 2, _crc32c(checked)) + checked


def _varint(count: int) -> bytes:
    groups = [2 * count >> shift & 0x7F for shift in range(0, (2 * count).bit_length(), 7)]
    return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])


def _crc32c(content: bytes) -> int:
    """The drivers use only the standard library, which lacks this checksum."""
    table = list(range(256))
    for _ in range(8):
        table = [it >> 1 ^ 0x82F63B78 * (it & 1) for it in table]
    crc = 0xFFFFFFFF
    for byte in content:
        crc = table[crc & 0xFF ^ byte] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def _string(text: str) -> bytes:
    return pack(">h", len(text)) + text.encode()


def _call(address: str, api: int, version: int, body: bytes) -> bytes:
    """Sends a request, and returns the body of the response."""
    return _exchange(address, _request(api, version, body))


def _request(api: int, version: int, body: bytes) -> bytes:
    request = pack(">hhih", api, version, 0, -1) + body
    return pack(">i", len(request)) + request


def _exchange(address: str, requests: bytes) -> bytes:
    """Returns the body of the first response, or nothing if the connection is closed."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=60) as broker:
        broker.sendall(requests)
        return frame(broker)[8:]
