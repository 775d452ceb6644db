"""`examples/exactly_once` serves all of a directory that its release 0.1.2 wrote.

librdkafka wrote it with a `Pipeline`. Each input has 120 records, of which 90 are copied and committed, each after an
aborted copy. The copy of the last 30 is aborted for one input, and open for the other. The group `plain` has consumed
90 records of that one. Both internal logs are compacted. They and one output end with a torn write.

No check depends on the date. The topics have no retention, and the age of a producer counts from the import. The open
transaction is aborted by its timeout or by the next producer. Offsets and transactional ids do expire by their stored
times, but no earlier than ten minutes after a start, when the scenario has long written them again.
"""

import shutil
from pathlib import Path
from struct import unpack_from

import standalone
import stored
from client import Batch
from exactly_once import read_committed
from hosts import Host, directory
from kinds import HERE, WORK, Kind
from launcher import Launcher
from report import Report
from restart import INPUTS, OPEN, PARTITIONS, output, records, resume
from scenarios import consume

RELEASED = HERE.parent / "released" / "directories" / "exactly_once"
COMMITTED, WRITTEN = 90, 120


def start(log: Path) -> Host:
    copy = shutil.copytree(RELEASED, directory(WORK, "exactly-once"))
    return Host(standalone.program("exactly-once"), log, f"--data-dir={copy}")


def serves_all(report: Report, host: Host, launcher: Launcher, kind: Kind) -> None:
    """`examples/exactly_once` imports `tests/released/directories/exactly_once`, with compacted internal logs, torn
    writes, and an open and an aborted transaction. It serves the same topic ids and batches, recognises a retry, and
    groups and a pipeline continue at their offsets.
    """
    check_logs(report, host, "after the import")
    last = released_batches(OPEN, 0)[-1]
    retry = stored.produce(host.direct, OPEN, stored.as_retry(last))
    report.check("a retry of the last batch gets its offset", retry == (0, *unpack_from(">q", last)), retry)

    client, firsts = launcher(kind), Batch("firsts", 1, 0, 2, "first")
    # With the id of the producer that wrote the first record, this batch would be a retry.
    firsts._replace(start=1, count=1).produced_by(client)
    resume(report, client, records(OPEN, COMMITTED, WRITTEN - COMMITTED), "a group resumes")
    # This aborts the open transaction, unless its timeout has.
    client.do("open", "copier")
    for topic in INPUTS:
        client.do("begin")
        client.do("copy", f"group-{topic}", "classic", topic, output(topic), WRITTEN - COMMITTED)
        client.do("commit")

    host.crash()
    host.start()
    check_logs(report, host, "after a restart")
    client.do("committed")
    client.do("assign", *(f"{output(topic)}:{PARTITIONS}" for topic in INPUTS))
    copies = {kind: [records(output(topic), 0, WRITTEN) for topic in INPUTS]}
    read_committed(report, kind, client, INPUTS, copies, "of both inputs, of which the new broker has copied the last")
    client.do("assign", f"{firsts.topic}:1", f"{OPEN}:{PARTITIONS}")
    consume(report, "a new producer's batch is stored, and the retry is not", client, firsts, records(OPEN, 0, WRITTEN))
    client.quit()


def check_logs(report: Report, host: Host, when: str) -> None:
    for name, topic_id, count in map(str.split, (RELEASED / "topics").read_text().splitlines()):
        logs = {index: b"".join(released_batches(name, index)) for index in range(int(count))}
        has_batches = all(it and stored.log(host.direct, name, index).startswith(it) for index, it in logs.items())
        is_same = stored.describe(host.direct, name) == (topic_id, len(logs))
        report.check(f"{name} has its id, partitions and batches {when}", is_same and has_batches)


def released_batches(topic: str, partition: int) -> list[bytes]:
    return list(stored.split((RELEASED / f"{topic}-{partition}").read_bytes()))
