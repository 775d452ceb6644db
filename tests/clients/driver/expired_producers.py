"""Idempotent producers that have expired in one of their two partitions, on the hosts of `linked`."""

import time
from collections.abc import Callable, Collection

from applications import IDEMPOTENT
from kinds import CONFLUENT, FRANZ_GO, JAVA, KAFKAJS, PLATFORMATIC, SARAMA, Kind
from linked import GUIDE, LAYER, PATIENT, Host, Producer, Trial, side_by_side

PREFIX = "expired-producer-"
MODES = {
    **{kind: PATIENT[kind] for kind in (JAVA, CONFLUENT, FRANZ_GO)},
    SARAMA: IDEMPOTENT,
    KAFKAJS: "concurrent",
    PLATFORMATIC: IDEMPOTENT,
}
PARTITIONS = 2
# A round has this many sends. Most of them have records for both partitions.
SENDS, RECORDS_PER_SEND = 10, 4
SEND_SECONDS = 0.01
# It lasts for several sends, so the clients that can pipeline their requests do.
SLOW_WRITE_MS = 50


def _send_round(producer: Producer) -> None:
    for _ in range(SENDS):
        producer.send(RECORDS_PER_SEND)
        time.sleep(SEND_SECONDS)
    producer.require("reports each record", lambda: producer.unreported == 0)


def _expire_each_partition(trial: Trial, producer: Producer, writes: str) -> None:
    host, topic = trial.host, trial.topic
    expired, stored = [], []
    for partition in range(PARTITIONS):
        expired.append(int(host.do("expire", topic, partition)))
        before = len(host.logs(topic)[partition])
        _send_round(producer)
        stored.append(len(host.logs(topic)[partition]) - before)
    what = f"with {writes} writes, it expires in each partition and writes to it again"
    trial.checks.append((what, set(expired) == {1} and all(stored), f"{expired} have expired, {stored} are stored"))


def expired(trial: Trial) -> None:
    host, topic = trial.host, trial.topic
    host.do("create", topic, PARTITIONS)
    producer = trial.producer(MODES[trial.kind])
    # Concurrent calls of kafkajs overtake each other while they wait for its first metadata.
    producer.deliver(topic)
    _send_round(producer)
    _expire_each_partition(trial, producer, "quick")
    host.do("slow", topic, SLOW_WRITE_MS)
    _expire_each_partition(trial, producer, "slow")
    errors = host.do("errors", topic)
    trial.checks.append(("it gets no error", not errors and not producer.failed, f"{errors}; {producer.failed}"))
    trial.judge(producer)


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind]) -> None:
    """Idempotent producers of Java, confluent-kafka, franz-go, sarama, kafkajs with concurrent sends and
    @platformatic/kafka write to two partitions of `tests/clients/host`, as in `linked`. Each expires in one partition,
    and then in the other. That is repeated with slow writes, during which the next requests begin. As with Kafka, no
    response has an error, and no connection is closed. Each record is stored once and in order.
    """
    if kinds := [kind for kind in MODES if kind in installed]:
        for mode in (GUIDE, *LAYER):
            run_scenario(f"{PREFIX}{mode}", side_by_side, kinds, expired, flags=[mode], start=Host)
