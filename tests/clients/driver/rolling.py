"""A group migrates to the consumer protocol and back, member by member, while records are written."""

from collections import Counter, defaultdict

from client import Batch
from groups import check_balance
from members import Member

PARTITIONS = 6
MEMBERS = 3
# The records written per round of polls, and the rounds between a member leaving and its replacement joining.
ROUND = 30
ROUNDS_WITHOUT = 5
# The heartbeat interval: a client config for classic members, set by the broker for the consumer protocol.
SHORT_INTERVALS = {"classic": ["heartbeat.interval.ms=500"]}


def rolling(report, broker, launcher, kind):
    """For the Java client and confluent-kafka: a group of three members migrates to `group.protocol=consumer` and back,
    one member at a time, while records are written. No record is lost, or read by two members. A member leaves only
    when the group is stable, since a commit can otherwise fail, with Kafka too.
    """
    name, client = kind.name, launcher(kind)
    topic = f"rolling-{name}"
    client.do("create", topic, PARTITIONS)
    client.do("open", "-")
    written = Batch(topic, PARTITIONS, 0, 0, "record")

    def write():
        nonlocal written
        client.do("send", *written._replace(start=written.count, count=ROUND))
        written = written._replace(count=written.count + ROUND)

    def leave(member: Member) -> None:
        # Leaving during a rebalance can repeat records, with Kafka too. librdkafka then leaves before it commits, and
        # may hang. And after a downgrade, a member with an older epoch gets ILLEGAL_GENERATION for its commit.
        is_stable = group.until(lambda: group.is_stable() and group.is_balanced((topic, PARTITIONS)))
        report.check(f"{name}: the group is stable before member {member.number} leaves", is_stable, group.describe())
        group.leave(member)

    group = launcher.group(kind, topic, configs=SHORT_INTERVALS)
    for _ in range(MEMBERS):
        group.join(topic)
    group.on_poll = write
    check_balance(report, name, "three members share the topic by the classic protocol", group, (topic, PARTITIONS))
    group.until(group.all_read)
    for protocol in ("consumer", "classic"):
        group.protocol = protocol
        for number, member in enumerate(list(group.members), 1):
            leave(member)
            for _ in range(ROUNDS_WITHOUT):
                group.poll()
            group.join(topic)
            what = f"three members share it, {number} of them by the {protocol} protocol now"
            check_balance(report, name, what, group, (topic, PARTITIONS))
            group.until(group.all_read)
    client.do("flush")
    group.on_poll = None
    group.until(lambda: len(group.records) >= written.count)
    check_exactly_one_reader(report, name, group, written)
    for member in list(group.members):
        leave(member)
    client.quit()


def check_exactly_one_reader(report, name, group, written):
    """Checks that each record was consumed by exactly one member, and that every member consumed some."""
    readers = defaultdict(list)
    for record, reader in zip(group.records, group.readers, strict=True):
        readers[record.partition, record.offset, record.value].append(reader)
    wanted = {
        (partition, offset, value) for (_, partition), records in written.logs().items() for offset, value in records
    }
    lost = sorted(wanted - readers.keys())
    report.check(f"{name}: no record was lost", not lost, f"{len(lost)} of {written.count}, the first ones {lost[:5]}")
    # A member that gets a partition back may resume from its own earlier commit, and so re-read records.
    shared = [(record, by) for record, by in sorted(readers.items()) if len(set(by)) > 1]
    detail = f"{len(shared)}, the first ones {shared[:5]}"
    report.check(f"{name}: no record was read by two members", not shared, detail)
    shares = Counter(group.readers)
    report.check(f"{name}: each of {3 * MEMBERS} members read some", len(shares) == 3 * MEMBERS, shares)
