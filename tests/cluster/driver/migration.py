"""A cluster of only Kafka brokers migrates to example brokers and back, under load.

It follows crates/broker/docs/cluster.md.
"""

import json

from checker import check_last_values, check_records, check_replicas, stop_producer
from cluster import INTERNAL, Cluster
from nodes import Broker, wait
from report import Report

OPEN_RECORDS, DELETED_RECORDS = 40, 10


def move_everything(cluster: Cluster, brokers: list[Broker]) -> None:
    """Generates a reassignment plan for all topics, executes it, and waits until it is verified."""
    topics = cluster.tool("topics", "--list").split()
    listed = cluster.json_file({"version": 1, "topics": [{"topic": topic} for topic in topics]})
    ids = ",".join(str(broker.id) for broker in brokers)
    output = cluster.tool(
        "reassign-partitions", "--generate", "--topics-to-move-json-file", listed, "--broker-list", ids
    )
    plan = "--reassignment-json-file", cluster.json_file(json.loads(output.splitlines()[-1]))
    with cluster.replacing_leaders(cluster.metadata().partitions.values()):
        cluster.tool("reassign-partitions", "--execute", *plan)
        wait("the move ends", lambda: "No partition reassignments" in cluster.tool("reassign-partitions", "--list"))
    cluster.tool("reassign-partitions", "--verify", *plan)


def migration(report: Report, cluster: Cluster) -> None:
    """A cluster of Kafka alone moves to three example brokers and back under load, with compacted and compressed
    topics, a raised log start offset, groups and an open transaction.
    """
    (kafka,) = cluster.add(kafka=(11,))
    # The clients bootstrap from this broker only, and discover the others from its metadata.
    load, partitions = cluster.load, [[kafka.id]] * 2
    cluster.create("compacted", "cleanup.policy=compact", "segment.ms=500", replicas=partitions)
    cluster.create("trimmed", replicas=[[kafka.id]])
    for topic in ("compressed", "copied", "pending"):
        cluster.create(topic, replicas=partitions)
    load("produce", "updates", "compacted", "compression.type=gzip")
    load("produce", "trimmer", "trimmed")
    load("produce", "producer", "compressed", "compression.type=zstd")
    load("copy", "copier", "compressed", "copied")
    members = ("classic", "consumer")
    for protocol in members:
        load("consume", protocol, "compressed", f"group.protocol={protocol}")
    load("begin", "open", "pending", OPEN_RECORDS)
    clients = ("updates", "producer", "copier", *members)
    cluster.await_progress("trimmer", *clients)
    trimmed = int(load("stop", "trimmer")["done"])
    offsets = {"version": 1, "partitions": [{"topic": "trimmed", "partition": 0, "offset": DELETED_RECORDS}]}
    cluster.tool("delete-records", "--offset-json-file", cluster.json_file(offsets))
    wait("the transaction is open", lambda: load.done("open"))
    wait("Kafka has compacted its log", lambda: all(value > 0 for _, _, value in load.read("compacted")))

    def check_placement(what: str, brokers: list[Broker]) -> None:
        holders = {broker for it in cluster.await_in_sync().partitions.values() for broker in it.replicas}
        report.check(f"{what}: they hold all replicas", holders <= {broker.id for broker in brokers}, holders)
        cluster.await_progress(*clients)
        values = [value for _, _, value in load.read("trimmed")]
        report.check("the log start offset is kept", values == list(range(DELETED_RECORDS, trimmed)), values[:3])
        report.check("the open transaction is not visible", not load.read("pending"))

    ours = cluster.add(ours=(21, 22, 23))
    load("servers", cluster.servers)
    move_everything(cluster, ours)
    check_placement("moved to three example brokers", ours)
    kafka.stop()
    cluster.brokers = ours
    cluster.tool("cluster", "unregister", "--id", kafka.id)
    cluster.create("later")
    load("produce", "later", "later")
    cluster.await_progress("later", *clients)
    later = stop_producer(report, cluster, "later", "later")
    check_replicas(report, cluster, "later")

    kafka.wipe()
    kafka.start()
    kafka.wait_started()
    cluster.brokers = [kafka, *ours]
    cluster.reassign([kafka.id], "later")
    move_everything(cluster, [kafka])
    for broker in ours:
        broker.stop()
    cluster.brokers = [kafka]
    check_placement("moved back to Kafka", [kafka])

    load("stop", "open")
    check_records(report, cluster, "pending", OPEN_RECORDS)
    check_records(report, cluster, "later", later)
    count = stop_producer(report, cluster, "producer", "compressed")
    check_records(report, cluster, "copied", count)
    for name in members:
        wait(f"{name} has read everything", lambda name=name: load.done(name) >= count)
        report.check(f"the {name} group has read each record once", int(load("stop", name)["done"]) == count)
    check_last_values(report, cluster, "compacted", int(load("stop", "updates")["done"]))
    offsets = cluster.tool("consumer-groups", "--list").split()
    report.check(
        "Kafka has all groups", {*members, "copier"} <= set(offsets) and cluster.await_in_sync().of(*INTERNAL), offsets
    )
