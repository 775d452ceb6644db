"""Static members of a consumer group close and restart, unchanged and with topics in place of their pattern."""

from itertools import count

from client import Batch
from groups import check_balance, consume
from kinds import CONFLUENT, JAVA, Kind
from launcher import Launcher
from members import Group, Member
from report import Report

OLD, NEW = Batch("old", 4, 0, 20, "n"), Batch("new", 4, 0, 20, "n")
PATTERN = "match", "old.*"


def restarts(report: Report, _broker: object, launcher: Launcher) -> None:
    """With the consumer protocol: static members of the Java client and of confluent-kafka subscribe to a pattern, and
    each closes and restarts without a rebalance. Then Java's restarts with a topic in place of its
    `SubscriptionPattern`, and each partition has a reader. Kafka fails that step.
    """
    client = launcher(CONFLUENT)
    for batch in (OLD, NEW):
        client.do("create", batch.topic, batch.partitions)
    group = Group(None, None)
    members: dict[Kind, Member] = {}
    numbers = count(1)

    def start(kind: Kind, *subscription: str) -> None:
        """Closes the member of this client, if there is one, and starts one with its instance id."""
        if kind in members:
            group.leave(members[kind])
        number = next(numbers)
        configs = [f"group.instance.id={kind.name}", "group.remote.assignor=range", "client.rack=r"]
        log = launcher.log(f"member-{number}")
        members[kind] = Member(kind, launcher.commands[kind], "static", "consumer", launcher.address, log, configs)
        members[kind].number = number
        group.members.append(members[kind])
        members[kind].do(*subscription)

    def settle(when: str, *batches: Batch) -> object:
        """Returns the group epoch and the partitions of each member."""
        topics = [(it.topic, it.partitions) for it in batches]
        check_balance(report, when, "each partition has an owner", group, *topics)
        return members[JAVA].do("epoch"), {kind.name: member.assignment() for kind, member in members.items()}

    for kind in (JAVA, CONFLUENT):
        start(kind, *PATTERN)
    before = settle("two members with a pattern", OLD)
    for kind in (JAVA, CONFLUENT):
        when = f"{kind.name} restarts unchanged"
        start(kind, *PATTERN)
        after = settle(when, OLD)
        report.check(f"{when}: the group epoch and the owners stay", after == before, f"{before}, then {after}")

    when = "java restarts with a topic in place of its pattern"
    start(JAVA, "subscribe", NEW.topic)
    settle(when, OLD, NEW)
    for batch in (OLD, NEW):
        batch.produced_by(client)
    consume(report, when, "each partition has a reader", group, OLD, NEW)
    for member in members.values():
        group.leave(member)
    client.quit()
