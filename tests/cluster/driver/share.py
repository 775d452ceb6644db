"""The three roles that serve a share group move between Kafka's broker and example brokers, under load."""

from checker import stop_producer
from cluster import Cluster
from java import records
from nodes import Broker, wait
from report import Report

GROUP, TOPIC, STATE = "workers", "jobs", "__share_group_state"
MEMBERS = ("worker-1", "worker-2")
# The topic whose leaders have each role.
ROLES = {"partition leader": TOPIC, "share coordinator": STATE, "group coordinator": "__consumer_offsets"}


def start_members(cluster: Cluster, topic: str, *members: str) -> None:
    configs = "share.auto.offset.reset=earliest,share.record.lock.duration.ms=15000"
    cluster.tool("configs", "--alter", "--group", GROUP, "--add-config", configs)
    for name in members:
        cluster.load("share", name, GROUP, topic, cluster.site.directory / f"{name}.txt")


def described(cluster: Cluster) -> list[list[str]]:
    """The start offset and the lag of each partition."""
    table = cluster.tool("share-groups", "--describe", "--group", GROUP, "--offsets")
    return [row[-2:] for row in sorted(map(str.split, table.splitlines())) if row[:1] == [GROUP]]


def is_finished(cluster: Cluster) -> bool:
    """A partition without records has no lag."""
    rows = described(cluster)
    return any(lag == "0" for _, lag in rows) and all(lag == "0" or start in ("-", "0") for start, lag in rows)


def stop_members(report: Report, cluster: Cluster, count: int, *members: str) -> None:
    """Checks that the group, whose coordinator is Kafka's, has got and accepted `count` records."""

    def delivered() -> list[int]:
        return [value for name in members for _, _, value in records(cluster.site.directory / f"{name}.txt")]

    holds = wait("all are delivered", lambda: set(delivered()) == set(range(count)))
    report.check(f"each of {count} records is delivered, in {len(delivered())} deliveries", holds)
    report.check("Kafka's coordinator reports no lag", wait("there is no lag", lambda: is_finished(cluster)))
    for name in members:
        cluster.load("stop", name)


def share(report: Report, cluster: Cluster) -> None:
    """The partition leader, the share coordinator and the group coordinator of a share group each move to an example
    broker and back under load. Each record is delivered, and both kinds of coordinator report no lag.
    """
    kafka, first, second = cluster.brokers
    load = cluster.load
    cluster.create(TOPIC)
    load("produce", "producer", TOPIC)
    start_members(cluster, TOPIC, *MEMBERS)

    def await_progress() -> None:
        """A member may have only a partition without keys, so they count together."""
        before = sum(map(load.done, MEMBERS))
        wait("the group accepts records", lambda: sum(map(load.done, MEMBERS)) > before + 20)

    def finished() -> int:
        """The sum of the stored start offsets. It is 0 while none is stored."""
        return sum(int(start) for start, _ in described(cluster) if start.isdigit())

    def move(role: str, broker: Broker) -> None:
        before = finished()
        cluster.move_leadership(broker, ROLES[role])
        await_progress()
        kind = "Kafka's broker" if broker is kafka else "an example broker"
        holds = wait("a later start offset is stored", lambda: finished() > before)
        report.check(f"with the {role} on {kind}, the group goes on", holds)

    await_progress()
    for topic in ROLES.values():
        cluster.move_leadership(kafka, topic)
    # Each role calls the others both on its own kind of broker and on the other kind.
    leader, state, group = ROLES
    moves = (leader, first), (state, second), (group, first), (leader, kafka), (group, kafka), (state, kafka)
    for role, broker in moves:
        move(role, broker)
    count = stop_producer(report, cluster, "producer", TOPIC)
    stop_members(report, cluster, count, *MEMBERS)
    # A member that has not found the new coordinator yet cannot leave, and its session expires.
    wait("the group is empty", lambda: "Empty" in cluster.tool("share-groups", "--list", "--state"))
    cluster.move_leadership(second, ROLES[group])
    report.check("nor does the example's", wait("there is no lag", lambda: is_finished(cluster)))
    deleted = cluster.tool("share-groups", "--delete", "--group", GROUP)
    report.check("it deletes the group", "was successful" in deleted, deleted)
