"""Records a second, latency and requests of `crates/diskless`.

The broker runs on MinIO, behind a proxy that holds each request for at least 50 ms. Kafka's performance tools send
400,000 records of 1,000 bytes at full rate, and 20,000 at the low rate; the first quarter is a warm-up. A batch has up
to 512 KiB, or 64 KiB with 1,000 partitions. A new broker, with nothing in memory, serves the consumer. The bare puts
are as many as the broker's and of their mean size, from `curl` with eight in flight. They need no Kafka client, and
reuse the hash that signs a put. The latency at full rate includes the wait in the producer's buffer. The gets of a
producer are the broker's check for a successor, one a second.
"""

import argparse
import hashlib
import os
import re
import shutil
import time

from diskless import BUCKET, S3, command, listen_port
from kinds import JAVA, WORK
from launcher import Launcher
from process import Process
from programs import build, limit, run
from throughput import PRODUCER, RUN_SECONDS, consume_records, tool

LATENCY, RECORD_BYTES, LOW_RATE = 0.05, 1000, 1000
LOGS = WORK / "throughput"
# Random records would take the producer most of a core.
PAYLOAD = LOGS / "payload"
# As many as the broker has.
PUTS_IN_FLIGHT = 8
COLUMNS = (
    *("put interval, ms", "partitions", "", "records a second", "median, ms", "99th percentile, ms"),
    *("puts a second", "puts for each MB", "gets for each MB", "bytes a second / bare puts"),
)


def bare_put_rate(s3: S3, size: int, count: int) -> float:
    """The bytes a second of `count` puts of one object, from a client that does nothing else."""
    content, path = os.urandom(size), LOGS / "object"
    path.write_bytes(content)
    keys = f"{s3.environment['AWS_ACCESS_KEY_ID']}:{s3.environment['AWS_SECRET_ACCESS_KEY']}"
    # The broker's puts have a signed payload too, which the server checks.
    signature = "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", keys
    headers = "--header", f"x-amz-content-sha256: {hashlib.sha256(content).hexdigest()}"
    parallel = "--parallel", "--parallel-immediate", "--parallel-max", str(PUTS_IN_FLIGHT)
    urls = f"{s3.environment['AWS_ENDPOINT']}/{BUCKET}/bare/[1-{count}]"
    began = time.monotonic()
    options = "--no-progress-meter", "--fail", "--fail-early", "--noproxy", "*"
    run("curl", *options, *signature, *headers, *parallel, "-T", str(path), urls)
    return size * count / (time.monotonic() - began)


def produce(launcher: Launcher, topic: str, count: int, rate: int, batch_bytes: int) -> tuple[float, str, str]:
    """Returns the records a second, and the median and the 99th percentile of latency, after a warm-up."""
    words = "--topic", topic, "--num-records", count, "--bootstrap-server", launcher.address
    more = "--payload-file", PAYLOAD, "--throughput", rate, "--warmup-records", count // 4
    sizes = "--command-property", "max.request.size=8000000", f"batch.size={batch_bytes}"
    printed = tool(launcher, PRODUCER, *words, *more, *sizes)
    per_second, median, highest = re.findall(r"([\d.]+) records/sec.* (\d+) ms 50th.* (\d+) ms 99th", printed)[-1]
    return float(per_second), median, highest


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="tests/clients/diskless-throughput",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--records", type=int, default=400_000, metavar="N", help="of a run at full rate (400000)")
    records = parser.parse_args().records
    limit(RUN_SECONDS)
    program, commands = build("diskless", "s3"), {JAVA: JAVA.install()}
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    PAYLOAD.write_text("x" * RECORD_BYTES)
    s3 = S3(LOGS / "minio.log", latency=LATENCY)

    def take_over(interval: int) -> Launcher:
        words = command(program, s3.environment, f"s3://{BUCKET}/broker", "--put-interval-ms", str(interval))
        broker = Process("the broker", words, LOGS / "broker.log")
        return Launcher("diskless", commands, f"127.0.0.1:{listen_port(broker)}", LOGS)

    def requests(count: int, per_second: float) -> list[str]:
        puts, gets, megabytes = s3.requests["PUT"], s3.requests["GET"], count * RECORD_BYTES / 1e6
        return [f"{puts * per_second / count:.1f}", f"{puts / megabytes:.2f}", f"{gets / megabytes:.2f}"]

    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    # A request has one batch of each partition, and only five are in flight.
    for interval, partitions, batch_bytes in ((50, 10, 512 << 10), (10, 10, 512 << 10), (50, 1000, 64 << 10)):
        launcher, topic = take_over(interval), f"topic-{interval}-{partitions}"
        client = launcher(JAVA)
        client.do("create", topic, partitions)
        client.quit()
        for what, count, rate in (("produce", records, -1), ("produce 1,000 a second", 20 * LOW_RATE, LOW_RATE)):
            s3.requests.clear()
            per_second, *latencies = produce(launcher, topic, count, rate, batch_bytes)
            counts, ratio = requests(count, per_second), ""
            if rate < 0:
                puts, put_bytes = s3.requests["PUT"], s3.requests["bytes"]
                ratio = f"{put_bytes * per_second / count / bare_put_rate(s3, put_bytes // puts, puts):.2f}×"
            print_row(interval, f"{partitions:,}", what, f"{per_second:,.0f}", *latencies, *counts, ratio)
        # A new broker has no objects in memory.
        launcher = take_over(interval)
        s3.requests.clear()
        per_second = consume_records(launcher, topic, records)
        gets = requests(records, per_second)[-1]
        print_row(interval, f"{partitions:,}", "consume", f"{per_second:,.0f}", *[""] * 4, gets, "")


main()
