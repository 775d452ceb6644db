"""Leaders and coordinators move between Kafka's brokers and example brokers, while clients keep running."""

import struct
import time

from checker import batches, check_records, check_replicas, last_values, stop_producer
from cluster import INTERNAL, Cluster
from joining import metrics
from nodes import Broker, wait
from report import Report

OPEN_RECORDS = 40
TARGET_ASSIGNMENT_METADATA = 6


def leaders(report: Report, cluster: Cluster) -> None:
    """Each kind of broker leads while the other follows. SIGTERM moves leadership first."""
    kafka, first, second = cluster.brokers
    cluster.create("led")
    cluster.load("produce", "producer", "led", "compression.type=lz4")
    for leader in (first, kafka, second, kafka):
        cluster.move_leadership(leader, "led")
        cluster.await_progress("producer")

    cluster.move_leadership(first, "led")
    first.stop()
    others = [broker for broker in cluster.brokers if broker is not first]
    report.check("SIGTERM: the shutdown is controlled", "PendingControlledShutdown" in first.logged())
    report.check("and it is recorded as clean", first.has_shut_down_cleanly())
    cluster.brokers = others
    led = cluster.metadata().of("led").values()
    report.check("other brokers lead", all(it.leader in (kafka.id, second.id) and len(it.isr) == 2 for it in led), led)
    cluster.await_progress("producer")
    first.start()
    first.wait_started()
    cluster.brokers = [kafka, first, second]
    cluster.await_in_sync()
    report.check("after the restart the file is gone", not first.has_shut_down_cleanly())
    stop_producer(report, cluster, "producer", "led")
    check_replicas(report, cluster, "led")


def coordinators(report: Report, cluster: Cluster) -> None:
    """Classic and consumer groups and open transactions move from Kafka's coordinators to the example's and back.
    Consumers keep their member ids and epochs. Kafka loads the record in which an example broker has stored when a
    group became empty.
    """
    kafka, first, second = cluster.brokers
    load, members = cluster.load, ("classic", "consumer")
    for topic in ("input", "copied", "pending"):
        cluster.create(topic)
    load("produce", "producer", "input")
    for protocol in members:
        load("consume", protocol, "input", f"group.protocol={protocol}")
    load("copy", "copier", "input", "copied", "group.protocol=consumer")
    clients = (*members, "copier")
    cluster.await_progress(*clients)
    cluster.move_leadership(kafka, *INTERNAL)

    def identities() -> list[tuple[str, str]]:
        return [(status["member"], status["epoch"]) for status in (load("status", name) for name in members)]

    written = 0
    for leader in (first, second, kafka):
        name = f"open-{leader.id}"
        load("begin", name, "pending", OPEN_RECORDS)
        wait("the transaction is open", lambda name=name: load.done(name))
        before = identities()
        cluster.move_leadership(leader, *INTERNAL)
        cluster.await_progress(*clients)
        kind = "Kafka's broker" if leader is kafka else "an example broker"
        report.check(f"moved to {kind}, members keep their ids and epochs", identities() == before, identities())
        if leader is not kafka:
            measured = metrics(leader)
            holds = measured["groups"] >= len(clients) and measured["open_transactions"] >= 1
            report.check("it has the groups and the open transaction", holds, str(measured))
        report.check("the open transaction is not visible", len(load.read("pending")) == written)
        load("stop", name)
        written += OPEN_RECORDS
        report.check(
            "it commits there", wait("it is visible", lambda count=written: len(load.read("pending")) == count)
        )

    # The members leave an example broker. Their commits show that they have found it.
    cluster.move_leadership(first, "__consumer_offsets")
    cluster.await_progress(*clients)
    count = stop_producer(report, cluster, "producer", "input")
    check_records(report, cluster, "copied", count)
    for name in members:
        wait(f"{name} has read everything", lambda name=name: load.done(name) >= count)
        report.check(f"the {name} group has read each record once", int(load("stop", name)["done"]) == count)
    load("stop", "copier")
    check_emptied_group(report, cluster, "consumer", "input")
    check_replicas(report, cluster, "input", "copied", "pending", *INTERNAL)


def check_emptied_group(report: Report, cluster: Cluster, group: str, topic: str) -> None:
    """Kafka's broker loads a consumer group whose last member has just left an example broker."""
    kafka = cluster.brokers[0]
    key = struct.pack(">hh", TARGET_ASSIGNMENT_METADATA, len(group)) + group.encode()
    cluster.move_leadership(kafka, "__consumer_offsets")
    logs = [last_values(batches(directory)) for directory in kafka.data.glob("__consumer_offsets-*")]
    (value,) = (log[key] for log in logs if key in log)
    epoch, time_ms = struct.unpack(">xxixxxq", value)
    age = time.time() - time_ms / 1000
    report.check("an empty group's record has the time of the leave, less a minute", 60 <= age < 300, age)
    cluster.load("consume", group, topic, "group.protocol=consumer")
    joined = wait("a member joins", lambda: max(int(cluster.load("status", group).get("epoch", 0)), 0))
    report.check("Kafka loads that record, and assigns the next epoch", joined == epoch + 1, [epoch, joined])
    cluster.load("stop", group)


def streams(report: Report, cluster: Cluster) -> None:
    """A streams group moves from Kafka's coordinators to the example's and back, and Kafka Streams processes each
    record exactly once.
    """
    kafka, first, second = cluster.brokers
    load = cluster.load
    for topic in ("source", "sink"):
        cluster.create(topic)
    load("produce", "producer", "source")
    load("streams", "application", "source", "sink", cluster.site.directory / "streams")

    def members_after_move(leader: Broker) -> set[str]:
        cluster.move_leadership(leader, *INTERNAL)
        cluster.await_progress("application")
        described = cluster.tool("streams-groups", "--describe", "--group", "application", "--members")
        return {line.split()[1] for line in described.splitlines() if line.startswith("application ")}

    cluster.await_progress("application")
    members = [members_after_move(leader) for leader in (kafka, first, second, kafka)]
    holds = members[0] and all(it == members[0] for it in members)
    report.check("a streams group moves to example brokers and back, and keeps its member", holds, members)
    check_records(report, cluster, "sink", stop_producer(report, cluster, "producer", "source"))
    load("stop", "application")
    check_replicas(report, cluster, "source", "sink", *INTERNAL)


def racks(report: Report, cluster: Cluster) -> None:
    """Consumers read from a follower in their rack. A broker returns with another rack, and a group rebalances."""
    kafka, first, second = cluster.brokers
    load = cluster.load
    for leader, follower in ((kafka, first), (first, kafka), (first, second)):
        topic = f"near-{leader.id}-{follower.id}"
        cluster.create(topic, replicas=[[leader.id, *(it.id for it in cluster.brokers if it is not leader)]])
        load("produce", "producer", topic)
        load("consume", topic, topic, f"client.rack={follower.rack}", "group.protocol=consumer")
        wait("the replica is chosen", lambda it=topic, to=follower: load("status", it).get("replica") == str(to.id))
        cluster.await_progress(topic)
        holds = load("status", topic)["replica"] == str(follower.id)
        report.check(f"leader {leader.id} lets a consumer read from follower {follower.id} in its rack", holds)
        load("stop", "producer")
        if follower is not second:
            load("stop", topic)

    cluster.move_leadership(first, "__consumer_offsets")
    before = int(load("status", topic)["epoch"])
    second.stop()
    second.rack = "another-rack"
    second.start()
    second.wait_started()
    rebalanced = wait("the group rebalances", lambda: int(load("status", topic)["epoch"]) > before)
    report.check("a broker returns with another rack, and a group on its topic rebalances", rebalanced)
    load("stop", topic)
    cluster.await_in_sync()


def recreation(report: Report, cluster: Cluster) -> None:
    """A topic is deleted and created again under load, while one broker's metadata lags. The fetch sessions of its
    followers survive.
    """
    kafka, first, second = cluster.brokers
    load, network = cluster.load, cluster.site.network
    for topic in ("steady", "recreated"):
        cluster.create(topic)
    load("produce", "steady", "steady")
    # An idempotent producer would keep its sequence numbers for the recreated topic, and could stay out of order.
    load("produce", "recreated", "recreated", "enable.idempotence=false")
    load("consume", "reader", "recreated")
    cluster.await_progress("steady", "reader")
    old_id = cluster.topic_ids()["recreated"]

    def has_old_log() -> bool:
        return any(old_id in file.read_text() for file in first.data.glob("recreated-*/partition.metadata"))

    report.check("the lagging broker has a log of the old topic", has_old_log())

    def follower_fetches() -> list[dict[str, int]]:
        """The fetch counters of Kafka's follower, which has no client software name, and the other example broker."""
        by_software = {it["name"]: it["fetches"] for it in first.stats()["clients"]}
        return [by_software[""], by_software["kafka-coordination"]]

    fetches, before = follower_fetches(), kafka.logged().count("UNKNOWN_TOPIC_ID")
    # Cut `first` off from the controllers, so that followers fetch a topic id that it does not know yet.
    network.cut = {(first.id, controller.id) for controller in cluster.controllers}
    cluster.tool("topics", "--delete", "--topic", "recreated", via=kafka)
    # The producer may auto-create the topic first. Either way each broker leads one partition.
    cluster.tool("topics", "--create", "--if-not-exists", "--topic", "recreated", via=kafka)
    unresolved = wait("Kafka's follower fetches", lambda: kafka.logged().count("UNKNOWN_TOPIC_ID") > before)
    report.check("while its metadata lags, it responds UNKNOWN_TOPIC_ID to Kafka's follower", unresolved)
    network.cut = set()

    wait("the old log is deleted", lambda: not has_old_log())
    cluster.await_in_sync()
    sent = int(load("status", "recreated")["sent"])
    cluster.await_progress("steady", "recreated", "reader")
    later = follower_fetches()
    pairs = zip(fetches, later, strict=True)
    holds = all(then["incremental"] < now["incremental"] and then["full"] == now["full"] for then, now in pairs)
    report.check("the sessions of its followers resolve the new id, without a full fetch", holds, [fetches, later])
    stop_producer(report, cluster, "steady", "steady")
    expected = set(range(sent, int(load("stop", "recreated")["sent"])))
    lost = expected - {value for _, _, value in load.read("recreated")}
    report.check("the same producer goes on, and the new topic has its records", expected and not lost, len(lost))
    load("stop", "reader")
    check_replicas(report, cluster, "steady", "recreated")
