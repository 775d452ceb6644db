"""A consume-transform-produce loop: each input is committed once, through an abort and a fenced producer."""

import re
from collections.abc import Iterable

from client import Batch, Client, Failed
from exactly_once import read_committed
from kinds import Kind
from launcher import Launcher
from report import Report

PARTITIONS = 3


def transform(report: Report, _broker: object, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """For the Java client and confluent-kafka, in groups of both protocols: a consume-transform-produce loop copies a
    topic. Its first transaction is aborted, and its second is fenced. Each input is in the committed output once.
    """
    for kind in kinds:
        for protocol in ("classic", "consumer"):
            copy_once(report, launcher, kind, protocol)


def copy_once(report: Report, launcher: Launcher, kind: Kind, protocol: str) -> None:
    """Each transaction starts at the committed offsets, so the aborted and the fenced one must not move them."""
    name = f"{kind.name}-{protocol}"
    first = Batch(f"input-{name}", PARTITIONS, 0, 300, "record")
    second = first._replace(start=first.count, count=90)
    output = f"output-{name}"

    def copy(client: Client, batch: Batch) -> None:
        client.do("begin")
        client.do("copy", name, protocol, batch.topic, output, batch.count)

    zombie, successor = launcher(kind), launcher(kind)
    for topic in (first.topic, output):
        zombie.do("create", topic, PARTITIONS)
    first.produced_by(zombie)
    zombie.do("open", name)
    copy(zombie, first)
    zombie.do("abort")
    copy(zombie, first)

    successor.do("open", name)
    try:
        zombie.do("commit")
        error = "none"
    except Failed as failed:
        error = str(failed)
    report.check(f"{name}: the successor fences the producer", re.search("(?i)fenced|producer_?epoch", error), error)
    zombie.quit()
    copy(successor, first)
    successor.do("commit")
    second.produced_by(successor)
    copy(successor, second)
    successor.do("commit")

    written = 3 * first.count + second.count
    successor.do("assign", f"{output}:{PARTITIONS}")
    records = successor.do("poll", 2000, written)
    report.check(f"{name}: read_uncommitted has all {written} records", len(records) == written, len(records))
    successor.do("committed")
    successor.do("assign", f"{output}:{PARTITIONS}")
    copies = [batch._replace(topic=output) for batch in (first, second)]
    read_committed(report, kind, successor, [output], {kind: copies}, f"of its {protocol} group's input")
    successor.quit()
