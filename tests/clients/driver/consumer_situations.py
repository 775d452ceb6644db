"""The situations in which a consumer starts on records that another producer has written."""

import subprocess
from collections.abc import Iterable
from functools import partial

import diskless
import stored
from applications import DEFAULT, VARIANTS, Application, Variant
from client import COMMAND_SECONDS, Failed
from kinds import CONFLUENT, HERE
from launcher import Launcher
from outcomes import Course, Flaw, Outcome, combined
from process import Died
from situation_brokers import Node
from situations import FEW, Situation, conclude, drain, go_on, side_by_side, stored_records

# The producer's pause closes a segment.
SEGMENTS = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
# A value is the record's number, and so is the key of a tombstone. Both producers end with batches of one key.
IDEMPOTENT_STEPS = ["0=0", "2=1", "2=", *(f"1={number}" for number in range(3, 70)), "pause", "70=70"]
TRANSACTIONAL_STEPS = [
    *("begin", "0=0", "1=1", "6=2", "commit"),
    *("begin", "0=3", "1=4", "5=5", "abort"),
    *("begin", "6=", *(f"1={number}" for number in range(7, 70)), "commit"),
    *("pause", "begin", "70=70", "commit"),
]
# By the producer's mode: its steps, and the records that compaction keeps.
COMPACTIONS = {"idempotent": (IDEMPOTENT_STEPS, [0, 2, 69, 70]), "transactional": (TRANSACTIONAL_STEPS, [0, 6, 69, 70])}
# How many records a group has yet to read.
LAG = 10


def write(launcher: Launcher, mode: str, topics: Iterable[str], steps: Iterable[str]) -> None:
    *python, _ = CONFLUENT.install()
    command = [*python, HERE / "python" / "keyed_producer.py", launcher.address, mode, ",".join(topics), *steps]
    try:
        subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=True)
    except subprocess.SubprocessError as error:
        raise Failed(f"the {mode} producer has failed: {error.stderr}") from error


def catch_up(launcher: Launcher, application: Application) -> Outcome:
    """The consumer reads the topic as it is, and then the application goes on."""
    application.subscribe()
    try:
        longest = drain(application, lambda: int(application.sent - 1 not in application.read))
        course = go_on(application).after(longest) if longest is not None else None
    except Died as error:
        application.errors.append(str(error))
        course = None
    return conclude(launcher, application, course or Course([Flaw.CONSUMER_STOPS], 0, application.sent))


def compacted(node: Node, launcher: Launcher, variants: list[Variant], mode: str) -> list[Outcome]:
    """A group reads a compacted topic. One idempotent producer of confluent-kafka has written it, with a tombstone, and
    with 67 batches of one key near its end. In `compacted-txn` the producer is transactional, and has aborted one of
    its four transactions.
    """
    steps, kept = COMPACTIONS[mode]

    def run(variant: Variant) -> Outcome:
        # Compaction begins only now, so that one round has all records.
        stored.set_config(node.address, variant.topic, "cleanup.policy", "compact")
        diskless.wait(f"{variant.topic} is compacted", lambda: stored.count(node.address, variant.topic) == len(kept))
        if (found := stored_records(launcher, variant.topic)) != [kept]:
            raise Failed(f"compaction has left {found} of {variant.topic}")
        application = launcher.application(variant)
        application.inherit(kept)
        return catch_up(launcher, application)

    for variant in variants:
        node.create(variant.topic, 1, SEGMENTS)
    write(launcher, mode, [variant.topic for variant in variants], steps)
    return side_by_side(run, variants)


class Groups:
    """For each variant some topics, each with a group of its name, which an earlier member has left."""

    def __init__(self, node: Node, launcher: Launcher, variants: list[Variant], names: Iterable[str]) -> None:
        self._node, self._launcher, self._variants = node, launcher, variants
        # The offsets of each topic's records, which are also their numbers.
        self._start = self._end = 0
        self._topics = {name: [f"{variant.topic}-{name}" for variant in variants] for name in names}
        self._all_topics = [topic for topics in self._topics.values() for topic in topics]
        self._offsets: dict[str, int] = {}
        for topic in self._all_topics:
            node.create(topic, 1)

    def write(self) -> None:
        numbers = range(self._end, self._end + FEW)
        write(self._launcher, "idempotent", self._all_topics, (f"{number}={number}" for number in numbers))
        self._end += FEW

    def expire(self) -> None:
        """Retention deletes the records so far, and no later ones."""
        for topic in self._all_topics:
            stored.set_config(self._node.address, topic, "retention.ms", "3000")
        for topic in self._all_topics:
            diskless.wait(f"{topic} has expired", partial(stored.starts_at, self._node.address, topic, self._end))
            stored.set_config(self._node.address, topic, "retention.ms", "-1")
        self._start = self._end

    def leader_epoch(self) -> int:
        """That of the first records."""
        return stored.first_leader_epoch(self._node.address, self._all_topics[0])

    def commit(self, name: str, epoch: int) -> None:
        """Commits an offset among the newest records. Kafka first has to create or load its coordinator."""
        offset = self._offsets[name] = self._end - LAG
        for topic in self._topics[name]:
            diskless.wait(f"{topic} has a coordinator", partial(stored.has_coordinator, self._node.address, topic))
            commit = partial(stored.try_commit, self._node.address, topic, topic, offset, epoch)
            diskless.wait(f"{topic} has a committed offset", lambda commit=commit: commit() == 0)

    def restart(self) -> None:
        self._node.crash()
        self._node.start()
        for topic in self._all_topics:
            self._node.await_leaders(topic, 1)

    def start(self, name: str) -> list[Outcome]:
        def run(pair: tuple[Variant, str]) -> Outcome:
            variant, topic = pair
            application = self._launcher.application(variant, topic=topic)
            application.inherit(range(self._start, self._end))
            application.read += range(self._offsets[name])
            return catch_up(self._launcher, application)

        return side_by_side(run, zip(self._variants, self._topics[name], strict=True))


def epoch_zero(node: Node, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """Two groups have an offset that was committed with the leader epoch 0. One starts before a restart of the broker,
    and one after it.
    """
    groups = Groups(node, launcher, variants, ("before", "after"))
    groups.write()
    groups.commit("before", 0)
    groups.commit("after", 0)
    before = groups.start("before")
    groups.restart()
    return list(map(combined, before, groups.start("after"), strict=False))


def old_epoch(node: Node, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """Two groups start after a restart, at offsets that were committed with the epoch from before it. The offset of one
    is from after the restart.
    """
    groups = Groups(node, launcher, variants, ("before", "after"))
    groups.write()
    epoch = groups.leader_epoch()
    groups.commit("before", epoch)
    groups.restart()
    groups.write()
    groups.commit("after", epoch)
    return list(map(combined, groups.start("before"), groups.start("after"), strict=False))


def expired(node: Node, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """Retention has deleted the records at a group's offset. The group starts after a restart, so the earliest offset
    is from an earlier epoch.
    """
    groups = Groups(node, launcher, variants, ("behind",))
    groups.write()
    groups.commit("behind", groups.leader_epoch())
    groups.expire()
    groups.write()
    groups.restart()
    return groups.start("behind")


CONSUMERS = [it for it in VARIANTS if it.mode == DEFAULT]

COMPACTED = Situation("compacted", partial(compacted, mode="idempotent"), CONSUMERS)
COMPACTED_TRANSACTIONS = Situation("compacted-txn", partial(compacted, mode="transactional"), CONSUMERS)
EPOCH_ZERO = Situation("epoch-0", epoch_zero, CONSUMERS)
OLD_EPOCH = Situation("old-epoch", old_epoch, CONSUMERS)
EXPIRED = Situation("expired", expired, CONSUMERS)
CONSUMER_SITUATIONS = [COMPACTED, COMPACTED_TRANSACTIONS, EPOCH_ZERO, OLD_EPOCH, EXPIRED]
