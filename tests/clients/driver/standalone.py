"""The two examples on `wire::standalone`, with their defaults: lookups by time, Kafka's tools and Kafka Streams."""

import re
import time
from collections.abc import Iterable
from pathlib import Path

import diskless
import streams
import transcript
from hosts import directory
from kinds import JAVA, WORK, Kind
from launcher import Launcher
from ports import free_ports
from process import Process
from programs import build
from report import Report
from tools import TRANSCRIPTS, Tools, compare

EXAMPLES = "exactly-once", "diskless"
DEFAULT_PARTITIONS = 3
HOUR_MS = 3_600_000
# The age of each record of three writes, in hours. The times rise neither within a batch nor between batches.
AGES = {"none": (9, 7, 8), "gzip": (*[10] * 50, 5, 6), "zstd": (*[6] * 50, 3, 1, 4)}
# Other transcripts leave these topics, and the examples show no internal ones.
ABSENT = re.compile(r"(Topic: )?(__consumer_offsets|letters|pairs|spread|stamped|words)\b")


def program(example: str) -> Path:
    return build("diskless", "s3") if example == "diskless" else build("exactly_once", "wire,codecs")


class Example:
    """An example with a new directory, at an address that it keeps when it is started again."""

    def __init__(self, example: str, log: Path, *flags: str) -> None:
        (port,), data = free_ports(1), directory(WORK, f"standalone/{log.stem}")
        self.data = Path(data)
        self.name, self.address, self._log = example, f"127.0.0.1:{port}", log
        arguments = {
            "exactly-once": [f"--data-dir={data}", str(port)],
            "diskless": ["--store", data, "--listen", self.address],
        }
        self.command = [str(program(example)), *arguments[example], *flags]
        self.start()

    def start(self, *flags: str) -> None:
        """These flags apply to this run only."""
        self._process = Process("the example", [*self.command, *flags], self._log, is_server=True)
        diskless.listen_port(self._process)

    def crash(self) -> None:
        self._process.kill()

    def stop(self) -> None:
        """Does nothing: the example has no counters, and is killed when the scenario ends."""


def times(report: Report, example: Example, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """For the Java client and confluent-kafka: records with times out of order are written with and without
    compression, and the broker is killed. `offsetsForTimes` gives the first record at or after each time, and
    `auto.offset.reset=by_duration` starts there.
    """
    now, clients = int(time.time() * 1000), {kind: launcher(kind) for kind in kinds}
    writes = {codec: [now - age * HOUR_MS for age in ages] for codec, ages in AGES.items()}
    stamps = [stamp for write in writes.values() for stamp in write]

    def first_offset(at: int) -> int:
        return next((offset for offset, stamp in enumerate(stamps) if stamp >= at), -1)

    for kind, client in clients.items():
        client.do("create", kind.name, 1)
        for codec, write in writes.items():
            client.do("compress", codec)
            client.do("stamp", kind.name, *write)
    example.crash()
    example.start()
    for kind, client in clients.items():
        wanted = {at: first_offset(at) for stamp in set(stamps) for at in (stamp, stamp + 1)}
        found = {at: int(client.do("find", kind.name, at)[0][0]) for at in wanted}
        wrong = [(at, found[at], offset) for at, offset in wanted.items() if found[at] != offset]
        report.check(f"{kind.name}: offsetsForTimes finds the offsets of {len(wanted)} times", not wrong, wrong)
        client.quit()
    if JAVA in clients:
        recent = list(range(first_offset(now - 7 * HOUR_MS // 2), len(stamps)))
        reset = "--command-property auto.offset.reset=by_duration:PT3H30M"
        printed = Tools(launcher).run(
            f"kafka-console-consumer --topic {JAVA.name} --max-messages {len(recent)} {reset} "
            "--formatter-property print.value=false --formatter-property print.offset=true"
        )
        offsets = [int(line.removeprefix("Offset:")) for line in printed if line.startswith("Offset:")]
        report.check("auto.offset.reset=by_duration starts at the first recent record", offsets == recent, printed)


def topics(report: Report, example: Example, launcher: Launcher) -> None:
    """Each command of `tools/topics.txt` prints what it prints with Apache Kafka, apart from the brokers' own configs,
    the internal topic, the order of topics, and `N/A` for eligible leader replicas. A replication factor of 3, which
    these brokers accept, is left out.
    """
    tools = Tools(launcher)
    for step in transcript.read(TRANSCRIPTS / "topics.txt"):
        # The examples accept any replication factor, as their releases did.
        if "--replication-factor 3" not in step.command:
            recorded = [as_on_example(line) for line in step.output if not ABSENT.match(line)]
            printed = tools.run(step.command)
            if "--topics-with-overrides" in step.command:
                recorded.sort()
                printed.sort()
            compare(report, step.command, recorded, printed)


def as_on_example(line: str) -> str:
    """Kafka's node has a segment size of its own, and another default for the number of partitions."""
    line = line.replace(",segment.bytes=1048576", "")
    line = line.replace("segment.bytes=1048576 ", "segment.bytes=1073741824 ")
    line = line.replace("STATIC_BROKER_CONFIG:log.segment.bytes=1048576, ", "")
    # Without `DescribeTopicPartitions` the tool asks for `Metadata`, which has no eligible leader replicas.
    line = line.replace("Elr: LastKnownElr:", "Elr: N/A LastKnownElr: N/A")
    return re.sub(r"(?<=Topic: defaults TopicId: ID PartitionCount: )1", str(DEFAULT_PARTITIONS), line)


def word_count(report: Report, example: Example, launcher: Launcher) -> None:
    """The same as `streams`, with `exactly_once_v2`."""
    streams.streams(report, example, launcher, (streams.EXACTLY_ONCE,))
