"""A steady load on `crates/diskless`, with retention and takeovers: each record once, in a store of level size.

The broker runs as in the scenario `diskless-s3`. Every ten seconds the Java client and confluent-kafka each write 1,200
records idempotently, and copy them in transactions, of which one in three aborts. Ten takeovers, three after a kill,
are spread over the run. A consumer of each client must read each input and each committed output once and in order. The
store is sampled every two seconds. After twice the retention, its mean objects and bytes in three periods may differ by
a fifth. That needs a machine that keeps the rate, so the run prints by how much its rounds were late. A run of a few
minutes is uneven too: a new broker deletes nothing before its first checkpoint. The samples and the logs are in
`tests/clients/.work/soak`.

A run with `--streams` has the same store, failed puts, lost responses, takeovers and check of the store's size. The
broker has no retention of its own. One instance of a word count (`Words.java`) runs with
`exactly_once_v2` and without a cache, so each update of a count is a record of its changelog and of its output.

Each line of the input counts a fruit and a number, or deletes a number's count. The changelog and the output are
compacted, with a `delete.retention.ms` of one minute. A busy topic has a short retention, so the broker must copy the
other batches out of its puts. `word_count.py` and `diskless_soak.py` have the rates and configs.

The application is restored after 40 % of the run, and during a takeover after 75 %. The driver pauses it (SIGSTOP)
until `kafka-transactions` shows an open transaction in the changelog, and then kills it. The next instance has an empty
state directory. The input waits until that one runs, and then has each number once, so a count that was lost or revived
shows in its next update. The run checks the following:

- A `read_committed` consumer gets exactly the updates that follow from the delivered lines, in the order of each word.
- Each restore reads all partitions of the changelog from offset 0, and finds fewer than half of the records that were
  committed to it.
- At the end, a new consumer finds fewer records in the output than were written. They have each word's last count, and
  no deleted one.
- `kafka-topics` shows a retention, or compaction with that `delete.retention.ms`, for each topic.
- Each record of the busy topic is delivered and read. Its Java consumer has the default configs, so it may read the
  last seconds again after a takeover.
"""

import argparse
import os
import shutil
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import expected
from applications import Variant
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
from tools import Tools
from word_count import WordCount, create_topic

# Each client writes twice this many records in a round, and copies them.
RECORDS = 600
ROUND_SECONDS = 10
# With `--streams`, the busy topic gets this many records of this size each second.
BUSY_RECORDS, BUSY_BYTES = 100, 2000
# A request has one batch of 16 kB for each partition, so with this many one request a second keeps the rate.
BUSY_PARTITIONS = 16
# The Java consumer's default.
AUTO_COMMIT_SECONDS = 5
# The parts of the run after which the word count is restored. The second restore begins with a takeover.
RESTORES = 0.4, 0.75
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


class Load(ABC):
    """Clients that work in rounds, on a thread of their own."""

    # By how many seconds a round has begun late, at most.
    delay = 0.0

    @abstractmethod
    def run(self, start: float, seconds: float, stopped: threading.Event) -> None: ...

    @abstractmethod
    def finish(self, report: Report) -> None:
        """Reads what is left, and checks the whole run."""

    def _rounds(self, interval: int, start: float, seconds: float, stopped: threading.Event) -> Iterator[int]:
        """Yields each round's second when it is due. A delayed round is made up for, so the rate stays the same."""
        for second in range(0, int(seconds), interval):
            if stopped.wait(start + second - time.monotonic()):
                return
            self.delay = max(self.delay, time.monotonic() - start - second)
            yield second


class PipelineLoad(Load):
    """A pipeline of one client, and a consumer of its inputs and its committed outputs."""

    def __init__(self, launcher: Launcher, kind: Kind) -> None:
        self.kind, self.read = kind, 0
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
        for _ in self._rounds(ROUND_SECONDS, start, seconds, stopped):
            self._pipeline.run_round()
            self._poll(MAX_POLLS, self.written - self.read)

    def finish(self, report: Report) -> None:
        # No further record may come.
        self._poll(200, 0)
        for client in (self._reader, self._pipeline.writer, self._pipeline.copier):
            client.quit()
        what = f"{self.kind.name}: has read each of {self.written} records once and in order"
        report.check(what, self.read == self.written, self.read)

    def _poll(self, polls: int, enough: int) -> None:
        for record in self._reader.do("poll", polls, enough):
            number = self._next[record.topic, record.partition]
            if record.value != f"record-{number}":
                raise Failed(f"{self.kind.name} has read {record} instead of record-{number}")
            self._next[record.topic, record.partition] += PARTITIONS
            self.read += 1


class WordLoad(Load):
    """The word count, with a step each second."""

    def __init__(self, words: WordCount) -> None:
        self._words = words

    def run(self, start: float, seconds: float, stopped: threading.Event) -> None:
        restores, steps = [int(seconds * part) for part in RESTORES], 0
        for second in self._rounds(1, start, seconds, stopped):
            if second in restores:
                self._words.restore()
            # A late round writes all steps that are due at once. One flush for each would not catch up.
            if due := min(int(time.monotonic() - start) + 1, int(seconds)) - steps:
                self._words.write(due)
                self._words.poll()
                steps += due

    def finish(self, report: Report) -> None:
        records, written = self._words.finish(report), self._words.written
        report.check(f"the output is compacted: it has {records} of {written} updates", records < written)


class BusyLoad(Load):
    """A producer and a group with the Java client's defaults, on a topic that has most of each put's bytes."""

    def __init__(self, launcher: Launcher, tools: Tools, retention_ms: int) -> None:
        self._application = launcher.application(variant := Variant(JAVA))
        create_topic(tools, variant.topic, BUSY_PARTITIONS, f"retention.ms={retention_ms}")
        self._application.subscribe()

    def run(self, start: float, seconds: float, stopped: threading.Event) -> None:
        busy = self._application
        for _ in self._rounds(1, start, seconds, stopped):
            busy.send(BUSY_RECORDS, BUSY_BYTES)
            busy.require("sends", lambda: busy.is_idle)
            self.delay = max(self.delay, busy.unreported / BUSY_RECORDS)

    def finish(self, report: Report) -> None:
        busy = self._application
        busy.require("reads the busy topic", lambda: not busy.unreported and busy.delivered <= set(busy.read))
        errors, again = [*busy.failed.values(), *busy.errors], len(busy.read) - len(busy.delivered)
        report.check(f"the busy topic: each of {busy.sent} records is delivered and read", not errors, errors[:3])
        # A consumer that finds no broker drops its metadata, and then rejoins its group at its last committed offsets.
        limit = TAKEOVERS * 2 * AUTO_COMMIT_SECONDS * BUSY_RECORDS
        report.check(f"its consumer has read {again} of them again, of at most {limit}", again <= limit)


def streams_loads(launcher: Launcher, retention_seconds: int) -> list[Load]:
    """The busy topic expires first, so the broker has to copy the other batches out of its puts."""
    words = WordCount(launcher, retention_seconds)
    return [WordLoad(words), BusyLoad(launcher, words.tools, retention_seconds * 1000 // 2)]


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
        load.finish(report)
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
    parser = argparse.ArgumentParser(
        prog="tests/clients/diskless-soak", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("minutes", type=int, nargs="?", default=30, metavar="MINUTES", help="of the load (30)")
    parser.add_argument("--retention", type=int, default=120, metavar="SECONDS", help="of the records (120)")
    parser.add_argument("--streams", action="store_true", help="Kafka Streams on compacted topics, and a busy topic")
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
        commands = {kind: kind.install() for kind in ([JAVA] if options.streams else [JAVA, CONFLUENT])}
        flags = [] if options.streams else ["--retention-ms", f"{options.retention * 1000}"]
        brokers = Brokers(program, logs / "broker.log", *flags, on_s3=True)
        launcher = Launcher("soak", commands, brokers.address, logs)
        if options.streams:
            loads = streams_loads(launcher, options.retention)
        else:
            loads = [PipelineLoad(launcher, kind) for kind in commands]
        samples = soak(report, brokers, loads, seconds)
        (logs / "sizes.txt").write_text("".join(f"{it.seconds:.0f} {it.objects} {it.bytes}\n" for it in samples))
        check_level(report, [it for it in samples if it.seconds >= warm_up])
        print(f"requests to the store: {dict(brokers.s3.requests)}; lost responses: {brokers.proxy.lost}")
    except (Died, Failed, Missing) as error:
        report.fail("the run", error)
    check_logs(report, [*expected.of_clients("diskless-s3"), *(expected.KILLED_STREAMS if options.streams else [])])
    kill_all()
    report.close()
    return 1 if report.failed else 0


sys.exit(main())
