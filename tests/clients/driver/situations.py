"""The situations that an application meets: each causes a fault, ends it, and returns what the application has seen."""

import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial

import stored
from applications import EXPIRING, MANY_KEYS, NO_ACKS, VARIANTS, Application, Variant
from client import COMMAND_SECONDS, Failed
from kinds import CONFLUENT, JAVA, KAFKA_PYTHON, KAFKAJS, KCAT, SARAMA
from launcher import Launcher
from outcomes import Course, Flaw, Outcome, outcome_of
from situation_brokers import PARTITIONS, DisklessOnS3, Node, Replicas

# A producer or a consumer that makes no progress for this long has stopped. It exceeds a group's session timeout.
PATIENCE_SECONDS = 75
TRICKLE_SECONDS = 0.5
# Enough records to reach each partition.
FEW = 30
OUTAGE_SECONDS = 5
# Clients time out several times, but Java and kafka-python give no record up yet.
UNWRITABLE_SECONDS = 100
# A broker may queue the records of an outage's first five seconds. Three times as many mean that it queues retries.
UNWRITABLE_LIMITS = dict.fromkeys((Flaw.STORED_ANYWAY, Flaw.DUPLICATED), round(3 * 5 / TRICKLE_SECONDS))
BACKLOG_PRODUCERS, BACKLOG_PARTITIONS = 8, 32
BACKLOG_RECORDS, BACKLOG_RECORD_BYTES = 625, 40_000
# Many keys make large requests. With few, a producer has several batches of one partition in flight.
BACKLOG_KEYS = MANY_KEYS, 6
MAX_BATCH_BYTES = 10_000
# More than the new topic gets, so that the consumer's old position is beyond its end.
RECORDS_BEFORE_DELETION = 300
# The default `delivery.timeout.ms` is 120 s. A later record is still waiting when the first one expires.
GIVE_UP_SECONDS, NEXT_RECORD_SECONDS = 200, 50
PURGES, PURGE_SECONDS = 10, 3
# Without acknowledgements, a record may be stored this long after the one before it.
STORE_SECONDS = 10


def side_by_side[T, R](steps: Callable[[T], R], items: Iterable[T]) -> list[R]:
    with ThreadPoolExecutor(len(VARIANTS)) as threads:
        return list(threads.map(steps, items))


def warm_up(application: Application, count: int = FEW) -> None:
    """Records get through before the fault."""
    application.send(count)
    application.require("delivers its first records", lambda: len(application.delivered) == application.sent)
    if application.is_subscribed:
        application.require("reads its first records", lambda: application.delivered <= set(application.read))


def trickle(application: Application, condition: Callable[[], bool], seconds: float) -> None:
    """Sends single records until the condition holds, or the time is over."""
    deadline = time.monotonic() + seconds
    while not application.wait(condition, TRICKLE_SECONDS) and time.monotonic() < deadline:
        if application.is_idle:
            application.send(1)


def drain(application: Application, missing: Callable[[], int]) -> float | None:
    """Waits until nothing is missing. Returns the longest time without progress, or None if progress has ended."""
    longest = 0.0
    while count := missing():
        start = time.monotonic()
        if not application.wait(lambda: missing() != count, PATIENCE_SECONDS):
            return None
        longest = max(longest, time.monotonic() - start)
    return longest


def go_on(application: Application) -> Course:
    """The fault has just ended. Records trickle until one gets through, and then a few more are sent at once."""
    start, first_new = time.monotonic(), application.sent
    sides = {Flaw.PRODUCER_STOPS: application.delivered}
    if application.is_subscribed:
        sides[Flaw.CONSUMER_STOPS] = application.read
    waits: dict[Flaw, float | None] = dict.fromkeys(sides)

    def has_gone_on() -> bool:
        for side, numbers in sides.items():
            if waits[side] is None and max(numbers, default=-1) >= first_new:
                waits[side] = time.monotonic() - start
        return None not in waits.values()

    def unread() -> int:
        return sum(number >= first_later for number in application.delivered.difference(application.read))

    trickle(application, has_gone_on, PATIENCE_SECONDS)
    first_later = application.sent
    if waits[Flaw.PRODUCER_STOPS] is not None:
        application.send(FEW)
    for side, missing in ((Flaw.PRODUCER_STOPS, lambda: application.unreported), (Flaw.CONSUMER_STOPS, unread)):
        if (waited := waits.get(side)) is not None:
            longest = drain(application, missing)
            waits[side] = None if longest is None else max(waited, longest)
    stopped = [side for side, waited in waits.items() if waited is None]
    return Course(stopped, max(waited or 0 for waited in waits.values()), first_later)


def stored_records(launcher: Launcher, topic: str) -> list[list[int]]:
    """The numbers of the records in each partition, as kcat reads them. That of a tombstone is its key."""
    env, libraries, *_, kcat = launcher.commands[KCAT]
    output = "-q", "-s", "value=>i", "-f", r"%p %s %k\n"
    command = [env, libraries, kcat, "-b", launcher.address, "-C", "-t", topic, "-e", *output]
    try:
        ran = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=True)
    except subprocess.SubprocessError as error:
        raise Failed(f"kcat cannot read {topic}: {error} {error.stderr}") from error
    logs = defaultdict(list)
    for partition, number, *_ in map(str.split, ran.stdout.splitlines()):
        logs[partition].append(int(number))
    return list(logs.values())


def conclude(launcher: Launcher, application: Application, course: Course, first_kept: int = 0) -> Outcome:
    """Compares the application's reports with what is stored, and ends it."""
    topic = application.topic
    logs, previous = stored_records(launcher, topic), None
    awaited = set() if application.variant.is_acknowledged else application.delivered - set(range(first_kept))
    while awaited.difference(*logs) and previous != (count := sum(map(len, logs))):
        time.sleep(STORE_SECONDS)
        logs, previous = stored_records(launcher, topic), count
    application.kill()
    return outcome_of(application, course, logs, first_kept)


def restart(node: Node, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """The broker is killed under a producer and a group, and is started again after 5 s. Kafka is down for longer,
    since it starts more slowly.
    """
    def start(variant: Variant) -> Application:
        node.create(variant.topic, PARTITIONS)
        application = launcher.application(variant)
        application.subscribe()
        warm_up(application)
        return application

    def outage() -> None:
        time.sleep(2 * TRICKLE_SECONDS)
        node.crash()
        time.sleep(OUTAGE_SECONDS)
        node.start()

    def live_through(application: Application) -> Outcome:
        trickle(application, restarted.done, COMMAND_SECONDS)
        restarted.result()
        return conclude(launcher, application, go_on(application))

    applications = side_by_side(start, variants)
    with ThreadPoolExecutor() as thread:
        restarted = thread.submit(outage)
        return side_by_side(live_through, applications)


def backlog(node: Node | DisklessOnS3, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """Eight producers send 200 MB to 32 partitions, four of them with only six keys. The storage pauses while the
    backlog builds up, and for 5 s once a tenth of it is delivered. `diskless` has `--memory-mib 512`. Its store holds
    its puts, up to 5 s longer while the broker is still reading, and each of its requests takes at least 100 ms. The
    other brokers' processes are paused (SIGSTOP).

    The clients run one after the other, since each of them fills the broker.
    """

    def run(variant: Variant) -> Outcome:
        node.create(variant.topic, BACKLOG_PARTITIONS)
        application = launcher.application(variant, BACKLOG_PRODUCERS)
        warm_up(application, 1)
        with node.paused():
            application.send(BACKLOG_RECORDS, BACKLOG_RECORD_BYTES, BACKLOG_KEYS)
            application.wait(lambda: application.is_idle, OUTAGE_SECONDS)
        # The first requests were made before there was a backlog, and are small. The second pause meets full ones.
        application.wait(lambda: application.unreported < 0.9 * application.sent, 3 * OUTAGE_SECONDS)
        with node.paused():
            time.sleep(OUTAGE_SECONDS)
        if (longest := drain(application, lambda: application.unreported)) is None:
            return conclude(launcher, application, Course([Flaw.PRODUCER_STOPS], 0, application.sent))
        return conclude(launcher, application, go_on(application).after(longest))

    return list(map(run, variants))


def unwritable(node: Node | DisklessOnS3, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """Nothing can be stored for 100 s, while each producer sends two records a second. The store of `diskless` responds
    to each put with 503, and serves gets. The other brokers' processes are paused.
    """
    def start(variant: Variant) -> Application:
        node.create(variant.topic, PARTITIONS)
        application = launcher.application(variant)
        warm_up(application)
        return application

    def recover(application: Application) -> Outcome:
        return conclude(launcher, application, replace(go_on(application), has_timeouts=True))

    applications = side_by_side(start, variants)
    with node.unwritable():
        side_by_side(lambda it: trickle(it, lambda: False, UNWRITABLE_SECONDS), applications)
    return side_by_side(recover, applications)


def too_large(node: Node, launcher: Launcher, variants: list[Variant], is_first: bool) -> list[Outcome]:
    """A topic takes batches of 10 kB. A new producer sends 20 records of 1 kB at once, one of 20 kB, and then small
    ones. In `large-later`, the same happens to a producer that the partition knows.

    A client can split the first batch. The second is one record, which no broker takes.
    """

    def run(variant: Variant) -> Outcome:
        node.create(variant.topic, 1, {"max.message.bytes": str(MAX_BATCH_BYTES)})
        application = launcher.application(variant)
        if not is_first:
            warm_up(application)
        application.send(20, MAX_BATCH_BYTES // 10)
        application.send(1, 2 * MAX_BATCH_BYTES)
        return conclude(launcher, application, go_on(application))

    return side_by_side(run, variants)


def recreation(node: Node, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """A topic is deleted under a producer and a group, and is created again after 2 s, unless a client has made the
    broker create it.
    """
    def replace(topic: str) -> None:
        stored.delete(node.address, topic)
        time.sleep(4 * TRICKLE_SECONDS)
        # A client may have made the broker create it.
        node.create(topic, PARTITIONS, may_exist=True)

    def run(variant: Variant) -> Outcome:
        node.create(variant.topic, PARTITIONS)
        application = launcher.application(variant)
        application.subscribe()
        warm_up(application, RECORDS_BEFORE_DELETION)
        with ThreadPoolExecutor() as thread:
            replaced = thread.submit(replace, variant.topic)
            trickle(application, replaced.done, COMMAND_SECONDS)
            replaced.result()
        first_kept = application.sent
        return conclude(launcher, application, go_on(application), first_kept)

    return side_by_side(run, variants)


def given_up(replicas: Replicas, launcher: Launcher, variants: list[Variant]) -> list[Outcome]:
    """In a cluster with Kafka's controller, a topic has too few replicas until the producer gives up a record.
    confluent-kafka purges it, and the others run out of time or of retries. The clients without a cell never give a
    record up, or do not wait for replicas.
    """

    def purge(application: Application) -> None:
        """A purge misses a record that is in flight."""
        for _ in range(PURGES):
            if not application.wait(lambda: bool(application.failed), PURGE_SECONDS):
                application.purge()

    def run(variant: Variant) -> Outcome:
        application = launcher.application(variant)
        warm_up(application)
        with replicas.too_few(variant.topic):
            deadline = time.monotonic() + GIVE_UP_SECONDS
            while not application.failed:
                if time.monotonic() > deadline:
                    raise Failed(f"{variant.name} gives up no record")
                application.send(1)
                if variant.kind == CONFLUENT:
                    # Its own timeout is five minutes.
                    purge(application)
                application.wait(lambda: bool(application.failed), NEXT_RECORD_SECONDS)
        return conclude(launcher, application, go_on(application))

    replicas.prepare([variant.topic for variant in variants])
    return side_by_side(run, variants)


@dataclass(frozen=True)
class Situation:
    name: str
    steps: Callable[..., list[Outcome]]
    variants: list[Variant]
    # The flaws that timing decides on any broker, so that one run with Kafka may lack them.
    by_chance: Callable[[Variant], list[Flaw]] = lambda _: []
    # The highest counts of flaws that pass, also if Kafka has the flaw.
    limits: dict[Flaw, int] = field(default_factory=dict, hash=False)


def by_chance_in_restart(variant: Variant) -> list[Flaw]:
    """The kill may come between a write and its response, or between a read and its commit."""
    retried = [] if variant.is_idempotent else [Flaw.DUPLICATED, Flaw.REORDERED]
    unacknowledged = [] if variant.is_acknowledged else [Flaw.LOST]
    # sarama has a circuit breaker for each partition, which stays open for ten seconds.
    broken = [Flaw.FAILED_LATER] if variant.kind == SARAMA else []
    # While no broker listens, kafka-python's `poll` raises if its search for the coordinator awaits a failed refresh.
    refused = [Flaw.CONNECTION_ERRORS] if variant.kind == KAFKA_PYTHON else []
    return [Flaw.READ_AGAIN, *retried, *unacknowledged, *broken, *refused]


def by_chance_in_outage(variant: Variant) -> list[Flaw]:
    """The request that the outage meets may be stored after its client has given it up, or has sent it again."""
    return [Flaw.STORED_ANYWAY] if variant.is_idempotent else [Flaw.STORED_ANYWAY, Flaw.DUPLICATED]


def by_chance_in_refusal(variant: Variant) -> list[Flaw]:
    """With `acks=0` a refusal closes the connection, which the next write may or may not notice."""
    return [] if variant.is_acknowledged else [Flaw.FAILED, Flaw.LOST]


def by_chance_in_recreation(variant: Variant) -> list[Flaw]:
    """sarama retries for 300 ms, in which a busy broker may not create the topic."""
    return [Flaw.FAILED] if variant.kind == SARAMA else []


UNEXPIRING = [it for it in VARIANTS if it.mode != EXPIRING]
USUAL = [it for it in UNEXPIRING if it.mode != NO_ACKS]
# The others never give a record up, or have `acks` below `all`, which too few replicas do not refuse.
GIVING_UP = [
    it
    for it in USUAL
    if it.kind in (JAVA, CONFLUENT, KAFKA_PYTHON, KAFKAJS) or (it.kind == SARAMA and it.is_idempotent)
]

RESTART = Situation("restart", restart, USUAL, by_chance_in_restart)
BACKLOG = Situation("backlog", backlog, UNEXPIRING)
UNWRITABLE = Situation("unwritable", unwritable, VARIANTS, by_chance_in_outage, UNWRITABLE_LIMITS)
LARGE_FIRST = Situation("large-first", partial(too_large, is_first=True), USUAL, by_chance_in_refusal)
LARGE_LATER = Situation("large-later", partial(too_large, is_first=False), USUAL, by_chance_in_refusal)
RECREATION = Situation("recreation", recreation, USUAL, by_chance_in_recreation)
GIVEN_UP = Situation("given-up", given_up, GIVING_UP)
FAULTS = [RESTART, BACKLOG, UNWRITABLE, LARGE_FIRST, LARGE_LATER, RECREATION, GIVEN_UP]
