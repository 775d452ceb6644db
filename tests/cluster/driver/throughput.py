"""Measures three example brokers and three of Kafka's, with acks=all and replication factor 3."""

import argparse
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import java
from cluster import Cluster, new_uuid
from nodes import Site, wait
from process import kill_all
from programs import build, limit

IDS = (11, 12, 13)
RECORD_BYTES = 100
# Longer than the broker session timeout, so that the next registration is not a duplicate.
SESSION_SECONDS = 11


@dataclass
class Results:
    records_per_second: float
    # The CPU seconds of all three brokers per million records.
    seconds_per_million: float
    p99_ms: float
    idle_percent: float
    start_seconds: float


def produce(cluster: Cluster, records: int, rate: int = -1) -> tuple[float, float]:
    """Returns the records per second, and the 99th percentile of their latency in milliseconds."""
    arguments = "--topic", "measured", "--num-records", records, "--record-size", RECORD_BYTES, "--throughput", rate
    configs = "--bootstrap-server", cluster.servers, "--command-property", "acks=all", "linger.ms=1"
    command = java.command(
        "org.apache.kafka.tools.ProducerPerformance", *arguments, *configs, options=java.SERVER, level="warn"
    )
    output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    found = re.search(rf"^{records} records sent, ([\d.]+) records/sec.* (\d+) ms 99th", output, re.M)
    return float(found[1]), float(found[2])


def processor_seconds(cluster: Cluster, work: Callable[[], object]) -> float:
    before = sum(broker.process.processor_seconds() for broker in cluster.brokers)
    work()
    return sum(broker.process.processor_seconds() for broker in cluster.brokers) - before


def measure(options: argparse.Namespace, program: Path, kind: str, peak: float | None) -> Results:
    """Measures a cluster of one kind of broker. `peak` is Kafka's throughput, if it has been measured."""
    directory = java.WORK / "throughput"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    configs = {"min.insync.replicas": 2, "log.segment.bytes": 64 << 20, "log.retention.check.interval.ms": 1000}
    cluster = Cluster(Site(new_uuid(), directory, configs, jvm=java.SERVER), program, 1, configs)
    broker = cluster.add(**{kind: IDS})[0]

    broker.stop()
    time.sleep(SESSION_SECONDS)
    began = time.monotonic()
    broker.start()
    broker.wait_started()
    start_seconds = time.monotonic() - began

    cluster.create("measured", f"retention.bytes={64 << 20}")
    produce(cluster, options.records)
    rates: list[float] = []
    seconds = processor_seconds(cluster, lambda: rates.append(produce(cluster, options.records)[0]))
    half = int((peak or rates[0]) / 2)
    _, p99_ms = produce(cluster, half * options.seconds, half)

    cluster.tool("topics", "--create", "--topic", "idle", "--partitions", options.partitions, "--replication-factor", 3)
    wait("the partitions are in sync", lambda: cluster.await_in_sync().of("idle"))
    time.sleep(options.seconds)
    idle = processor_seconds(cluster, lambda: time.sleep(options.seconds))
    kill_all()
    shutil.rmtree(directory)
    return Results(rates[0], seconds / options.records * 1e6, p99_ms, idle / options.seconds * 100, start_seconds)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/cluster/throughput", description=__doc__)
    parser.add_argument("--program", type=Path, metavar="PATH", help="an example broker that is built already")
    parser.add_argument("--records", type=int, default=5_000_000, metavar="N", help="at the peak rate (5,000,000)")
    parser.add_argument("--seconds", type=int, default=30, metavar="N", help="of each timed phase (30)")
    parser.add_argument("--partitions", type=int, default=5_000, metavar="N", help="of the idle cluster (5,000)")
    options = parser.parse_args()
    limit(3600)
    java.install()
    program = options.program or build("broker")
    kafka = measure(options, program, "kafka", None)
    ours = measure(options, program, "ours", kafka.records_per_second)
    print("| `acks=all`, replication factor 3 | Kafka | example broker | ratio |\n| --- | --- | --- | --- |")
    for name, field, digits in [
        (f"records of {RECORD_BYTES} bytes a second", "records_per_second", 0),
        ("processor seconds of the brokers for 1,000,000 records", "seconds_per_million", 2),
        ("99th percentile of latency at half of Kafka's peak rate, ms", "p99_ms", 0),
        (f"% of a core while idle, {options.partitions:,} partitions", "idle_percent", 2),
        ("seconds from process start to unfenced", "start_seconds", 2),
    ]:
        theirs, own = getattr(kafka, field), getattr(ours, field)
        print(f"| {name} | {theirs:,.{digits}f} | {own:,.{digits}f} | {f'{own / theirs:.2f}' if theirs else '-'} |")


main()
