"""Records a second and processor time of the example broker, as ratios to those of one node of Apache Kafka.

Kafka's performance tools produce and consume records with each broker. The script prints the medians of the rounds,
after one more as a warm-up. Without `--stored`, the example broker has no data directory. With it, it flushes as seldom
as Kafka does.
"""

import argparse
import re
import shutil
import sys
import time
from collections import defaultdict
from contextlib import suppress
from statistics import median

from broker import NO_FLUSHES, Broker
from kafka import KafkaNode
from kinds import JAVA, WORK
from launcher import Launcher
from process import Died
from programs import build, limit

RUN_SECONDS = 3600
TOOL_SECONDS = 300
# Kafka runs long here, as in production, so it keeps the JVM's default compilers and collector.
OPTIONS = ("-Xmx1g",)
PRODUCER, CONSUMER = "org.apache.kafka.tools.ProducerPerformance", "org.apache.kafka.tools.ConsumerPerformance"


def main():
    parser = argparse.ArgumentParser(
        prog="tests/clients/throughput", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--records", type=int, default=2_000_000, metavar="N", help="of one round (2000000)")
    parser.add_argument("--size", type=int, default=100, metavar="BYTES", help="of a record (100)")
    parser.add_argument(
        "--rounds", type=int, default=3, metavar="N", help="of which the median counts, after one more (3)"
    )
    parser.add_argument("--stored", action="store_true", help="have the example broker keep its records in files too")
    options = parser.parse_args()
    limit(RUN_SECONDS)
    program = build("broker")
    commands = {JAVA: JAVA.install()}
    logs = WORK / "throughput"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    flags = [f"--data-dir={logs / 'data'}", NO_FLUSHES] if options.stored else []
    brokers = {
        "kafka": KafkaNode(logs / "kafka", logs / "kafka.log", options=OPTIONS),
        "example": Broker(program, logs / "example.log", *flags),
    }
    launchers = {name: Launcher(name, commands, broker.address, logs) for name, broker in brokers.items()}
    clients = {name: launcher(JAVA) for name, launcher in launchers.items()}

    print("partitions  what      records a second  processor time   (the example broker's over Kafka's)")
    for partitions in (1, 12):
        measured = defaultdict(list)
        for number in range(options.rounds + 1):
            for name, broker in brokers.items():
                topic = f"topic-{partitions}-{number}"
                clients[name].do("create", topic, partitions)
                for what, measure in (("produce", produce), ("consume", consume)):
                    before = broker.process.processor_seconds()
                    rate = measure(launchers[name], topic, options)
                    used = broker.process.processor_seconds() - before
                    # The first round is a warm-up.
                    if number:
                        measured[name, what].append((rate, used))
                clients[name].do("delete", topic)
        for what in ("produce", "consume"):
            (rate, used), (theirs, they_used) = (
                [median(values) for values in zip(*measured[name, what], strict=True)] for name in ("example", "kafka")
            )
            print(f"{partitions:10}  {what}   {rate / theirs:16.2f}  {used / they_used:14.2f}", flush=True)
            print(f"{'':22}{rate:,.0f} and {theirs:,.0f} a second, {used:.2f} and {they_used:.2f} s", flush=True)


def produce(launcher, topic, options):
    words = ["--topic", topic, "--num-records", options.records, "--record-size", options.size, "--throughput", -1]
    printed = tool(launcher, PRODUCER, *words, "--bootstrap-server", launcher.address)
    return float(re.findall(r"([\d.]+) records/sec", printed)[-1])


def consume(launcher, topic, options):
    return consume_records(launcher, topic, options.records)


def consume_records(launcher: Launcher, topic: str, count: int) -> float:
    """Returns the records a second."""
    words = ["--topic", topic, "--num-records", count, "--timeout", 60_000]
    printed = tool(launcher, CONSUMER, *words, "--bootstrap-server", launcher.address)
    columns = printed.splitlines()[-1].split(",")
    # The tool succeeds after its timeout too.
    if (read := int(columns[4])) < count:
        sys.exit(f"the consumer has read {read} of {count} records")
    # The last column excludes the time to join the group.
    return float(columns[-1])


def tool(launcher, program, *arguments):
    """Runs a tool until it exits, and returns its output."""
    process = launcher.java(program, *arguments, options=OPTIONS)
    printed, deadline = [], time.monotonic() + TOOL_SECONDS
    with suppress(Died):
        while True:
            printed.append(process.until(deadline))
    if process.ended(10) != 0:
        sys.exit(f"{program}: {process.last_output()}")
    return "\n".join(printed)


if __name__ == "__main__":
    main()
