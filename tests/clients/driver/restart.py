"""`examples/exactly_once` is killed, and continues from its data directory as if nothing had happened."""

import subprocess
from collections.abc import Callable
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
# Each round has four transactions.
ROUNDS = 3
INPUTS = OPEN, ABORTED = "input-of-open", "input-of-aborted"
# The broker keeps up to 400 writes for its two checkpoints, and its file has up to twice what it keeps.
REWRITES, REWRITE_BYTES = 1200, 4000
TORN_BYTES = 50
# The bytes of the file `objects` before its first write.
MAGIC_BYTES = 10


class Pipeline:
    """An idempotent producer writes the inputs. A transactional one copies each to a topic of its own."""

    def __init__(self, launcher: Launcher, kind: Kind, prefix: str = "", count: int = RECORDS) -> None:
        """`prefix` starts the names of topics and groups, and the transactional id. A write has `count` records."""
        self._count = count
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
        self.writer.do("send", *records(self.prefix + topic, self.written[topic], self._count))
        self.written[topic] += self._count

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

    def run_round(self) -> None:
        """Writes to both inputs, and copies each in a group of another protocol. One copy is aborted first."""
        for topic, protocol in ((OPEN, "classic"), (ABORTED, "consumer")):
            self.write(topic)
            if topic == ABORTED:
                self.copy(topic, protocol)
                self.copier.do("abort")
            self.copy(topic, protocol)
            self.commit()


def output(topic: str) -> str:
    return f"copy-{topic}"


def records(topic: str, start: int, count: int) -> Batch:
    return Batch(topic, PARTITIONS, start, count, "record")


def restart(report: Report, host: Host, launcher: Launcher, kind: Kind, directory: Path) -> None:
    """For the Java client and confluent-kafka: `examples/exactly_once` has a data directory, which a second one is
    refused. Each coordinator rewrites one record 1,200 times, and the file stays smaller than these writes. The broker
    is killed with one transaction aborted, one open, and one Produce response outstanding, and its file gets a torn
    write. After the restart a topic has its id, a group resumes at its committed offsets, the open transaction commits,
    the aborted one has moved no offset, the retried batch is stored once, and a new producer's first batch is stored.
    """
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
    file = directory / "objects"
    check_bound(report, file, "an offset", lambda: stored.commit_offset(host.direct, "busy", OPEN, "x" * REWRITE_BYTES))
    check_bound(report, file, "a transactional id", lambda: stored.init_producer(host.direct, "x" * REWRITE_BYTES))
    check_lock(report, host, directory)
    pipeline.write(ABORTED)
    pipeline.copy(ABORTED)
    pipeline.copier.do("abort")
    pipeline.write(OPEN)
    pipeline.copy(OPEN)
    described = stored.describe(host.address, OPEN)

    # The host is killed after it has stored a batch, and before the producer has its response.
    with host.proxy.losing_response_to(lambda: pipeline.send(ABORTED)):
        host.crash()
        torn = tear(file)
        host.start()
    pipeline.writer.do("flush")

    report.check("the torn write is moved aside", (directory / "torn").read_bytes() == torn)
    report.check("a topic keeps its id and its partitions", stored.describe(host.address, OPEN) == described)
    firsts._replace(start=1, count=1).produced_by(client)
    check_output("that were committed before the kill, none of the aborted and the open transactions")
    pipeline.commit()
    for topic in INPUTS:
        pipeline.write(topic)
        pipeline.copy(topic)
        pipeline.commit()
    resume(report, client, records(OPEN, consumed, pipeline.written[OPEN] - consumed), "the group resumes")

    # What was appended after the torn write survives too.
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


def check_bound(report: Report, file: Path, what: str, rewrite: Callable[[], None]) -> None:
    """Has a coordinator write one large record again and again. The file must not keep all of them."""
    largest = 0
    for _ in range(REWRITES):
        rewrite()
        largest = max(largest, file.stat().st_size)
    written = REWRITES * REWRITE_BYTES
    report.check(f"{written} bytes of rewrites of {what} leave at most {largest} in the file", largest < written * 0.8)


def check_lock(report: Report, host: Host, directory: Path) -> None:
    """Had the second broker replaced the file, the later writes of the first would be lost at the restart."""
    command = [host.program, f"--data-dir={directory}", "0"]
    second = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
    is_refused = second.returncode == 1 and "another broker has the data directory" in second.stderr
    report.check("a second broker is refused the directory", is_refused, second.stderr)


def tear(file: Path) -> bytes:
    """Appends the start of an object, as a write does that the kill interrupts. Returns these bytes."""
    content = file.read_bytes()
    torn = content[MAGIC_BYTES:][:TORN_BYTES]
    file.write_bytes(content + torn)
    return torn
