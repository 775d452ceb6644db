"""The topology description of a Kafka Streams application survives a kill of its coordinator's broker."""

import re

import java
from checker import batches, check_replicas, last_values
from cluster import Cluster
from nodes import Broker, wait
from report import Report

OFFSETS, TOPIC, SOURCE, SINK = "__consumer_offsets", "__streams_topology_descriptions", "words", "words-copied"
# The first group is deleted by an example broker, and the second by Kafka's, which has no plugin.
GROUPS = DELETED, ABANDONED = "described", "abandoned"


def topology(cluster: Cluster, group: str, via: Broker) -> str:
    """What Kafka's tool prints for `--describe --topology`, or why it has failed."""
    try:
        return cluster.tool("streams-groups", "--describe", "--group", group, "--topology", via=via)
    except java.Failed as error:
        return str(error)


def stored(cluster: Cluster) -> list[set[str]]:
    """For each broker, those of `GROUPS` whose last record in its replicas is no tombstone."""

    def in_replicas(broker: Broker) -> set[str]:
        directories = (broker.log_directory(TOPIC, index) for _, index in cluster.metadata().of(TOPIC))
        values = last_values([batch for it in directories for batch in batches(it)])
        return {group for group in GROUPS if values.get(f"group:{group}".encode())}

    return [in_replicas(broker) for broker in cluster.brokers]


def descriptions(report: Report, cluster: Cluster) -> None:
    """The first `--describe --topology` after a kill of the coordinator's broker prints the topology of a stopped
    application. No broker has the description of a deleted group, also if Kafka's broker deleted it.
    """
    kafka, first, second = cluster.brokers
    for topic in (SOURCE, SINK):
        cluster.create(topic)
    for group in GROUPS:
        cluster.load("streams", group, SOURCE, SINK, cluster.site.directory / "streams")
    wait(f"{OFFSETS} exists", lambda: cluster.metadata().of(OFFSETS))
    cluster.reassign([first.id, second.id, kafka.id], OFFSETS)
    for group in GROUPS:
        wait(f"{group} has pushed its description", lambda group=group: SINK in topology(cluster, group, first))
    expected = topology(cluster, DELETED, first)
    for group in GROUPS:
        # The push precedes the first assignment, and an application logs an error if it closes while that arrives.
        wait(f"{group} runs its tasks", lambda group=group: int(cluster.load("status", group).get("tasks", 0)))
        cluster.load("stop", group)
    wait("both groups are empty", lambda: set(GROUPS) <= set(empty_groups(cluster)))

    wait(f"{TOPIC} exists", lambda: TOPIC in cluster.topic_ids())
    metadata = cluster.await_in_sync()
    replicas, like = ([len(it.replicas) for it in metadata.of(topic).values()] for topic in (TOPIC, OFFSETS))
    report.check(f"{TOPIC} has the partitions and replicas of {OFFSETS}", replicas == like, [replicas, like])

    cluster.reassign([first.id, kafka.id, second.id], TOPIC)
    logged = len(second.logged())
    first.process.kill()
    cluster.brokers = [kafka, second]
    wait("the coordinator moves", lambda: all(it.leader == second.id for it in cluster.metadata().of(OFFSETS).values()))
    found = topology(cluster, DELETED, second)
    report.check("after a kill, the first describe reads the topology from Kafka's broker", found == expected, found)
    cluster.tool("streams-groups", "--delete", "--group", DELETED, via=second)
    found = stored(cluster)
    report.check("no broker has the description of a deleted group", found == [{ABANDONED}] * 2, found)
    first.start()
    first.wait_started()
    cluster.brokers = [kafka, first, second]
    cluster.await_in_sync()
    found = stored(cluster)
    report.check("nor does the killed broker, once it is in sync", found == [{ABANDONED}] * 3, found)

    def partitions_logged(event: str) -> set[int]:
        pattern = rf'coordinator {event} topic="{OFFSETS}" partition=(\d+)'
        return {int(it) for it in re.findall(pattern, second.logged()[logged:])}

    cluster.move_leadership(kafka, OFFSETS)
    wait("the former coordinators are closed", lambda: len(partitions_logged("closed")) >= len(like))
    for event in ("loaded", "closed"):
        found = partitions_logged(event)
        report.check(f"the log names each coordinator that was {event}", found == set(range(len(like))), found)
    # The tool deletes only a group that is listed, and Kafka lists none of a coordinator that has not begun to load.
    wait(f"Kafka's broker lists {ABANDONED}", lambda: ABANDONED in empty_groups(cluster))
    cluster.tool("streams-groups", "--delete", "--group", ABANDONED, via=kafka)
    cluster.move_leadership(first, OFFSETS)
    is_deleted = wait("the description is deleted", lambda: not any(stored(cluster)))
    report.check("the next coordinator deletes the description of a group that Kafka's broker deleted", is_deleted)
    check_replicas(report, cluster, compacted=(TOPIC,))


def empty_groups(cluster: Cluster) -> list[str]:
    return cluster.tool("streams-groups", "--list", "--state", "Empty").split()
