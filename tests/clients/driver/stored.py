"""Reads what a broker has stored, without a client library: with raw requests in old, simple versions."""

import socket
import time
from base64 import urlsafe_b64encode
from collections.abc import Iterator, Sequence
from functools import cache
from struct import calcsize, pack, pack_into, unpack_from
from typing import NamedTuple

from client import Failed
from hosts import PRODUCE, frame

FETCH, METADATA, OFFSET_COMMIT, API_VERSIONS, CREATE_TOPICS, INIT_PRODUCER_ID = 1, 3, 8, 18, 19, 22
LIST_OFFSETS, FIND_COORDINATOR, DELETE_TOPICS, INCREMENTAL_ALTER_CONFIGS = 2, 10, 20, 44
OFFSET_FETCH = 9
TOPIC_RESOURCE, EARLIEST = 2, -2
OFFSET_OUT_OF_RANGE, TOPIC_ALREADY_EXISTS = 1, 36
CODECS = "none", "gzip", "snappy", "lz4", "zstd"
# Base offset, length, leader epoch, magic, CRC, attributes, last offset delta.
BATCH_HEADER = ">qiibIhi"
CONTROL = 0x20
CRC_POSITION, ATTRIBUTES_POSITION, TIMESTAMPS_POSITION, RECORD_COUNT_POSITION = 17, 21, 27, 57


class StoredBatch(NamedTuple):
    codec: str
    records: int
    is_marker: bool
    # Whether compaction has removed all its records.
    is_empty: bool


class Topic(NamedTuple):
    id: str
    partitions: int


def create(
    address: str,
    topic: str,
    configs: dict[str, str] | None = None,
    partitions: int = 1,
    replicas: Sequence[int] = (),
    may_exist: bool = False,
) -> None:
    """Creates a topic. With `replicas` it has one partition, on these brokers."""
    entries = [_string(name) + _string(value) for name, value in (configs or {}).items()]
    if replicas:
        placement = pack(f">ihiii{len(replicas)}i", -1, -1, 1, 0, len(replicas), *replicas)
    else:
        placement = pack(">ihi", partitions, 1, 0)
    body = pack(">i", 1) + _string(topic) + placement + pack(">i", len(entries)) + b"".join(entries)
    body += pack(">i?", 30_000, False)
    (error,) = unpack_from(">h", _call(address, CREATE_TOPICS, 2, body), 8 + len(_string(topic)))
    if error and not (may_exist and error == TOPIC_ALREADY_EXISTS):
        raise Failed(f"creating {topic}: error {error}")


def delete(address: str, topic: str) -> None:
    body = pack(">i", 1) + _string(topic) + pack(">i", 30_000)
    if error := unpack_from(">h", _call(address, DELETE_TOPICS, 1, body), 8 + len(_string(topic)))[0]:
        raise Failed(f"deleting {topic}: error {error}")


def set_config(address: str, topic: str, name: str, value: str) -> None:
    body = pack(">ib", 1, TOPIC_RESOURCE) + _string(topic) + pack(">i", 1) + _string(name) + b"\0" + _string(value)
    if error := unpack_from(">h", _call(address, INCREMENTAL_ALTER_CONFIGS, 0, body + b"\0"), 8)[0]:
        raise Failed(f"setting {name} of {topic}: error {error}")


def log(address: str, topic: str, partition: int, offset: int = 0) -> bytes:
    """The batches of a partition, committed or not; none if the partition cannot be read yet."""
    limit = 1 << 24
    body = pack(">iiiibi", -1, 0, 0, limit, 0, 1) + _string(topic) + pack(">iiqi", 1, partition, offset, limit)
    # The throttle time, one topic, and the fields of one partition without aborted transactions.
    return _call(address, FETCH, 4, body)[8 + len(_string(topic)) + calcsize(">iihqqii") :]


def split(content: bytes) -> Iterator[bytes]:
    """The batches of a log, without an incomplete last one."""
    at = 0
    while at < len(content):
        start, at = at, at + calcsize(">qi") + unpack_from(">qi", content, at)[1]
        if at <= len(content):
            yield content[start:at]


def batches(address: str, topic: str) -> list[StoredBatch]:
    """The batches in the `log` of partition 0."""

    def summary(batch: bytes) -> StoredBatch:
        *_, flags, last_delta = unpack_from(BATCH_HEADER, batch)
        (records,) = unpack_from(">i", batch, RECORD_COUNT_POSITION)
        return StoredBatch(CODECS[flags & 7], last_delta + 1, bool(flags & CONTROL), records == 0)

    return list(map(summary, split(log(address, topic, 0))))


def count(address: str, topic: str) -> int:
    """The number of records in partition 0, committed or not, without markers. Kafka reads one segment at a time."""
    offset = total = 0
    while found := list(split(log(address, topic, 0, offset))):
        for batch in found:
            base_offset, *_, flags, last_delta = unpack_from(BATCH_HEADER, batch)
            total += 0 if flags & CONTROL else unpack_from(">i", batch, RECORD_COUNT_POSITION)[0]
            offset = base_offset + last_delta + 1
    return total


def first_leader_epoch(address: str, topic: str) -> int:
    return unpack_from(BATCH_HEADER, log(address, topic, 0))[2]


def leads(address: str, topic: str, partition: int) -> bool:
    """Whether the broker serves a fetch of this partition."""
    body = pack(">iiiibi", -1, 0, 0, 1, 0, 1) + _string(topic) + pack(">iiqi", 1, partition, 0, 1)
    return unpack_from(">h", _call(address, FETCH, 4, body), 16 + len(_string(topic)))[0] in (0, OFFSET_OUT_OF_RANGE)


def starts_at(address: str, topic: str, offset: int) -> bool:
    """Whether the log of partition 0 has this start offset."""
    body = pack(">ii", -1, 1) + _string(topic) + pack(">iiq", 1, 0, EARLIEST)
    return unpack_from(">hqq", _call(address, LIST_OFFSETS, 1, body), 12 + len(_string(topic))) == (0, -1, offset)


def describe(address: str, topic: str) -> Topic:
    """The id and the partition count of a topic that exists, and has fewer than 127 partitions."""
    name = bytes([len(topic) + 1]) + topic.encode()
    # The header's tagged fields, and one topic without an id. It is not created.
    response = _call(address, METADATA, 12, pack(">bb16x", 0, 2) + name + bytes(4))
    # The name follows the error code.
    topic_id, count = unpack_from(">16sxB", response.partition(bytes(2) + name)[2])
    return Topic(urlsafe_b64encode(topic_id).decode().rstrip("="), count - 1)


def commit_offset(address: str, group: str, topic: str, metadata: str) -> None:
    if error := try_commit(address, group, topic, 0, -1, metadata):
        raise Failed(f"committing an offset: error {error}")


def try_commit(address: str, group: str, topic: str, offset: int, leader_epoch: int, metadata: str = "") -> int:
    """Commits an offset of partition 0, for a group without members. Returns the error code."""
    body = _string(group) + pack(">ihi", -1, 0, 1) + _string(topic) + pack(">iiqi", 1, 0, offset, leader_epoch)
    return unpack_from(">h", _call(address, OFFSET_COMMIT, 6, body + _string(metadata)), 16 + len(_string(topic)))[0]


def committed_offset(address: str, group: str, topic: str, partition: int = 0) -> int:
    """It is -1 without an offset, and after an error."""
    body = _string(group) + pack(">i", 1) + _string(topic) + pack(">ii", 1, partition)
    return unpack_from(">q", _call(address, OFFSET_FETCH, 1, body), 12 + len(_string(topic)))[0]


def has_coordinator(address: str, group: str) -> bool:
    """The first such request makes Kafka create the topic of the offsets."""
    return unpack_from(">h", _call(address, FIND_COORDINATOR, 0, _string(group))) == (0,)


def init_producer(address: str, transactional_id: str) -> None:
    with connect(address) as broker:
        if error := try_init_producer(broker, transactional_id):
            raise Failed(f"InitProducerId: error {error}")


def try_init_producer(broker: socket.socket, transactional_id: str, timeout_ms: int = 60_000) -> int:
    """Returns the error code."""
    broker.sendall(_request(INIT_PRODUCER_ID, 0, _string(transactional_id) + pack(">i", timeout_ms)))
    if not (response := frame(broker)):
        raise Failed("InitProducerId: the connection is closed")
    return unpack_from(">h", response, 12)[0]


def find_transaction_coordinator(address: str) -> None:
    """The first such request makes the example broker create the topic of the transactions."""
    if error := unpack_from(">h", _call(address, FIND_COORDINATOR, 1, _string("any") + b"\1"), 4)[0]:
        raise Failed(f"FindCoordinator: error {error}")


def connect(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=60)


def is_served(broker: socket.socket) -> bool:
    """Whether a request gets a response. Otherwise the broker has closed the connection."""
    try:
        broker.sendall(_request(API_VERSIONS, 0, b""))
        return bool(frame(broker))
    except ConnectionError:
        return False


def send_unknown_api(address: str) -> None:
    """Returns when the broker has closed the connection."""
    if _exchange(address, _request(999, 0, b"")):
        raise Failed("a request of an unknown API has got a response")


def produce(address: str, topic: str, batch: bytes) -> tuple[int, int]:
    """Writes a batch to partition 0. Returns the error code and the base offset."""
    return unpack_from(">hq", _exchange(address, _produce_request(topic, batch, acks=-1)), 12 + len(_string(topic)))


def as_retry(stored: bytes) -> bytes:
    """A stored batch as its producer would send it now: with the base offset 0, and the current time.

    A broker knows a retry by its sequences. It would refuse the stored timestamps if its clock were before them.
    """
    batch, now = bytearray(bytes(8) + stored[8:]), int(time.time() * 1000)
    first, largest = unpack_from(">qq", batch, TIMESTAMPS_POSITION)
    pack_into(">qq", batch, TIMESTAMPS_POSITION, now - (largest - first), now)
    pack_into(">I", batch, CRC_POSITION, _crc32c(batch[ATTRIBUTES_POSITION:]))
    return bytes(batch)


def probe(address: str, topic: str, size: int = 1) -> int:
    """Writes a record to partition 0. Returns the error code."""
    return produce(address, topic, _batch(size))[0]


def open_session(address: str) -> None:
    """Opens a fetch session for one partition, which need not exist."""
    body = pack(">iiiibiii", -1, 0, 0, 1, 0, 0, 0, 1) + _string("any") + pack(">iiqqii", 1, 0, 0, 0, 1, 0)
    _call(address, FETCH, 7, body)


def accepts(address: str, topic: str, size: int) -> bool:
    """Writes a record to partition 0 with `acks=0`, so a refusal closes the connection before the next response."""
    requests = _produce_request(topic, _batch(size), acks=0) + _request(API_VERSIONS, 0, b"")
    try:
        return bool(_exchange(address, requests))
    except ConnectionResetError:
        return False


def _produce_request(topic: str, batch: bytes, acks: int) -> bytes:
    body = pack(">hhii", -1, acks, 30_000, 1) + _string(topic) + pack(">iii", 1, 0, len(batch)) + batch
    return _request(PRODUCE, 3, body)


@cache
def _batch(size: int) -> bytes:
    return batch_of(None, bytes(size))


def batch_of(key: bytes | None, value: bytes) -> bytes:
    """A batch without a producer id, and with one record."""
    encoded_key = bytes([1]) if key is None else _varint(len(key)) + key
    record = bytes(3) + encoded_key + _varint(len(value)) + value + bytes(1)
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
    with connect(address) as broker:
        broker.sendall(requests)
        return frame(broker)[8:]
