"""Measures how the memory, starts and stops of the example broker grow with its bytes and its partitions."""

import argparse
import os
import re
import shutil
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import java
import wire
from cluster import Cluster, new_uuid
from nodes import InPlaceBroker, Site, wait
from process import kill_all
from programs import build, limit

SESSION_SECONDS = 3
CONFIGS = {"broker.session.timeout.ms": SESSION_SECONDS * 1000, "broker.heartbeat.interval.ms": 300}
LARGE_PARTITIONS, BATCH_RECORDS, RECORD_BYTES = 4, 256, 1000
# Of one topic, and of one request.
MANY_PARTITIONS, PRODUCED_PARTITIONS = 2000, 500
# The longest time for which latencies are sampled.
SAMPLE_SECONDS = 10
PRODUCE, FETCH = 0, 1


def varint(number: int) -> bytes:
    number, encoded = (number << 1) ^ (number >> 63), b""
    while number >= 0x80:
        number, encoded = number >> 7, encoded + bytes([number & 0x7F | 0x80])
    return encoded + bytes([number])


def crc32c(content: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in content:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def batch(count: int, value_bytes: int) -> bytes:
    """An uncompressed batch without keys and without a producer id."""
    now, value = int(time.time() * 1000), varint(value_bytes) + os.urandom(value_bytes)
    records = (bytes(2) + varint(delta) + varint(-1) + value + bytes(1) for delta in range(count))
    body = struct.pack(">hiqqqhii", 0, count - 1, now, now, -1, -1, -1, count)
    body += b"".join(varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def produce(connection: wire.Connection, topic: str, partitions: range, records: bytes) -> None:
    """Appends a batch to each of these partitions, with version 3 of Produce."""
    data = b"".join(struct.pack(">ii", index, len(records)) + records for index in partitions)
    head = struct.pack(">hhii", -1, 1, 120_000, 1) + wire.encoded(topic) + struct.pack(">i", len(partitions))
    response = connection.call(PRODUCE, 3, head + data)[8 + len(wire.encoded(topic)) : -4]
    if errors := {error for _, error, _, _ in struct.iter_unpack(">ihqq", response)} - {0}:
        raise java.Failed(f"a write to {topic} fails with {errors}")


class Bench:
    def __init__(self, program: Path, directory: Path) -> None:
        self.cluster = Cluster(Site(new_uuid(), directory, CONFIGS, jvm=java.SERVER), program, 1, CONFIGS)
        self.broker = self.add(11)
        self.small = batch(1, 100)
        self.cluster.create("probe")

    def add(self, node_id: int) -> InPlaceBroker:
        broker = InPlaceBroker(self.cluster.site, node_id, self.cluster.program, {})
        broker.is_kafka, broker.open_files = False, 4096
        broker.options = ["--memory-bytes=256M"]
        broker.start()
        broker.wait_started()
        self.cluster.brokers.append(broker)
        return broker

    def start(self, is_kafka: bool = False) -> float:
        """The seconds until the broker serves. Its previous session has expired before."""
        time.sleep(SESSION_SECONDS + 0.3)
        self.broker.is_kafka, began = is_kafka, time.monotonic()
        self.broker.start()
        self.broker.wait_started()
        return time.monotonic() - began

    def stop(self) -> float:
        began = time.monotonic()
        self.broker.stop()
        return time.monotonic() - began

    def resident_megabytes(self) -> float:
        return int(re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{self.broker.process.pid}/status").read_text())[1]) / 1024

    def restarts(self, with_kafka: bool) -> dict[str, float]:
        row = {"MiB resident after the writes": self.resident_megabytes()}
        row["clean stop after the writes, s"] = self.stop()
        row["clean start, s"] = self.start()
        row["MiB resident after it"] = self.resident_megabytes()
        self.broker.process.kill()
        row["start after `kill -9`, s"] = self.start()
        if with_kafka:
            self.broker.process.kill()
            row["Kafka: start after `kill -9`, s"] = self.start(is_kafka=True)
            self.stop()
            row["Kafka: clean start, s"] = self.start(is_kafka=True)
            row["Kafka: clean stop without writes, s"] = self.stop()
            self.start()
        self.stop()
        self.start()
        row["clean stop without writes, s"] = self.stop()
        self.start()
        self.cluster.await_in_sync()
        return row

    def latencies(self, what: str, is_done: Callable[[], bool]) -> None:
        """Writes to another partition until `is_done`, which does the next piece of the work or waits a little."""

        def work() -> None:
            deadline = time.monotonic() + SAMPLE_SECONDS
            while not is_done() and time.monotonic() < deadline:
                pass

        def leader_epoch() -> int:
            return wire.metadata(self.broker.port).partitions["probe", 0].leader_epoch

        epoch, samples, began = leader_epoch(), [], time.monotonic()
        with ThreadPoolExecutor() as pool, wire.Connection(self.broker.port, 120) as connection:
            working = pool.submit(work)
            while not (samples and working.done()):
                sent = time.monotonic()
                produce(connection, "probe", range(1), self.small)
                samples.append((time.monotonic() - sent) * 1000)
                time.sleep(0.002)
            working.result()
        samples.sort()
        figures = time.monotonic() - began, samples[len(samples) // 2], samples[len(samples) * 99 // 100], samples[-1]
        fenced = "no" if leader_epoch() == epoch else "yes"
        print(f"| {what} | {' | '.join(f'{it:.1f}' for it in figures)} | {fenced} |", flush=True)

    def large_folders(self) -> list[Path]:
        return [folder for directory in self.broker.directories for folder in directory.glob("large-*")]

    def evict(self) -> None:
        """Drops the large logs from the page cache. They are flushed."""
        for segment in (it for folder in self.large_folders() for it in folder.glob("*.log")):
            with segment.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def disturbances(self, batches: int) -> None:
        """Measures writes while the topic `large`, with that many batches in each partition, is read and deleted."""
        print("\n| a write to another partition during | s | median ms | 99 % ms | longest ms | fenced |")
        print("| --- | --- | --- | --- | --- | --- |")
        cluster, until = self.cluster, time.monotonic() + 2
        self.latencies("nothing", lambda: time.sleep(0.05) or time.monotonic() > until)

        self.evict()
        reads = ((index, at * BATCH_RECORDS) for index in range(LARGE_PARTITIONS) for at in range(0, batches, 4))
        with wire.Connection(self.broker.port, 120) as connection:

            def read() -> bool:
                if position := next(reads, None):
                    head = struct.pack(">iiiibi", -1, 0, 0, 1 << 20, 0, 1) + wire.encoded("large")
                    response = connection.call(FETCH, 4, head + struct.pack(">iiqi", 1, *position, 1 << 20))
                    if len(response) < BATCH_RECORDS * RECORD_BYTES:
                        raise java.Failed(f"a fetch at {position} has no batch")
                return not position

            self.latencies("a read from a cold cache", read)

        self.evict()
        follower = self.add(12)
        replicas = {"topic": "large", "replicas": [self.broker.id, follower.id]}
        plan = {"version": 1, "partitions": [replicas | {"partition": index} for index in range(LARGE_PARTITIONS)]}
        cluster.tool("reassign-partitions", "--execute", "--reassignment-json-file", cluster.json_file(plan))

        def has_caught_up() -> bool:
            time.sleep(0.1)
            return all(len(it.isr) == 2 for it in wire.metadata(self.broker.port).of("large").values())

        self.latencies("a follower's catch-up", has_caught_up)
        follower.stop()
        follower.wipe()
        cluster.brokers.remove(follower)

        with ThreadPoolExecutor() as pool:
            deleted = pool.submit(cluster.tool, "topics", "--delete", "--topic", "large")
            self.latencies("the deletion of the topic", lambda: time.sleep(0.05) or not self.large_folders())
            deleted.result()
        wait("the logs are deleted", lambda: not self.large_folders())


def print_table(columns: dict[str, dict[str, float]]) -> None:
    print(f"\n| | {' | '.join(columns)} |\n| --- |{' --- |' * len(columns)}")
    for name in next(iter(columns.values())):
        cells = (f"{it[name]:.2f}" if name in it else "-" for it in columns.values())
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


def measure_bytes(bench: Bench, megabytes: int) -> None:
    records, written, columns = batch(BATCH_RECORDS, RECORD_BYTES), 0, {}
    bench.cluster.create("large", replicas=[[bench.broker.id]] * LARGE_PARTITIONS)
    for size in (megabytes, 10 * megabytes):
        with wire.Connection(bench.broker.port, 120) as connection:
            while written * len(records) * LARGE_PARTITIONS < size * 10**6:
                produce(connection, "large", range(LARGE_PARTITIONS), records)
                written += 1
        columns[f"{size:,} MB"] = bench.restarts(with_kafka=True)
    print_table(columns)
    bench.disturbances(written)


def measure_partitions(bench: Bench, partitions: int, kafka_partitions: int) -> None:
    topics: dict[str, int] = {}
    columns = {}
    for total in (partitions, 10 * partitions):
        while missing := min(total - sum(topics.values()), MANY_PARTITIONS):
            topics[topic := f"many-{len(topics)}"] = missing
            bench.cluster.create(topic, replicas=[[bench.broker.id]] * missing)
        began = time.monotonic()
        with wire.Connection(bench.broker.port, 120) as connection:
            for topic, count in topics.items():
                for first in range(0, count, PRODUCED_PARTITIONS):
                    produce(connection, topic, range(count)[first : first + PRODUCED_PARTITIONS], bench.small)
        row = {"a write to each, s": time.monotonic() - began}
        columns[f"{total:,} partitions"] = row | bench.restarts(with_kafka=total <= kafka_partitions)
    print_table(columns)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/cluster/sizes", description=__doc__)
    parser.add_argument("--program", type=Path, metavar="PATH", help="an example broker that is built already")
    parser.add_argument("--megabytes", type=int, default=1000, metavar="N", help="and 10 times that, or 0 (1,000)")
    parser.add_argument("--partitions", type=int, default=2000, metavar="N", help="likewise (2,000)")
    parser.add_argument("--kafka-partitions", type=int, default=2000, metavar="N", help="the most for Kafka (2,000)")
    options = parser.parse_args()
    limit(3600)
    java.install()
    directory = java.WORK / "sizes"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    bench = Bench(options.program or build("broker"), directory)
    if options.megabytes:
        measure_bytes(bench, options.megabytes)
    if options.partitions:
        measure_partitions(bench, options.partitions, options.kafka_partitions)
    kill_all()
    shutil.rmtree(directory)


main()
