"""Clients that consume in groups of two members, with their default configs."""

from client import Batch

# The clients that support the consumer protocol (KIP-848): franz-go does not expose it, and kafka-python lacks it.
CONSUMER_PROTOCOL_CLIENTS = {"kafka-clients", "confluent-kafka"}
# The clients that can switch to a regex subscription while they poll every 5 ms, which kafka-python cannot.
PATTERN_CLIENTS = {"kafka-clients", "confluent-kafka"}
# Enough rounds of polls to exceed the broker's heartbeat interval of 500 ms.
REFRESH_ROUNDS = 15


class Grown(Batch):
    """Records of a topic that had four partitions before. In the added partitions, offsets start at 0."""

    def logs(self):
        skipped = self.start // self.partitions
        return {
            (topic, partition): [(offset - skipped * (partition >= 4), value) for offset, value in records]
            for (topic, partition), records in super().logs().items()
        }


def classic(report, broker, launcher, kind):
    """For each client with its defaults: two members share 12 partitions, six each, and consume each record once; one
    leaves and the other takes over, a third joins, all leave, and a later member resumes at the committed offsets. The
    third member of the Java client and of confluent-kafka subscribes to a pattern, which the client matches. The group
    leader computes the assignment; the broker only coordinates.
    """
    name, client = kind.name, launcher(kind)
    topic = f"shared-{name}"
    client.do("create", topic, 12)
    group = launcher.group(kind, f"group-{name}")
    first, second = group.join(topic), group.join(topic)
    check_balance(report, name, "two members have six partitions each", group, (topic, 12))
    both = Batch(topic, 12, 0, 1200, "both")
    both.produced_by(client)
    consume(report, name, "two members consume each record once", group, both)

    group.leave(first)
    check_balance(report, name, "the second takes over when the first has left", group, (topic, 12))
    alone = Batch(topic, 12, 1200, 1200, "alone")
    alone.produced_by(client)
    consume(report, name, "and continues after what the first has consumed", group, alone)
    matches = name in PATTERN_CLIENTS
    third = group.join(f"{topic}.*" if matches else topic, command="match" if matches else "subscribe")
    check_balance(report, name, "a third takes half of it", group, (topic, 12))

    group.leave(second)
    # librdkafka may hang if it is closed during a rebalance.
    check_balance(report, name, "the third takes over when the second has left", group, (topic, 12))
    group.leave(third)
    check_empty(report, broker, name, 12)
    meanwhile = Batch(topic, 12, 2400, 1200, "meanwhile")
    meanwhile.produced_by(client)
    last = group.join(topic)
    consume(report, name, "a later member resumes at the committed offsets", group, meanwhile)
    group.leave(last)
    client.quit()


def consumer_protocol(report, broker, launcher, kind):
    """For the Java client and confluent-kafka with `group.protocol=consumer`: the broker assigns (KIP-848). Two members
    get partitions that are added to their topic, and a topic that they subscribed to before it existed, with their next
    heartbeats, each with one group epoch bump; a topic without subscribers causes no bump. A regular expression is
    matched by the broker.
    """
    name, client = kind.name, launcher(kind)
    first, second = f"next-{name}", f"more-{name}"
    client.do("create", first, 4)
    group = launcher.group(kind, f"next-{name}", "consumer")
    member, other = group.join(first), group.join(first)
    check_balance(report, name, "the broker gives two members two partitions each", group, (first, 4))
    batch = Batch(first, 4, 0, 400, "first")
    batch.produced_by(client)
    consume(report, name, "two members consume each record once", group, batch)

    before = stable_counters(broker, group)
    client.do("create", f"unrelated-{name}", 4)
    for _ in range(REFRESH_ROUNDS):
        group.poll()
    check_epoch_bumps(report, broker, name, "a topic without subscribers", before, 0)

    member.do("grow", first, 6)
    check_balance(report, name, "they get partitions that are added to their topic", group, (first, 6))
    check_epoch_bumps(report, broker, name, "more partitions", before, 1)
    grown = Grown(first, 6, 600, 600, "grown")
    grown.produced_by(client)
    consume(report, name, "and consume what is in them", group, grown)

    for one in group.members:
        one.do("subscribe", first, second)
    before = stable_counters(broker, group)
    client.do("create", second, 4)
    what = "they get a topic that they subscribed to before it was there"
    check_balance(report, name, what, group, (first, 6), (second, 4))
    check_epoch_bumps(report, broker, name, "the topic", before, 1)

    group.leave(other)
    check_balance(report, name, "the remaining member takes over", group, (first, 6), (second, 4))
    late = Batch(second, 4, 0, 400, "late")
    late.produced_by(client)
    consume(report, name, "and resumes where the other was", group, late)
    group.leave(member)
    check_empty(report, broker, name, 10)

    matching = launcher.group(kind, f"matching-{name}", "consumer")
    matching.join(f"(next|more)-{name}", command="match")
    check_balance(report, name, "the broker matches a regular expression", matching, (first, 6), (second, 4))
    matching.leave(matching.members[0])
    client.quit()


def stable_counters(broker, group):
    """Polls for several heartbeat intervals, and returns the broker's group counters."""
    for _ in range(REFRESH_ROUNDS):
        group.poll()
    stats = broker.stats()
    return stats and stats["groups"]


def check_epoch_bumps(report, broker, name, why, before, times):
    """Checks that the group epoch was bumped `times` times since the counters `before`."""
    if stats := broker.stats():
        risen = stats["groups"]["epoch_bumps"] - before["epoch_bumps"]
        report.check(f"{name}: {why}: {times} new epochs of the group", risen == times, stats["groups"])


def check_balance(report, name, what, group, *topics):
    report.check(f"{name}: {what}", group.until(lambda: group.is_balanced(*topics)), group.describe())


def consume(report, name, what, group, *batches):
    found = group.consumes(*batches)
    report.check(f"{name}: {what}", not found, found)


def check_empty(report, broker, name, offsets):
    """Checks that all groups are empty."""
    if stats := broker.stats():
        groups = stats["groups"]
        report.check(f"{name}: the group is empty when all have left", groups["members"] == 0, groups)
        report.check(f"{name}: and has committed an offset for each partition", groups["offsets"] == offsets, groups)
