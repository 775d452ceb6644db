"""Old and new clients produce with each codec, consume in a group, and run transactions."""

import time
from collections import Counter

import stored
from broker import Broker
from client import Batch, Client, Failed, difference
from kinds import KAFKAJS, KCAT, Kind
from launcher import Launcher
from report import Report

RECORDS = 1000
TIMEOUT_SECONDS = 60


def compatibility(report: Report, broker: Broker, launcher: Launcher, kind: Kind) -> None:
    """For the older clients, and for the newest Java client and confluent-kafka: it produces with gzip, snappy, LZ4 and
    zstd (kafkajs has gzip only), and the driver reads the codec of each stored batch. It consumes the records in a
    group, and a second member resumes at the committed offsets. It commits, aborts and commits a transaction, and reads
    exactly the committed ones.
    """
    name, client = kind.name, launcher(kind)
    codecs = ["gzip"] if kind == KAFKAJS else ["gzip", "snappy", "lz4", "zstd"]
    written = [Batch(f"{codec}-{name}", 1, 0, RECORDS, codec) for codec in codecs]
    transactional = f"transactional-{name}"
    topics = [batch.topic for batch in written]
    for topic in (*topics, transactional):
        if kind == KCAT:
            stored.create(broker.address, topic)
        else:
            client.do("create", topic, 1)

    for codec, batch in zip(codecs, written, strict=True):
        client.do("compress", codec)
        batch.produced_by(client)
        records: Counter[str] = Counter()
        for one in stored.batches(broker.address, batch.topic):
            records[one.codec] += one.records
        # librdkafka sends a batch uncompressed if compression does not shrink it, as with a few records.
        is_compressed = records.total() == RECORDS and records[codec] > RECORDS // 2
        report.check(f"{name}: its batches are stored with {codec}", is_compressed, dict(records))

    found = difference(client.do("consume", name, RECORDS * len(written), *topics), *written)
    report.check(f"{name}: consumes them in a group", not found, found)
    more = written[0]._replace(start=RECORDS)
    more.produced_by(client)
    found = difference(client.do("consume", name, RECORDS, *topics), more)
    report.check(f"{name}: the next member resumes at the committed offsets", not found, found)

    transactions(report, broker, client, transactional)
    client.quit()


def transactions(report: Report, broker: Broker, client: Client, topic: str) -> None:
    """Runs three transactions (commit, abort, commit), and reads the committed records."""
    name, expected = client.kind.name, []
    client.do("open", name)
    for number, end in enumerate(("commit", "abort", "commit")):
        batch = Batch(topic, 1, number * RECORDS, RECORDS, end)
        client.do("begin")
        client.do("send", *batch)
        client.do("flush")
        # Some records must be in the log, or an abort would prove nothing.
        await_log(broker, topic, markers=number, is_open=True)
        client.do(end)
        await_log(broker, topic, markers=number + 1, is_open=False)
        if end == "commit":
            expected += [value for _, value in batch.logs()[topic, 0]]
    read = [record.value for record in client.do("consume", f"committed-{name}", len(expected), topic)]
    detail = f"{len(read)} records: {dict(Counter(value.partition('-')[0] for value in read))}"
    report.check(f"{name}: reads its committed transactions and not the aborted one", read == expected, detail)


def await_log(broker: Broker, topic: str, markers: int, is_open: bool) -> None:
    """Waits until the log has `markers` markers, and ends with records if `is_open`, or else with a marker."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        log = [batch.is_marker for batch in stored.batches(broker.address, topic)]
        if log and sum(log) == markers and log[-1] != is_open:
            return
        time.sleep(0.05)
    raise Failed(f"{topic} does not get {markers} markers{' and records after them' * is_open}")
