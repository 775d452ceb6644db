"""Records a second, latency and requests of `examples/diskless`, on an S3 server with 50 ms of latency."""

import argparse
import re
import shutil

from diskless import BUCKET, S3, command, listen_port
from kinds import JAVA, WORK
from launcher import Launcher
from process import Process
from programs import build, limit
from throughput import CONSUMER, PRODUCER, RUN_SECONDS, tool

LATENCY, RECORD_BYTES = 0.05, 1000


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/clients/diskless-throughput", description=__doc__)
    parser.add_argument("--records", type=int, default=100_000, metavar="N", help="of a run at full rate (100000)")
    records = parser.parse_args().records
    limit(RUN_SECONDS)
    program, commands, logs = build("diskless", "s3"), {JAVA: JAVA.install()}, WORK / "throughput"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    s3 = S3(logs / "minio.log", latency=LATENCY)

    def take_over() -> Launcher:
        broker = Process("the broker", command(program, s3.environment, f"s3://{BUCKET}"), logs / "broker.log")
        return Launcher("diskless", commands, f"127.0.0.1:{listen_port(broker)}", logs)

    print("partitions  what              records a second  99th percentile, ms  puts a second  puts/MB  gets/MB")
    for partitions in (10, 1000):
        launcher, topic = take_over(), f"topic-{partitions}"
        client = launcher(JAVA)
        client.do("create", topic, partitions)
        client.quit()
        for what, count, rate in (("produce", records, -1), ("produce 1,000/s", 20_000, 1000), ("consume", records, 0)):
            # A new broker has no entries in memory.
            launcher = launcher if rate else take_over()
            words = "--topic", topic, "--num-records", count, "--bootstrap-server", launcher.address
            s3.requests.clear()
            if rate:
                more = "--record-size", RECORD_BYTES, "--throughput", rate, "--warmup-records", count // 4
                sizes = "--command-property", "max.request.size=8000000", "batch.size=65536"
                printed = tool(launcher, PRODUCER, *words, *more, *sizes)
                per_second, latency = re.findall(r"([\d.]+) records/sec.* (\d+) ms 99th", printed)[-1]
            else:
                per_second, latency = tool(launcher, CONSUMER, *words).splitlines()[-1].split(",")[-1], ""
            megabytes, seconds = count * RECORD_BYTES / 1e6, count / float(per_second)
            puts, gets = s3.requests["PUT"], s3.requests["GET"]
            row = f"{float(per_second):16,.0f}  {latency:>19}  {puts / seconds:13.1f}"
            print(f"{partitions:10}  {what:16}  {row}  {puts / megabytes:7.2f}  {gets / megabytes:7.2f}", flush=True)


main()
