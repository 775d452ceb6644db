"""Single partitions move under a load of mixed sizes, so that one fetch has both records and a new leader."""

import random
from collections.abc import Sequence

import java
from checker import check_replicas, stop_producer, violations
from cluster import Cluster
from nodes import wait
from report import Report


def start_mixed_load(
    cluster: Cluster, topic: str, partitions: int, long: int, period: int, configs: Sequence[str] = ()
) -> None:
    """Creates the topic, and starts a producer and one consumer of all partitions. Every `period`th record is large.

    The first `long` partitions begin with several segments. The consumer gets `configs`.
    """
    ids = [broker.id for broker in cluster.brokers]
    replicas = [ids[index % len(ids) :] + ids[: index % len(ids)] for index in range(partitions)]
    cluster.create(topic, f"segment.bytes={1 << 20}", replicas=replicas)
    cluster.load("mixed", f"{topic}-producer", topic, period, long)
    cluster.load("follow", f"{topic}-consumer", topic, cluster.site.directory / f"{topic}.txt", *configs)
    wait("the long partitions have their segments", lambda: cluster.load.done(f"{topic}-consumer") > 4 * partitions)


def stop_mixed_load(report: Report, cluster: Cluster, topic: str) -> None:
    """Checks what the consumer has read and what the replicas have, and deletes the topic."""
    count = stop_producer(report, cluster, f"{topic}-producer", topic)
    wait("the consumer has read everything", lambda: cluster.load.done(f"{topic}-consumer") >= count)
    cluster.load("stop", f"{topic}-consumer")
    found = violations(count, java.records(cluster.site.directory / f"{topic}.txt"))
    report.check("the consumer has read each record once and in order", not found, found)
    check_replicas(report, cluster, topic)
    cluster.tool("topics", "--delete", "--topic", topic)
    wait(f"{topic} is deleted", lambda: not cluster.metadata().of(topic))


def move_partition(cluster: Cluster, topic: str, rng: random.Random, is_copied: bool) -> None:
    """Gives one partition another leader. With `is_copied`, a follower then fetches the whole log from that one."""
    (_, index), state = rng.choice(sorted(cluster.metadata().of(topic).items()))
    leader = rng.choice([it for it in state.replicas if it != state.leader])
    followers = [it for it in state.replicas if it != leader]
    rng.shuffle(followers)
    if is_copied:
        cluster.reassign([leader, *followers[:-1]], topic, only=index)
    cluster.reassign([leader, *followers], topic, only=index)


def partitions(report: Report, cluster: Cluster, moves: int, seed: int) -> None:
    """One consumer reads 12 partitions with records of 10 bytes to 900 kB, while single leaders move between both kinds
    of broker. At every tenth move a follower fetches a log of several segments anew. No connection fails.
    """
    rng, topic = random.Random(seed), "moving"
    print(f"     --seed {seed}", flush=True)
    start_mixed_load(cluster, topic, partitions=12, long=12, period=25)
    for number in range(1, moves + 1):
        move_partition(cluster, topic, rng, is_copied=number % 10 == 0)
        cluster.await_progress(f"{topic}-consumer")

    # Whatever the seed, each kind of follower is several segments behind each kind of leader.
    kafka, first, second = (broker.id for broker in cluster.brokers)
    for replicas in ([first, second, kafka], [first, kafka, second], [kafka, first, second]):
        cluster.reassign(replicas[:-1], topic, only=0)
        cluster.reassign(replicas, topic, only=0)
    stop_mixed_load(report, cluster, topic)
