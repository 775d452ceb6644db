"""What the measurements of brokers have in common."""

import shutil
from collections.abc import Callable
from pathlib import Path

import java
from cluster import Cluster, new_uuid, small_internal_topics
from nodes import Configs, Site, wait
from process import Process, kill_all

IDS = (11, 12, 13)
DIRECTORY = java.WORK / "throughput"
CONFIGS: Configs = small_internal_topics(3) | {
    "min.insync.replicas": 2,
    "log.segment.bytes": 64 << 20,
    "group.initial.rebalance.delay.ms": 0,
}


def with_processor_seconds[T](processes: list[Process], work: Callable[[], T]) -> tuple[T, float]:
    before = sum(process.processor_seconds() for process in processes)
    return work(), sum(process.processor_seconds() for process in processes) - before


def brokers(cluster: Cluster) -> list[Process]:
    return [broker.process for broker in cluster.brokers]


def clear() -> None:
    """Ends the last cluster, and deletes its files."""
    kill_all()
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)


def new_cluster(program: Path, kind: str) -> Cluster:
    """Replaces the last cluster with three brokers of one kind, `kafka` or `ours`."""
    clear()
    cluster = Cluster(Site(new_uuid(), DIRECTORY, CONFIGS, jvm=java.SERVER), program, 1, CONFIGS)
    cluster.add(**{kind: IDS})
    return cluster


def create_partitions(cluster: Cluster, topic: str, partitions: int) -> None:
    """Creates a topic with a replica of each partition on every broker, and waits until all are in sync."""
    cluster.tool("topics", "--create", "--topic", topic, "--partitions", partitions, "--replication-factor", len(IDS))
    wait("the partitions are in sync", lambda: cluster.await_in_sync().of(topic))
