"""A word count of Kafka Streams on compacted topics: its counts stay right when it is restored from its changelog."""

import random
import re
import signal
import time
from collections import Counter, defaultdict, deque
from typing import NamedTuple

import diskless
from client import Client, Failed, Record
from kinds import JAVA
from launcher import Launcher
from operator_tools import producers, sizes
from report import Report
from streams import EXACTLY_ONCE, FRUITS, PARTITIONS, Instance, Restored
from tools import Tools

INPUT, OUTPUT = "lines", f"counts-{EXACTLY_ONCE}"
CHANGELOG = f"words-{EXACTLY_ONCE}-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog"
DELETE_RETENTION = "delete.retention.ms=60000"
# A line is a label and a number below `NUMBERS`. It counts both, or with the label `FORGET` deletes the number's count.
NUMBERS, FORGET = 2000, "forget"
# A step writes this many lines with each label. At one step a second, a fifth of the tombstones outlive their minute.
LINES = 12
# The timeout of a poll is 5 ms.
POLLS = 40

# The steps of the short scenario, and a retention that outlasts it.
STEPS, RETENTION_SECONDS = 400, 600
# A record of the changelog has more than twice this many bytes.
HALF_RECORD_BYTES = 8


class Restore(NamedTuple):
    partitions: list[Restored]
    # The committed records that the changelog had got before the kill, at least.
    written: int
    seconds: float


class WordCount:
    """An instance of the application, its producer, and a consumer that compares each update with the delivered lines.

    A number is always in the same partition of the input, so its counts and deletions have one order.
    """

    def __init__(self, launcher: Launcher, retention_seconds: int, *configs: str) -> None:
        """The internal topics get these NAME=VALUE configs too."""
        self._launcher, self._retention_ms = launcher, retention_seconds * 1000
        self.tools, self._client, self._random = Tools(launcher), launcher(JAVA), random.Random()
        # By word: its count in the delivered lines, and the updates that the consumer has yet to read.
        self._counts: Counter[str] = Counter()
        self._due: defaultdict[str, deque[str]] = defaultdict(deque)
        self.written = self.read = self._deleted = 0
        # By partition of the output: the offset of the last update that the consumer has read.
        self._offsets: dict[int, int] = {}
        self._restores: list[Restore] = []
        retention = f"retention.ms={self._retention_ms}"
        create_topic(self.tools, INPUT, PARTITIONS, retention)
        # The consumer must get each update before compaction removes it.
        lag = f"min.compaction.lag.ms={self._retention_ms}"
        create_topic(self.tools, OUTPUT, PARTITIONS, "cleanup.policy=compact", DELETE_RETENTION, lag)
        self._configs = [f"topic.{config}" for config in (retention, DELETE_RETENTION, *configs)]
        self._client.do("open", "-")
        read_output(self._client)
        self._start(0)

    def _start(self, number: int) -> None:
        """Each number has a state directory of its own."""
        self._instance = Instance(self._launcher, number, "classic", [EXACTLY_ONCE], self._configs)
        self._instance.await_running()

    def write(self, steps: int = 1) -> None:
        """Each step counts some random numbers and deletes others."""
        labels = (*FRUITS, FORGET) * steps
        starts = (self._random.randrange(NUMBERS - LINES + 1) for _ in labels)
        self._deliver([(label, range(start, start + LINES)) for label, start in zip(labels, starts, strict=True)])

    def _deliver(self, lines: list[tuple[str, range]]) -> None:
        for label, numbers in lines:
            self._client.do("send", INPUT, PARTITIONS, numbers.start, len(numbers), label)
        self._client.do("flush")
        for label, numbers in lines:
            for number in map(str, numbers):
                for word in [number] if label == FORGET else [label, number]:
                    self._counts[word] = 0 if label == FORGET else self._counts[word] + 1
                    self._due[word].append(update(word, self._counts[word]))
                    self.written += 1
                self._deleted += label == FORGET

    def poll(self, polls: int = POLLS) -> None:
        """Ends early once no update is due, unless none was."""
        for record in self._client.do("poll", polls, self.written - self.read):
            due = self._due[word_of(record)]
            if (wanted := due.popleft() if due else "no update") != record.value:
                raise Failed(f"after {len(self._restores)} restores, the consumer has read {record} for {wanted}")
            self._offsets[record.partition] = record.offset
            self.read += 1

    def catch_up(self) -> None:
        def has_read_all() -> bool:
            self.poll()
            return self.read == self.written

        diskless.wait("the consumer reads an update for each word", has_read_all)

    def restore(self) -> None:
        """Kills the instance during a transaction, and starts one without state. Then each number is counted once."""
        diskless.wait("the instance is paused during a transaction", self._pause_in_transaction)
        self._instance.process.kill()
        start = time.monotonic()
        self._start(len(self._restores) + 1)
        self._restores.append(Restore(list(self._instance.restored.values()), self.read, time.monotonic() - start))
        # A count that the restore has lost or revived shows in its next update.
        self._deliver([(FRUITS[0], range(NUMBERS))])

    def _pause_in_transaction(self) -> bool:
        """Leaves the instance paused if the changelog has records of an open transaction, which will be aborted."""
        self.write()
        time.sleep(self._random.uniform(0, 0.5))
        self._instance.process.signal(signal.SIGSTOP)
        # A commit that was requested before the pause ends in this time.
        time.sleep(2)
        described = (it for index in range(PARTITIONS) for it in producers(self.tools, CHANGELOG, index))
        if any(it["CurrentTransactionStartOffset"] != "None" for it in described):
            return True
        self._instance.process.signal(signal.SIGCONT)
        return False

    def finish(self, report: Report) -> int:
        """Checks the whole run. Returns how many records a new consumer has found in the output."""
        self.catch_up()
        self._instance.close()
        # No further update may come.
        self.poll(5 * POLLS)
        self._client.quit()
        what = f"each of {self.written} updates, of which {self._deleted} are tombstones, is read once and in order"
        report.check(what, self.read == self.written, self.read)
        for partitions, written, seconds in self._restores:
            what = f"a new instance has restored each partition from offset 0, and runs {seconds:.0f} s after the kill"
            report.check(what, sum(it.start == 0 and it.records > 0 for it in partitions) == PARTITIONS, partitions)
            records, offsets = sum(it.records for it in partitions), sum(it.end for it in partitions)
            what = f"it has read {records} records in {offsets} offsets, under half of the {written} committed ones"
            report.check(what, records < written / 2)
        self._check_configs(report)
        return self._check_output(report)

    def _check_configs(self, report: Report) -> None:
        def is_bounded(configs: str) -> bool:
            if "cleanup.policy=compact" in configs:
                return DELETE_RETENTION in configs.split(",")
            retention = re.search(r"(?:^|,)retention\.ms=(\d+)", configs)
            return retention is not None and int(retention[1]) <= self._retention_ms

        printed = self.tools.run("kafka-topics --describe")
        topics = dict(re.findall(r"^Topic: (\S+) .* Configs: ?(.*)$", "\n".join(printed), re.MULTILINE))
        what = f"each of {len(topics)} topics has a retention, or is compacted with {DELETE_RETENTION}"
        report.check(what, CHANGELOG in topics and all(map(is_bounded, topics.values())), [*topics.items()] or printed)

    def _check_output(self, report: Report) -> int:
        reader, records, offsets = self._launcher(JAVA), [], {}
        read_output(reader)

        def has_read_all() -> bool:
            records.extend(polled := reader.do("poll", POLLS, 0))
            offsets.update((it.partition, it.offset) for it in polled)
            return offsets == self._offsets

        diskless.wait("a new consumer reads the output to its end", has_read_all)
        reader.quit()
        last = {word_of(it): it.value for it in records}
        found = {value for word, value in last.items() if value != update(word, 0)}
        wanted = {update(word, count) for word, count in self._counts.items() if count}
        what = f"a new consumer finds the {len(wanted)} counts in the output, and no deleted one"
        report.check(what, found == wanted, sorted(found ^ wanted)[:10])
        return len(records)


def update(word: str, count: int) -> str:
    """How the client prints a record of the output. A count of 0 is a tombstone."""
    return f"{word}={count or ''}"


def word_of(record: Record) -> str:
    return record.value.partition("=")[0]


def read_output(client: Client) -> None:
    client.do("committed")
    client.do("assign", f"{OUTPUT}:{PARTITIONS}")


def create_topic(tools: Tools, topic: str, partitions: int, *configs: str) -> None:
    options = " ".join(f"--config {config}" for config in configs)
    printed = tools.run(f"kafka-topics --create --topic {topic} --partitions {partitions} {options}")
    if printed[-1:] != [f"Created topic {topic}."]:
        raise Failed(f"{topic} is not created: {printed}")


def compaction(report: Report, brokers: diskless.Brokers, launcher: Launcher) -> None:
    """`diskless` compacts the changelog of the word count of `diskless-soak --streams`. After a
    takeover, the application is killed and restored once. So the restore reads what compaction has stored.
    """
    # With this config a few batches are enough for a round.
    words = WordCount(launcher, RETENTION_SECONDS, "segment.ms=1000")
    words.write(STEPS)
    words.catch_up()
    limit = words.written * HALF_RECORD_BYTES
    diskless.wait("the changelog is compacted", lambda: sum(sizes(words.tools, CHANGELOG)) < limit)
    report.check("a second broker takes over", brokers.take_over(is_killed=False))
    words.restore()
    words.finish(report)
