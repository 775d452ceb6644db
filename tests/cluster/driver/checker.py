"""The invariants after any scenario: each acknowledged record is in the log exactly once, and replicas are equal."""

import gzip
import io
import struct
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from cluster import INTERNAL, Cluster
from nodes import Broker, wait
from process import Died
from report import Report

Records = list[tuple[int, str, int]]
CONTROL, TRANSACTIONAL, GZIP = 0x20, 0x10, 1
# By their numbers in the attributes of a batch.
CODECS = "none", "gzip", "snappy", "lz4", "zstd"
# How many keys a producer of `Load.java` cycles through.
KEYS = 16


def violations(acknowledged: int, records: Records) -> list[str]:
    """Compares a topic's records with the acknowledged values 0, 1, ... that a producer has sent."""
    counts, last, reordered = Counter(value for _, _, value in records), {}, []
    for _, key, value in records:
        if value < last.get(key, -1):
            reordered.append(value)
        last[key] = value
    found = {
        "lost": [value for value in range(acknowledged) if value not in counts],
        "duplicated": [value for value, count in counts.items() if count > 1],
        "never sent": [value for value in counts if not 0 <= value < acknowledged],
        "out of order": reordered,
    }
    return [f"{len(values)} {kind}, first {values[0]}" for kind, values in found.items() if values]


def batches(directory: Path) -> list[bytes]:
    """Returns the complete batches in a replica's segments. The example broker writes Kafka's format too."""
    found = []
    for segment in sorted(directory.glob("*.log")):
        content, start = segment.read_bytes(), 0
        while (end := start + 12 + int.from_bytes(content[start + 8 : start + 12], "big")) <= len(content):
            found.append(content[start:end])
            start = end
    return found


def keys_and_values(batch: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The records of a batch that is uncompressed, or compressed with gzip."""
    (attributes,), (count,) = struct.unpack_from(">h", batch, 21), struct.unpack_from(">i", batch, 57)
    stream = io.BytesIO(gzip.decompress(batch[61:]) if count and attributes & 7 == GZIP else batch[61:])

    def varint() -> int:
        number = shift = 0
        while (byte := stream.read(1)[0]) & 0x80:
            number, shift = number | (byte & 0x7F) << shift, shift + 7
        number |= byte << shift
        return (number >> 1) ^ -(number & 1)

    for _ in range(0 if attributes & CONTROL else count):
        end = varint() + stream.tell()
        _attributes, _timestamp_delta, _offset_delta = stream.read(1), varint(), varint()
        yield stream.read(max(varint(), 0)), stream.read(max(varint(), 0))
        stream.seek(end)


def last_values(log: list[bytes]) -> dict[bytes, bytes]:
    """What compaction keeps: the last value of each key, apart from those of aborted transactions."""
    values, aborts = {}, {}
    for batch in reversed(log):
        producer_id = batch[43:51]
        if batch[22] & CONTROL:
            # The type of a marker, 0 for an abort, is followed by its value and its count of headers.
            aborts[producer_id] = batch[-10:-8] == bytes(2)
        elif not (batch[22] & TRANSACTIONAL and aborts.get(producer_id)):
            values = dict(keys_and_values(batch)) | values
    return values


def overlap(logs: list[list[bytes]]) -> list[list[bytes]]:
    """The batches at the offsets that all of these logs have. A batch begins with its offset, in big endian."""
    if not all(logs):
        return [[] for _ in logs]
    first, last = max(log[0][:8] for log in logs), min(log[-1][:8] for log in logs)
    return [[batch for batch in log if first <= batch[:8] <= last] for log in logs]


def differing_replicas(
    cluster: Cluster, topics: tuple[str, ...], compacted: tuple[str, ...] = (), changing: tuple[str, ...] = ()
) -> list[str]:
    """The partitions whose replicas differ in their batches, or in a compacted topic in a key's last value.

    A changing topic grows, or loses its oldest records, so its replicas are compared where they overlap.
    """
    brokers, differing = {broker.id: broker for broker in cluster.brokers}, []
    for (topic, index), partition in cluster.metadata().of(*topics).items():
        directories = [brokers[it].log_directory(topic, index) for it in partition.replicas]
        if sizes := differing_sizes(directories, topic in INTERNAL, topic in compacted, topic in changing):
            differing.append(f"{topic}-{index} on {partition.replicas} has {sizes}")
    return differing


def differing_sizes(directories: list[Path], is_internal: bool, is_compacted: bool, is_changing: bool) -> list[int]:
    """The numbers of keys or of batches in these replicas, if they differ in their contents."""
    logs, views = [batches(it) for it in directories], []
    if is_compacted or (is_internal and not is_changing):
        views.append([last_values(log) for log in logs])
    if is_internal:
        # A replica that was fetched again rolls its segment, and then compacts it. No active segment is compacted.
        start = max((int(segment.stem) for it in directories for segment in it.glob("*.log")), default=0)
        logs = [[batch for batch in log if batch[:8] >= start.to_bytes(8, "big")] for log in logs]
    if not is_compacted:
        views.append(overlap(logs) if is_changing else logs)
    return next(([len(it) for it in view] for view in views if any(it != view[0] for it in view)), [])


def check_replicas(
    report: Report, cluster: Cluster, *topics: str, compacted: tuple[str, ...] = (), changing: tuple[str, ...] = ()
) -> None:
    """Checks that all replicas are equal. Followers may lag by a fetch, so the check is retried."""
    named = topics + compacted + changing
    found = tuple(topic for topic in cluster.topic_ids() if topic in named)
    what = f"all replicas of {', '.join(named)} are equal"
    try:
        wait(what, lambda: not differing_replicas(cluster, found, compacted, changing), 60)
        report.check(what, len(found) == len(named), f"only {found} exist")
    except Died:
        report.fail(what, differing_replicas(cluster, found, compacted, changing))


def check_codecs(report: Report, cluster: Cluster, codecs: dict[str, str]) -> None:
    """Checks that each broker stores these topics with these codecs. Markers and empty batches have none."""

    def stored(broker: Broker, topic: str) -> set[str]:
        logs = (batches(broker.log_directory(*partition)) for partition in cluster.metadata().of(topic))
        return {CODECS[it[22] & 7] for log in logs for it in log if len(it) > 61 and not it[22] & CONTROL}

    for topic, codec in codecs.items():
        # The cleaner may remove a segment while it is read.
        found = [wait(f"{topic} is read", partial(stored, broker, topic)) for broker in cluster.brokers]
        report.check(f"each broker stores {topic} with {codec}", all(it == {codec} for it in found), found)


def stop_producer(report: Report, cluster: Cluster, name: str, topic: str) -> int:
    """Stops a producer and checks its topic. Returns how many records it has written."""
    status = cluster.load("stop", name)
    acknowledged = int(status.get("done", 0))
    report.check(
        f"{name}: all {acknowledged} records are acknowledged", acknowledged == int(status["sent"]), str(status)
    )
    check_records(report, cluster, topic, acknowledged)
    return acknowledged


def check_records(report: Report, cluster: Cluster, topic: str, count: int) -> None:
    """Waits until `count` records are committed, and checks them."""
    what = f"{topic} has each of {count} records once and in order"
    records: Records = []

    def has_all() -> bool:
        records[:] = cluster.load.read(topic)
        return len({value for _, _, value in records}) >= count

    try:
        wait(what, has_all)
    finally:
        found = violations(count, records)
        report.check(what, count > 0 and not found, found)


def check_last_values(report: Report, cluster: Cluster, topic: str, count: int) -> None:
    """Checks a compacted topic to which a producer has written `count` records."""
    records = cluster.load.read(topic)
    latest = sorted({key: value for _, key, value in records}.values())
    found = [it for it in violations(count, records) if "lost" not in it]
    holds = latest == list(range(count - KEYS, count)) and not found
    report.check(f"{topic} has the last value of each key", holds, [latest, found])
