"""Measures the example broker and Apache Kafka with compressed batches, and with many clients on many partitions.

It sends JSON events of 150 bytes to 2 kB with Kafka's Java clients, to three of Kafka's brokers and then to three
example brokers, and prints their processor time. Each cluster first takes 225,000 events as a warm-up. Kafka's first
rows still include compilation.

- Codecs. One producer sends 150 MB to a partition with one replica, after 75 MB that do not count. The time is that
  broker's. Sizes are before compression.
- Codec alone. `tests/cluster/relay/codec.rs` passes the same batches through the same library, with one context and one
  buffer, and parses no record.
- 100 producers. Together they send 500 batches a second, of one event each, with `acks=all` and replication factor 3.
  Each writes to 20 partitions, and a group of three consumers reads all. The time is that of the three brokers, in the
  second of two runs of 20 s.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import java
from cluster import Cluster
from measurement import DIRECTORY, brokers, clear, create_partitions, new_cluster, with_processor_seconds
from process import Died, Process
from programs import build, limit
from relay import build_baseline

CODECS = "gzip", "snappy", "lz4", "zstd"
# The codec of the producer, and that of the topic if it has one.
CASES = [(codec, None) for codec in ("none", *CODECS)] + [("none", codec) for codec in ("gzip", "zstd")]
BATCH_BYTES = 16_000, 900_000
PRODUCERS, CONSUMERS, RATE = 100, 3, 500
PARTITIONS = 100, 1_000
WARM_UP_SECONDS = 45
# The label of a row, its figure, and the figure of the codec alone.
Row = tuple[str, float, float | None]


class Clients:
    """`Events.java`, which describes the commands."""

    def __init__(self, cluster: Cluster) -> None:
        command = java.command("Events", cluster.servers, options=java.SERVER, level="warn")
        self._process = Process("the clients", command, DIRECTORY / "events.log")

    def __call__(self, *words: object) -> int:
        self._process.send_line("\t".join(map(str, words)))
        return int(self._process.until(time.monotonic() + java.COMMAND_SECONDS))


def codec_seconds(program: Path, log: Path, to: str | None) -> float:
    """The time of the codec alone, for all batches of a log."""
    commands = ([program, segment, *filter(None, [to])] for segment in log.glob("*.log"))
    return sum(float(subprocess.check_output(command).split()[0]) for command in commands)


def codec_rows(cluster: Cluster, clients: Clients, megabytes: int, baseline: Path | None) -> Iterator[Row]:
    """Each topic has one replica, since a follower uses no codec."""
    leader = cluster.brokers[0]
    for batch_bytes in BATCH_BYTES:
        for codec, to in CASES:
            topic = f"{codec}-{to}-{batch_bytes}"
            configs = "min.insync.replicas=1", f"compression.type={to or 'producer'}"
            cluster.create(topic, *configs, replicas=[[leader.id]])
            send = partial(clients, "batches", topic, codec, batch_bytes)
            warm_up = send(megabytes * 500_000)
            sent, seconds = with_processor_seconds([leader.process], partial(send, megabytes * 1_000_000))
            alone = None
            if baseline and (to or codec != "none"):
                log = leader.log_directory(f"{codec}-None-{batch_bytes}", 0)
                alone = codec_seconds(baseline, log, to) * 1e9 / (warm_up + sent)
            label = f"{codec}{f', stored as {to}' if to else ''}: batches of {batch_bytes // 1000} kB, ms for 1 MB"
            yield label, seconds * 1e9 / sent, alone


def client_rows(cluster: Cluster, clients: Clients, seconds: int) -> Iterator[Row]:
    for partitions in PARTITIONS:
        topic = f"many-{partitions}"
        create_partitions(cluster, topic, partitions)
        if clients("connect", topic, PRODUCERS, CONSUMERS) != partitions:
            raise Died(f"the producers do not see all partitions of {topic}")
        send = partial(clients, "trickle", RATE, seconds)
        send()
        batches, used = with_processor_seconds(brokers(cluster), send)
        clients("disconnect")
        cluster.tool("topics", "--delete", "--topic", topic)
        yield f"{PRODUCERS} producers, {partitions:,} partitions: µs for a batch", used * 1e6 / batches, None


def warm_up_brokers(cluster: Cluster, clients: Clients) -> None:
    """Lets Kafka's JVMs compile the code of producers, followers and consumers."""
    cluster.create("warm-up")
    clients("connect", "warm-up", PRODUCERS // 10, CONSUMERS)
    clients("trickle", 10 * RATE, WARM_UP_SECONDS)
    clients("disconnect")


def measure(options: argparse.Namespace, kind: str, baseline: Path | None) -> list[Row]:
    cluster = new_cluster(options.program, kind)
    clients, rows = Clients(cluster), []
    warm_up_brokers(cluster, clients)
    parts = {
        "codecs": codec_rows(cluster, clients, options.megabytes, baseline),
        "clients": client_rows(cluster, clients, options.seconds),
    }
    for part in [options.only] if options.only else parts:
        for row in parts[part]:
            print(f"{kind}: {row[0]}: {row[1]:.2f}", file=sys.stderr)
            rows.append(row)
    return rows


def print_table(kafka: list[Row], ours: list[Row]) -> None:
    print("| processor time | Kafka | example broker | example broker / Kafka | codec alone | example broker / codec |")
    print("| --- " * 6 + "|")
    theirs = {label: figure for label, figure, _ in kafka}

    def beside(own: float, other: float | None) -> tuple[str, str]:
        return (formatted(other), f"{own / other:.2f}×") if other else ("", "")

    def formatted(figure: float) -> str:
        return f"{figure:,.{2 if figure < 100 else 0}f}"

    for label, own, alone in ours:
        figure, ratio = beside(own, theirs.get(label))
        print(f"| {' | '.join([label, figure, formatted(own), ratio, *beside(own, alone)])} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="tests/cluster/loads", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--program", type=Path, metavar="PATH", help="an example broker that is built already")
    parser.add_argument("--megabytes", type=int, default=150, metavar="N", help="of records for each codec (150)")
    parser.add_argument("--seconds", type=int, default=20, metavar="N", help="of each run with many clients (20)")
    parser.add_argument("--only", choices=("codecs", "clients"), help="only these rows")
    parser.add_argument("--without-kafka", action="store_true", help="only the example broker")
    options = parser.parse_args()
    limit(3600)
    java.install()
    options.program, baseline = options.program or build("broker"), build_baseline("codec")
    kafka = [] if options.without_kafka else measure(options, "kafka", None)
    print_table(kafka, measure(options, "ours", baseline))
    clear()


main()
