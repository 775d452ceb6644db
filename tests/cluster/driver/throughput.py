"""Measures three example brokers, three of Kafka's and a bare relay, with acks=all and replication factor 3.

It runs three of Kafka's brokers, and then three example brokers, under a controller of Kafka's. One Java producer with
`acks=all` and `linger.ms=1` writes records of 100 bytes to three partitions with replication factor 3, in batches of 16
kB on both sides. Processor time is that of the three brokers together.

- Produce. The second of two runs of 1,500,000 records. What Kafka's JVMs still compile then counts as their processor
  time.
- SASL over TLS. Two runs of half as many, in a new cluster that also encrypts replication. It has an authorizer, and
  the client is a super user.
- Consume. The oldest 3,000,000 records, in the second of two runs. Before each, the segments are dropped from the page
  cache. A third run finds them there. The plain reads take 1 MiB at a time. The client can limit the rate.
- Latency. From `send` to the acknowledgement, in whole milliseconds, over 8 s after a warm-up of 4 s.
- Relay. Three processes of `tests/cluster/relay` get the batches that the producer has sent. Each verifies a batch's
  checksum and appends it to a file; the first pushes it to the others, or they pull it, and it waits for them. They
  have no protocol, index or fsync, and no client competes for their caches.

With `--only-produce` it measures only the example brokers' first rows, and the relay.

With `--only-steps` it prints the processor time, allocations, context switches and system calls for a batch of 16 kB,
in the broker and in the relay. It sends 20,000 batches to one partition, with `acks=all` and five in flight, and needs
`perf`, root and a C compiler. The relay's times vary between runs; its counts hardly do.

Many of the leader's system calls wake threads or wait. One event loop that also writes would avoid them, but would use
only one core, and would let a slow disk stall every log. A host of the whole broker can be such a loop.

With `--single` it prints the steps of one batch in `exactly_once` with a data directory, and in a relay without
followers. Both write a batch to a file with one call, and do not sync it. The example also parses each batch, and keeps
it in memory.
"""

import argparse
import math
import os
import re
import shutil
import struct
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import java
from cluster import Cluster, new_uuid
from measurement import CONFIGS, DIRECTORY, IDS, brokers, clear, create_partitions, new_cluster, with_processor_seconds
from programs import build, limit
from relay import MODES, Relays, build_baseline
from security import ADMIN, SecuredCluster
from steps import measure_single, measure_steps, print_steps

TOPIC = "measured"
RECORD_BYTES = 100
LOW_RATE = 1_000
# Where a batch has its number of records.
RECORD_COUNT_POSITION = 57
# Longer than the broker session timeout, so that the next registration is not a duplicate.
SESSION_SECONDS = 11

# The label of each row, and its decimal places.
ROWS = {
    "rate": ("produce: records a second", 0),
    "cost": ("produce: processor seconds for 1,000,000 records", 2),
    "batch": ("produce: mean bytes of a batch", 0),
    "tls_rate": ("produce with SASL over TLS: records a second", 0),
    "tls_cost": ("produce with SASL over TLS: processor seconds for 1,000,000 records", 2),
    "read_rate": ("consume from a cold page cache: records a second", 0),
    "read_cost": ("consume from a cold page cache: processor seconds for 1,000,000 records", 2),
    "disk_rate": ("plain reads of the segments from a cold page cache: records a second", 0),
    "warm_rate": ("consume from a warm page cache: records a second", 0),
    "half_p99": ("at half of Kafka's peak rate: 99th percentile of latency, ms", 0),
    "low_p50": (f"at {LOW_RATE:,} records a second: median latency, ms", 0),
    "low_p99": (f"at {LOW_RATE:,} records a second: 99th percentile of latency, ms", 0),
    "idle": ("idle with {partitions:,} partitions: % of a core", 2),
    "start": ("seconds from process start to unfenced", 2),
}
Figures = dict[str, float]


def performance_tool(cluster: Cluster, name: str, records: int, *arguments: object) -> str:
    common = ["--bootstrap-server", cluster.servers, "--topic", TOPIC, "--num-records", records]
    if isinstance(cluster, SecuredCluster):
        common += "--command-config", cluster.client_file(ADMIN)
    command = java.command(f"org.apache.kafka.tools.{name}", *common, *arguments, options=java.SERVER, level="warn")
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def produce(cluster: Cluster, records: int, rate: int = -1, *more: object) -> str:
    arguments = "--record-size", RECORD_BYTES, "--throughput", rate, "--command-property", "acks=all", "linger.ms=1"
    return performance_tool(cluster, "ProducerPerformance", records, *arguments, *more)


def peak(cluster: Cluster, records: int) -> tuple[float, float]:
    """Returns the records per second, and the processor seconds for a million, in the second of two runs."""
    cluster.create(TOPIC)
    produce(cluster, records)
    output, seconds = with_processor_seconds(brokers(cluster), lambda: produce(cluster, records))
    rate = re.search(rf"^{records} records sent, ([\d.]+) records/sec.* 99th", output, re.M)[1]
    return float(rate), seconds / records * 1e6


def latency(cluster: Cluster, rate: int, seconds: int) -> tuple[float, float]:
    """Returns the median and the 99th percentile in milliseconds, after the producer has run for half as long."""
    warm_up = rate * seconds // 2
    output = produce(cluster, warm_up + rate * seconds, rate, "--warmup-records", warm_up)
    found = re.search(r"steady state records sent.* (\d+) ms 50th.* (\d+) ms 99th", output)
    return float(found[1]), float(found[2])


def consume(cluster: Cluster, records: int) -> tuple[float, float]:
    """Returns the records per second, and the processor seconds for a million, for a consumer of the oldest records."""
    arguments = "ConsumerPerformance", records, "--group", new_uuid(), "--timeout", 60_000
    output, seconds = with_processor_seconds(brokers(cluster), partial(performance_tool, cluster, *arguments))
    # A consumer that has timed out prints a warning first.
    header, values = output.splitlines()
    row = dict(zip(header.split(", "), values.split(", "), strict=True))
    return float(row["fetch.nMsg.sec"]), seconds / int(row["data.consumed.in.nMsg"]) * 1e6


def drop_page_cache() -> None:
    for path in DIRECTORY.glob(f"*/{TOPIC}-*/*.log"):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def disk_rate(cluster: Cluster, batches: list[bytes]) -> float:
    """The records per second of reading one broker's segments, 1 MiB at a time, if they hold batches like these."""
    paths = [it for index in range(len(IDS)) for it in cluster.brokers[0].log_directory(TOPIC, index).glob("*.log")]
    drop_page_cache()
    buffer, total, began = bytearray(1 << 20), 0, time.monotonic()
    for path in paths:
        with path.open("rb", buffering=0) as file:
            total += sum(iter(partial(file.readinto, buffer), 0))
    return total / (time.monotonic() - began) * record_count(batches) / sum(map(len, batches))


def read_old_records(cluster: Cluster, records: int) -> Figures:
    """Consumes twice from a cold page cache, and then from what the second run has left in it."""
    for _ in range(2):
        drop_page_cache()
        rate, cost = consume(cluster, records)
    warm_rate, _ = consume(cluster, records)
    return {"read_rate": rate, "read_cost": cost, "warm_rate": warm_rate}


def idle_percent(cluster: Cluster, partitions: int, seconds: int) -> float:
    create_partitions(cluster, "idle", partitions)
    time.sleep(seconds)
    return with_processor_seconds(brokers(cluster), lambda: time.sleep(seconds))[1] / seconds * 100


def start_seconds(cluster: Cluster) -> float:
    broker = cluster.brokers[0]
    broker.stop()
    time.sleep(SESSION_SECONDS)
    began = time.monotonic()
    broker.start()
    broker.wait_started()
    return time.monotonic() - began


def newer_batches(cluster: Cluster) -> list[bytes]:
    """The newer half of the first partition's batches, which are those of the second run of `peak`."""
    batches = []
    for path in sorted(cluster.brokers[0].log_directory(TOPIC, 0).glob("*.log")):
        with path.open("rb") as segment:
            while prefix := segment.read(12):
                batches.append(prefix + segment.read(int.from_bytes(prefix[8:], "big")))
    return batches[len(batches) // 2 :]


def measure_relay(program: Path, mode: str, batches: list[bytes], records: int) -> Figures:
    """Sends these batches, repeated until they have that many records, to a relay with two followers."""
    relays = Relays(program, mode, DIRECTORY)
    counted = record_count(batches)
    rounds = math.ceil(records / counted)
    _, seconds = with_processor_seconds(relays.processes, lambda: relays.send(batches * rounds))
    return {"cost": seconds / (rounds * counted) * 1e6, "batch": mean_bytes(batches)}


def record_count(batches: list[bytes]) -> int:
    return sum(struct.unpack_from(">i", batch, RECORD_COUNT_POSITION)[0] for batch in batches)


def mean_bytes(batches: list[bytes]) -> float:
    return sum(map(len, batches)) / len(batches)


def measure(options: argparse.Namespace, kind: str, kafka_rate: float | None = None) -> tuple[Figures, list[bytes]]:
    """Measures one kind of broker. Also returns batches that the producer has sent at its peak rate."""
    figures: Figures = {}
    began = time.monotonic()

    def note(**new: float) -> None:
        figures.update(new)
        listed = ", ".join(f"{name} {value:,.2f}" for name, value in new.items())
        print(f"{kind}, after {time.monotonic() - began:.0f} s: {listed}", file=sys.stderr)

    cluster = new_cluster(options.program, kind)
    if not options.only_produce:
        note(start=start_seconds(cluster))
    rate, cost = peak(cluster, options.records)
    batches = newer_batches(cluster)
    note(rate=rate, cost=cost, batch=mean_bytes(batches))
    if options.only_produce:
        return figures, batches
    note(half_p99=latency(cluster, int((kafka_rate or rate) / 2), options.seconds)[1])
    p50, p99 = latency(cluster, LOW_RATE, options.seconds)
    note(low_p50=p50, low_p99=p99)
    note(**read_old_records(cluster, 2 * options.records), disk_rate=disk_rate(cluster, batches))
    note(idle=idle_percent(cluster, options.partitions, options.seconds))

    clear()
    cluster = SecuredCluster(DIRECTORY, options.program, CONFIGS, ())
    cluster.site.jvm = java.SERVER
    cluster.add(**{kind: IDS})
    rate, cost = peak(cluster, options.records // 2)
    note(tls_rate=rate, tls_cost=cost)
    return figures, batches


def print_table(kafka: Figures, ours: Figures, relays: list[Figures], partitions: int) -> None:
    print("| `acks=all`, replication factor 3 | Kafka | example broker | ratio | pushing relay | pulling relay |")
    print("| --- " * 6 + "|")
    for row, (label, digits) in ROWS.items():
        if row in ours:
            theirs, own, *bare = (f"{it[row]:,.{digits}f}" if row in it else "" for it in (kafka, ours, *relays))
            ratio = f"{ours[row] / kafka[row]:.2f}×" if kafka.get(row) else ""
            print(f"| {label.format(partitions=partitions)} | {theirs} | {own} | {ratio} | {' | '.join(bare)} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="tests/cluster/throughput", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--program", type=Path, metavar="PATH", help="the broker, if it is built already")
    parser.add_argument("--records", type=int, default=1_500_000, metavar="N", help="at the peak rate (1,500,000)")
    parser.add_argument("--seconds", type=int, default=8, metavar="N", help="of each timed phase (8)")
    parser.add_argument("--partitions", type=int, default=1_000, metavar="N", help="of the idle cluster (1,000)")
    parser.add_argument("--only-produce", action="store_true", help="only the first rows, and without Kafka's brokers")
    parser.add_argument("--only-steps", action="store_true", help="only the table of the steps of one batch")
    parser.add_argument("--single", action="store_true", help="instead, the steps of a batch in exactly_once")
    options = parser.parse_args()
    limit(3600)
    if options.single:
        program, relay_program = options.program or build("exactly_once"), build_baseline("relay")
        clear()
        print_steps(measure_single(program.resolve(), relay_program, DIRECTORY))
        clear()
        return
    java.install()
    options.program, relay_program = options.program or build("broker"), build_baseline("relay")
    if not options.only_steps:
        kafka = {} if options.only_produce else measure(options, "kafka")[0]
        ours, batches = measure(options, "ours", kafka.get("rate"))
        clear()
        relays = [measure_relay(relay_program, mode, batches, options.records) for mode in MODES]
        print_table(kafka, ours, relays, options.partitions)
        print()
    clear()
    if shutil.which("perf"):
        print_steps(measure_steps(options.program.resolve(), relay_program, DIRECTORY, CONFIGS))
    else:
        print("The steps of a batch are not counted: perf is not installed.")
    clear()


main()
