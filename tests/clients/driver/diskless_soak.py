"""A steady load on `examples/diskless`, with retention and takeovers: each record once, in a store of level size."""

import argparse
import os
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import expected
from client import Failed
from diskless import TAKEOVERS, Brokers
from hosts import directory
from kinds import CONFLUENT, JAVA, WORK, Kind
from launcher import Launcher
from logs import check_logs
from process import Died, kill_all
from programs import Missing, build, limit
from report import Report
from restart import INPUTS, PARTITIONS, Pipeline, output
from scenarios import MAX_POLLS

# Each client writes twice this many records in a round, and copies them.
RECORDS = 600
ROUND_SECONDS = 10
SAMPLE_SECONDS = 2
# The time for the installation, the start and the last round.
SPARE_SECONDS = 600
# The store has its full size after this many times the retention.
WARM_UP = 2
TOLERANCE = 0.2


class Sample(NamedTuple):
    seconds: float
    objects: int
    bytes: int


class Load:
    """A pipeline of one client, and a consumer of its inputs and its committed outputs."""

    def __init__(self, launcher: Launcher, kind: Kind) -> None:
        self.kind, self.read = kind, 0
        # By how many seconds a round has begun late, at most.
        self.delay = 0.0
        self._pipeline, self._reader = Pipeline(launcher, kind, f"{kind.name}-", RECORDS), launcher(kind)
        inputs = [self._pipeline.prefix + topic for topic in INPUTS]
        topics = [*inputs, *map(output, inputs)]
        # The number of the next record of each partition.
        self._next = {(topic, index): index for topic in topics for index in range(PARTITIONS)}
        self._reader.do("committed")
        self._reader.do("assign", *(f"{topic}:{PARTITIONS}" for topic in topics))

    @property
    def written(self) -> int:
        return sum(self._pipeline.written.values()) + sum(batch.count for batch in self._pipeline.committed)

    def run(self, start: float, seconds: float, stopped: threading.Event) -> None:
        """A round that a takeover has delayed is made up for, so the rate stays the same."""
        for number in range(int(seconds // ROUND_SECONDS)):
            due = start + number * ROUND_SECONDS
            if stopped.wait(due - time.monotonic()):
                return
            self.delay = max(self.delay, time.monotonic() - due)
            self._pipeline.run_round()
            self._poll(MAX_POLLS, self.written - self.read)
        # No further record may come.
        self._poll(200, 0)
        for client in (self._reader, self._pipeline.writer, self._pipeline.copier):
            client.quit()

    def _poll(self, polls: int, enough: int) -> None:
        for record in self._reader.do("poll", polls, enough):
            number = self._next[record.topic, record.partition]
            if record.value != f"record-{number}":
                raise Failed(f"{self.kind.name} has read {record} instead of record-{number}")
            self._next[record.topic, record.partition] += PARTITIONS
            self.read += 1


def measure(bucket: Path, seconds: float) -> Sample:
    """MinIO has a directory for each object. Its size includes about 400 bytes of metadata."""
    objects = size = 0
    for folder, _, files in os.walk(bucket):
        objects += "xl.meta" in files
        for name in files:
            with suppress(FileNotFoundError):
                size += os.stat(os.path.join(folder, name)).st_size
    return Sample(seconds, objects, size)


def sample(bucket: Path, start: float, seconds: float, stopped: threading.Event) -> list[Sample]:
    samples = []
    while not stopped.wait(SAMPLE_SECONDS) and (elapsed := time.monotonic() - start) < seconds:
        samples.append(measure(bucket, elapsed))
        if len(samples) % (60 // SAMPLE_SECONDS) == 0:
            print(f"{elapsed:5.0f} s: {samples[-1].objects} objects, {samples[-1].bytes} bytes")
    return samples


def take_over(brokers: Brokers, start: float, seconds: float, stopped: threading.Event) -> list[bool]:
    """Each takeover comes a little later in its round than the last, so that they hit different steps."""
    ended = []
    for number in range(TAKEOVERS):
        round_start = seconds * (number + 0.5) / TAKEOVERS // ROUND_SECONDS * ROUND_SECONDS
        if stopped.wait(start + round_start + 0.2 * number - time.monotonic()):
            break
        ended.append(brokers.take_over(is_killed=number % 3 == 2))
    return ended


def soak(report: Report, brokers: Brokers, loads: list[Load], seconds: float) -> list[Sample]:
    timing = time.monotonic(), seconds, (stopped := threading.Event())
    with ThreadPoolExecutor(len(loads) + 2) as threads:
        takeovers = threads.submit(take_over, brokers, *timing)
        samples = threads.submit(sample, brokers.s3.bucket, *timing)
        try:
            for it in as_completed([takeovers, samples, *(threads.submit(load.run, *timing) for load in loads)]):
                it.result()
        finally:
            stopped.set()
    ended = takeovers.result()
    report.check(f"{TAKEOVERS} takeovers: each fenced broker has exited", ended == [True] * TAKEOVERS, ended)
    for load in loads:
        what = f"{load.kind.name}: has read each of {load.written} records once and in order"
        report.check(what, load.read == load.written, load.read)
    # On an overloaded machine the rate is not steady, and then neither is the store.
    print(f"the rounds were at most {max(load.delay for load in loads):.0f} s late")
    return samples.result()


def check_level(report: Report, samples: list[Sample]) -> None:
    """Compares the means of three periods. Without deletions they would differ by more than a half."""
    count = len(samples) // 3
    periods = [samples[start : start + count] for start in (0, count, 2 * count)]
    for what in ("objects", "bytes"):
        means = [round(mean(getattr(it, what) for it in period)) for period in periods]
        largest = max(getattr(it, what) for it in samples)
        is_level = max(means) <= min(means) * (1 + TOLERANCE)
        report.check(f"the store's {what} are level: means of {means}, at most {largest}", is_level)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/clients/diskless-soak", description=__doc__)
    parser.add_argument("minutes", type=int, nargs="?", default=30, metavar="MINUTES", help="of the load (30)")
    parser.add_argument("--retention", type=int, default=120, metavar="SECONDS", help="of the records (120)")
    parser.add_argument("--program", type=Path, metavar="PATH", help="a broker that is built already")
    options = parser.parse_args()
    seconds, warm_up = options.minutes * 60, WARM_UP * options.retention
    if options.retention < 2 * ROUND_SECONDS or seconds < 2 * warm_up:
        parser.error(f"the retention must be from {2 * ROUND_SECONDS} s to 1/{2 * WARM_UP} of the run")
    sys.stdout.reconfigure(line_buffering=True)
    program = options.program or build("diskless", "s3")
    limit(seconds + SPARE_SECONDS)
    report, logs = Report(), Path(directory(WORK, "soak"))
    logs.mkdir(parents=True)
    # Each takeover starts the program again, so a build in the meantime must not replace it.
    program = Path(shutil.copy(program, logs))
    try:
        commands = {kind: kind.install() for kind in (JAVA, CONFLUENT)}
        brokers = Brokers(program, logs / "broker.log", "--retention-ms", f"{options.retention * 1000}", on_s3=True)
        launcher = Launcher("soak", commands, brokers.address, logs)
        samples = soak(report, brokers, [Load(launcher, kind) for kind in commands], seconds)
        (logs / "sizes.txt").write_text("".join(f"{it.seconds:.0f} {it.objects} {it.bytes}\n" for it in samples))
        check_level(report, [it for it in samples if it.seconds >= warm_up])
        print(f"requests to the store: {dict(brokers.s3.requests)}; lost responses: {brokers.proxy.lost}")
    except (Died, Failed, Missing) as error:
        report.fail("the run", error)
    check_logs(report, expected.of_clients("diskless-s3"))
    kill_all()
    report.close()
    return 1 if report.failed else 0


sys.exit(main())
