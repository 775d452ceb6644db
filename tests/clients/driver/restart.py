"""`examples/exactly_once.rs` is killed, and continues from its data directory as if nothing had happened."""

from pathlib import Path

import stored
from client import Batch, Client, difference
from exactly_once import read_committed
from hosts import Host
from kinds import Kind
from launcher import Launcher
from report import Report
from scenarios import consume

PARTITIONS = 3
RECORDS = 30
# Each round has four transactions. Together they write enough batches for a compaction of both internal logs.
ROUNDS = 3
INPUTS = OPEN, ABORTED = "input-of-open", "input-of-aborted"
INTERNAL_LOGS = "__consumer_offsets-0", "__transaction_state-0"


class Pipeline:
    """An idempotent producer writes the inputs. A transactional one copies each to a topic of its own."""

    def __init__(self, launcher: Launcher, kind: Kind, prefix: str = "") -> None:
        """The names of the topics and groups, and the transactional id, start with `prefix`."""
        self.writer, self.copier, self.prefix = launcher(kind), launcher(kind), prefix
        self.written, self._copied = dict.fromkeys(INPUTS, 0), dict.fromkeys(INPUTS, 0)
        # What the last transaction has copied.
        self._pending = OPEN, records(OPEN, 0, 0)
        self.committed: list[Batch] = []
        for topic in INPUTS:
            self.writer.do("create", prefix + topic, PARTITIONS)
            self.writer.do("create", output(prefix + topic), PARTITIONS)
        self.writer.do("open", "-")
        self.copier.do("open", f"{prefix}copier")

    def send(self, topic: str) -> None:
        self.writer.do("send", *records(self.prefix + topic, self.written[topic], RECORDS))
        self.written[topic] += RECORDS

    def write(self, topic: str) -> None:
        self.send(topic)
        self.writer.do("flush")

    def copy(self, topic: str, protocol: str = "classic") -> None:
        """Begins a transaction, which copies the input from its committed offsets to its end."""
        batch = records(self.prefix + topic, self._copied[topic], self.written[topic] - self._copied[topic])
        self._pending = topic, batch
        self.copier.do("begin")
        self.copier.do("copy", f"group-{batch.topic}", protocol, batch.topic, output(batch.topic), batch.count)

    def commit(self) -> None:
        self.copier.do("commit")
        topic, batch = self._pending
        self._copied[topic] += batch.count
        self.committed.append(batch._replace(topic=output(batch.topic)))


def output(topic: str) -> str:
    return f"copy-{topic}"


def records(topic: str, start: int, count: int) -> Batch:
    return Batch(topic, PARTITIONS, start, count, "record")


def restart(report: Report, host: Host, launcher: Launcher, kind: Kind, directory: Path) -> None:
    def check_output(what: str) -> None:
        reader = launcher(kind)
        reader.do("committed")
        reader.do("assign", *(f"{output(topic)}:{PARTITIONS}" for topic in INPUTS))
        read_committed(report, kind, reader, INPUTS, {kind: pipeline.committed}, what)
        reader.quit()

    # The first producer of each run writes one batch with sequence 0. With the same id, the second would be a retry.
    client, firsts = launcher(kind), Batch("firsts", 1, 0, 2, "first")
    client.do("create", firsts.topic, firsts.partitions)
    firsts._replace(count=1).produced_by(client)

    pipeline = Pipeline(launcher, kind)
    for topic in INPUTS * ROUNDS:
        pipeline.write(topic)
        pipeline.copy(topic)
        pipeline.copier.do("abort")
        pipeline.copy(topic)
        pipeline.commit()
    consumed = pipeline.written[OPEN]
    resume(report, client, records(OPEN, 0, consumed), "a group consumes the input")
    pipeline.write(ABORTED)
    pipeline.copy(ABORTED)
    pipeline.copier.do("abort")
    pipeline.write(OPEN)
    pipeline.copy(OPEN)
    metadata = stored.metadata(host.address, OPEN)

    # The host is killed after it has stored a batch, and before the producer has its response.
    with host.proxy.losing_response_to(lambda: pipeline.send(ABORTED)):
        host.crash()
        for name in INTERNAL_LOGS:
            count, end_offset = stored.file_records(directory / name)
            # Only compaction leaves gaps. What was appended since the last one is still there.
            report.check(f"{name} is compacted to {count} of {end_offset} records", 0 < count < end_offset)
        for name in (*INTERNAL_LOGS, f"{output(OPEN)}-0"):
            tear(directory / name)
        host.start()
    pipeline.writer.do("flush")

    report.check("a topic keeps its id and its partitions", stored.metadata(host.address, OPEN) == metadata)
    firsts._replace(start=1, count=1).produced_by(client)
    check_output("that were committed before the kill, none of the aborted and the open transactions")
    pipeline.commit()
    for topic in INPUTS:
        pipeline.write(topic)
        pipeline.copy(topic)
        pipeline.commit()
    resume(report, client, records(OPEN, consumed, pipeline.written[OPEN] - consumed), "the group resumes")

    # What was appended after the torn writes survives too.
    host.crash()
    host.start()
    check_output("of both inputs: the open transaction has moved its offsets, and the aborted one has not")
    client.do("assign", f"{firsts.topic}:1")
    consume(report, "a new producer's first batch is stored", client, firsts)
    for topic in INPUTS:
        client.do("assign", f"{topic}:{PARTITIONS}")
        written = records(topic, 0, pipeline.written[topic])
        consume(report, f"the idempotent producer has written {topic} once and in order", client, written)
    for each in (client, pipeline.writer, pipeline.copier):
        each.quit()


def resume(report: Report, client: Client, expected: Batch, what: str) -> None:
    """Checks that a new member of a group gets exactly these records. It commits their offsets."""
    found = difference(client.do("consume", "plain", expected.count, expected.topic), expected)
    report.check(f"{client.kind.name}: {what} from its committed offsets", not found, found)


def tear(file: Path) -> None:
    """Appends a batch that ends in its header, as a write does that the kill interrupts."""
    content = file.read_bytes()
    file.write_bytes(content + content[:40])
