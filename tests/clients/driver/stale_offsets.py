"""Consumers of the whole broker at offsets whose records are gone: in a deleted topic, and at emptied batches."""

import diskless
import stored
from applications import Variant
from client import Client, Failed
from consumer_situations import SEGMENTS, write
from kinds import JAVA, KAFKA_GO, KAFKA_PYTHON
from launcher import Launcher
from report import Report
from scenarios import MAX_POLLS
from standalone import Example

OLD_RECORDS = 10
# The new topics end before and after the consumer's old position.
NEW_RECORDS = {"shorter": 4, "longer": 15}


def recreation(report: Report, example: Example, launcher: Launcher) -> None:
    """Between two polls of Java's consumer, the broker is killed, and its topics are created again with fewer and with
    more records. It reads both from their start.
    """
    client = launcher(JAVA)
    for topic in NEW_RECORDS:
        stored.create(example.address, topic)
        client.do("produce", topic, 1, 0, OLD_RECORDS, "old")
    client.do("assign", *(f"{topic}:1" for topic in NEW_RECORDS))
    old = client.do("poll", MAX_POLLS, OLD_RECORDS * len(NEW_RECORDS))
    report.check("the old topics are read", len(old) == OLD_RECORDS * len(NEW_RECORDS), old)
    example.crash()
    example.start()
    for topic, count in NEW_RECORDS.items():
        stored.delete(example.address, topic)
        stored.create(example.address, topic)
        client.do("produce", topic, 1, 0, count, "new")
    records = client.do("poll", MAX_POLLS, sum(NEW_RECORDS.values()))
    for topic, count in NEW_RECORDS.items():
        offsets = [it.offset for it in records if it.topic == topic]
        report.check(f"the {topic} new topic is read from its start", offsets == list(range(count)), offsets)
    client.quit()


def empty_markers(report: Report, example: Example, launcher: Launcher) -> None:
    """Compaction empties two transaction markers in a row. kafka-go, and kafka-python with `read_committed`, read past
    them.
    """
    topic = "markers"
    stored.create(example.address, topic, SEGMENTS | {"delete.retention.ms": "1"})
    write(launcher, "idempotent", [topic], ["0=0"])
    _leave_markers(launcher(JAVA), topic)
    stored.set_config(example.address, topic, "cleanup.policy", "compact")

    def are_markers_empty() -> bool:
        # A partition without new batches gets no round.
        write(launcher, "idempotent", [topic], ["1=1", "pause"])
        return not any(it.is_marker and not it.is_empty for it in stored.batches(example.address, topic))

    diskless.wait("the markers are empty", are_markers_empty)
    write(launcher, "idempotent", [topic], ["2=2"])

    client = launcher(KAFKA_PYTHON)
    client.do("committed")
    client.do("assign", f"{topic}:1")
    # A value is a number of four bytes.
    numbers = {ord(it.value[3]) for it in client.do("poll", MAX_POLLS, stored.count(example.address, topic))}
    report.check("kafka-python reads each key with read_committed", numbers == {0, 1, 2}, numbers)
    client.quit()

    application = launcher.application(Variant(KAFKA_GO), topic=topic)
    application.subscribe()
    application.require("reads the last record", lambda: 2 in application.read)
    is_exact = set(application.read) == {0, 1, 2} and not application.errors
    report.check("kafka-go reads each key", is_exact, (application.read, application.errors))


def last_batch(report: Report, example: Example, launcher: Launcher) -> None:
    """A topic gets the policy `compact` when its last record has no key. kafka-go reads no record twice."""
    topic = "keyless"
    stored.create(example.address, topic, SEGMENTS)

    def produce(key: bytes | None, number: int) -> None:
        error, _ = stored.produce(example.address, topic, stored.batch_of(key, number.to_bytes(4, "big")))
        if error:
            raise Failed(f"the record {number} has got the error {error}")

    for number, key in enumerate((b"a", b"a", b"b", None)):
        produce(key, number)
    stored.set_config(example.address, topic, "cleanup.policy", "compact")
    diskless.wait("the topic is compacted", lambda: stored.count(example.address, topic) < 4)

    application = launcher.application(Variant(KAFKA_GO), topic=topic)
    application.subscribe()
    # A reader that starts again gets a record twice in place of the last one.
    application.require("reads three records", lambda: len(application.read) >= 3)
    produce(b"c", 4)
    application.require("reads the next record", lambda: 4 in application.read)
    is_exact = application.read == [1, 2, 3, 4] and not application.errors
    report.check("kafka-go reads each record once", is_exact, (application.read[:10], application.errors))


def _leave_markers(client: Client, topic: str) -> None:
    """Java raises its epoch with each marker, so the cleaner keeps that header. It removes records without a key."""
    for end in ("commit", "abort"):
        client.do("open", end)
        client.do("begin")
        client.do("send", topic, 1, 0, 1, end)
        client.do("flush")
        client.do(end)
    client.quit()
