"""What an operator does with example brokers: restarts, configs, reassignments and Kafka's other tools."""

import itertools
import json
import re
import socket

from cluster import Cluster
from joining import config_error, metrics, only_via
from nodes import Broker, wait
from report import Report

RUNNING = 3
DEFAULTS = "--entity-type", "brokers", "--entity-default"


def operations(report: Report, cluster: Cluster) -> None:
    """Broker configs that Kafka might reject are not forwarded. Cordoning and the roll back of a reassignment work. The
    tools list configs of groups and client metrics, and every broker as an observer. A starting broker refuses
    connections, and serves its state.
    """
    for part in (rejected_configs, cordoning, rollback, config_resources, restart, observers):
        part(report, cluster)


def entity(broker: Broker) -> tuple[object, ...]:
    return "--entity-type", "brokers", "--entity-name", broker.id


def rejected_configs(report: Report, cluster: Cluster) -> None:
    kafka, ours, _ = cluster.brokers
    for resource, config, reason in [
        (DEFAULTS, "num.io.threads=32", "through a Kafka broker"),
        (DEFAULTS, "log.retention.hours=1", "Cannot update these configs dynamically"),
        (entity(ours), "auto.create.topics.enable=false", "Cannot update these configs dynamically"),
        (entity(ours), "num.io.threads=abc", "no effect on this broker"),
    ]:
        output = config_error(cluster, ours, *resource, "--add-config", config)
        report.check(f"{config} is rejected", reason in output, output)

    def describes(broker: Broker, config: str) -> bool:
        return config in cluster.tool("configs", "--describe", "--all", *entity(broker))

    valid = "log.cleaner.delete.retention.ms=86400001"
    only_via(cluster, ours, "configs", "--alter", *DEFAULTS, "--add-config", valid)
    report.check("Kafka applies the next default", wait("it is described", lambda: describes(kafka, valid)))
    cluster.tool("configs", "--alter", *DEFAULTS, "--delete-config", valid.partition("=")[0])
    report.check("static configs are described", describes(ours, f"broker.rack={ours.rack} "))


def cordoning(report: Report, cluster: Cluster) -> None:
    _, ours, _ = cluster.brokers
    topics = (f"placed-{number}" for number in itertools.count())

    def gets_replicas() -> bool:
        topic = next(topics)
        cluster.tool("topics", "--create", "--topic", topic, "--partitions", 3, "--replication-factor", 2)
        partitions = wait(f"{topic} exists", lambda: cluster.await_in_sync().of(topic))
        return any(ours.id in it.replicas for it in partitions.values())

    # The controller learns of the change with the broker's next heartbeat.
    cluster.tool("configs", "--alter", *entity(ours), "--add-config", "cordoned.log.dirs=*")
    report.check("a cordoned broker gets no new replicas", wait("it is cordoned", lambda: not gets_replicas(), 30))
    cluster.tool("configs", "--alter", *entity(ours), "--delete-config", "cordoned.log.dirs")
    report.check("afterwards it gets them again", wait("it is uncordoned", gets_replicas, 30))


def rollback(report: Report, cluster: Cluster) -> None:
    kafka, first, second = cluster.brokers
    before, after = [first.id, second.id], [first.id, kafka.id]
    cluster.create("rolled-back", replicas=[before])

    def execute(plan: object, replicas: list[int], *options: object) -> str:
        file = "--reassignment-json-file", cluster.json_file(plan)
        output = cluster.tool("reassign-partitions", "--execute", *file, *options)
        wait("it is reassigned", lambda: cluster.await_in_sync().partitions["rolled-back", 0].replicas == replicas)
        return output

    plan = {"version": 1, "partitions": [{"topic": "rolled-back", "partition": 0, "replicas": after}]}
    saved = re.search(r"^\{.*\}$", execute(plan, after, "--throttle", 100_000), re.M)[0]
    described = cluster.tool("configs", "--describe", *entity(first))
    report.check("a throttle is described", "leader.replication.throttled.rate=100000 " in described, described)
    applied = re.compile(r"replication throttle changed.*leader.replication.throttled.rate.*100000")
    report.check("the broker applies it", wait("it logs it", lambda: applied.search(first.logged())))
    cluster.tool("reassign-partitions", "--verify", "--reassignment-json-file", cluster.json_file(plan))

    output = execute(json.loads(saved), before)
    report.check("the saved assignment names the log directories", str(second.data) in saved, saved)
    report.check("it rolls the reassignment back", "Successfully started moving log director" in output, output)


def config_resources(report: Report, cluster: Cluster) -> None:
    _, ours, _ = cluster.brokers
    group, timeout = ("--entity-type", "groups", "--entity-name", "unused"), "consumer.session.timeout.ms"
    cluster.tool("configs", "--alter", *group, "--add-config", f"{timeout}=50000")
    cluster.tool("client-metrics", "--alter", "--name", "sampled", "--interval", 60_000)

    def lists_subscription(broker: Broker) -> bool:
        return "sampled" in only_via(cluster, broker, "client-metrics", "--list").split()

    # A broker that has the subscription also has the group's config, which is earlier in the metadata log.
    wait("each broker lists the subscription", lambda: all(map(lists_subscription, cluster.brokers)))
    output = only_via(cluster, ours, "client-metrics", "--describe")
    report.check("kafka-client-metrics lists and describes a subscription", "interval.ms=60000" in output, output)

    # This tool needs every broker for the groups, and picks any for the configs.
    def lists_group() -> bool:
        return f"{timeout}=50000" in cluster.tool("configs", "--describe", "--entity-type", "groups")

    wait("the group is listed", lists_group)
    report.check("kafka-configs lists a group that has only configs", all(lists_group() for _ in range(5)))
    cluster.tool("configs", "--alter", *group, "--delete-config", timeout)
    cluster.tool("client-metrics", "--delete", "--name", "sampled")


def restart(report: Report, cluster: Cluster) -> None:
    _, _, ours = cluster.brokers
    # Whether a connection was accepted, and the state that the broker reported right afterwards.
    probes: set[tuple[bool, int]] = set()

    def accepts() -> bool:
        with socket.socket() as probe:
            is_accepted = probe.connect_ex(("127.0.0.1", ours.port)) == 0
        probes.add((is_accepted, metrics(ours)["broker_state"]))
        return is_accepted

    ours.stop()
    ours.start()
    wait("it accepts connections", accepts)
    early = {is_accepted for is_accepted, state in probes if state != RUNNING}
    report.check("a starting broker serves its state, and refuses connections", early == {False}, str(probes))
    ours.wait_started()
    cluster.await_in_sync()


def observers(report: Report, cluster: Cluster) -> None:
    def listed() -> list[int]:
        output = cluster.tool("metadata-quorum", "describe", "--replication")
        return sorted(int(node) for node in re.findall(r"^(\d+)\s.*\bObserver\b", output, re.M))

    expected = sorted(broker.id for broker in cluster.brokers)
    wait("all brokers are listed", lambda: set(listed()) >= set(expected))
    # Rows are by directory id, so a restart adds none. This scenario must run before any that wipes a directory.
    report.check("the quorum lists each broker once, as an observer", listed() == expected, str(listed()))
