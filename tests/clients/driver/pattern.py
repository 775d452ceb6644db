"""Regex subscriptions: one that initially matches no topic, and those that only RE2J's syntax and limits allow."""

from client import Batch
from groups import check_balance, consume
from kinds import CONFLUENT, JAVA

# A client that matches the regex itself does so at each metadata refresh.
SHORT_INTERVALS = {"classic": ["topic.metadata.refresh.interval.ms=500", "heartbeat.interval.ms=500"]}
SHORT_INTERVALS["consumer"] = SHORT_INTERVALS["classic"][:1]
# The first is what `Pattern.quote` returns. librdkafka joins all its patterns into one.
LARGE_OR_QUOTED = {JAVA: [r"\Qtenant-229.\E.*"], CONFLUENT: [rf"tenant-{it:03}\..*" for it in range(230)]}


def pattern(report, broker, launcher, kind):
    """For confluent-kafka with both protocols: a member subscribes to a pattern that no topic matches yet, gets new
    topics, and revokes one that is deleted. `list_topics()` returns exactly the existing topics.
    """
    name, client = kind.name, launcher(kind)
    # The topics that should exist. Offset commits create `__consumer_offsets`.
    existing = {"__consumer_offsets"}
    for protocol in ("classic", "consumer"):
        what = f"{name} ({protocol})"
        group = launcher.group(kind, f"pattern-{protocol}", protocol, configs=SHORT_INTERVALS)
        group.join(f"{protocol}-.*", command="match")
        for _ in range(5):
            group.poll()
        topics = f"{protocol}-1", f"{protocol}-2", f"no-{protocol}-3"
        first, second, other = (Batch(topic, 2, 0, 20, "n") for topic in topics)
        for batch in (first, other):
            client.do("create", batch.topic, batch.partitions)
            batch.produced_by(client)
        check_balance(report, what, "gets the topic that matches, which was not there", group, (first.topic, 2))
        consume(report, what, "and what is in it", group, first)
        client.do("create", second.topic, second.partitions)
        second.produced_by(client)
        check_balance(report, what, "gets one more that matches", group, (first.topic, 2), (second.topic, 2))
        consume(report, what, "and what is in that", group, second)
        client.do("delete", first.topic)
        check_balance(report, what, "revokes a topic that is deleted", group, (second.topic, 2))
        group.leave(group.members[0])

        existing |= {second.topic, other.topic}
        listed = {topic for (topic,) in client.do("topics")}
        report.check(f"{what}: lists the topics that are there", listed == existing, listed)
    client.quit()


def on_the_broker(report, broker, launcher, kinds):
    """With the consumer protocol, on `diskless` and `examples/broker_layer`: confluent-kafka subscribes to 230
    patterns, and the Java client to one with `\\Q` and `\\E`. Each consumes the topic that matches, and no other.
    """
    client = launcher(kinds[0])
    matching, other = (Batch(topic, 2, 0, 20, "n") for topic in ("tenant-229.events", "tenant-229-events"))
    for batch in (matching, other):
        client.do("create", batch.topic, batch.partitions)
        batch.produced_by(client)
    for kind in kinds:
        group = launcher.group(kind, f"patterns-{kind.name}", "consumer")
        group.join(*LARGE_OR_QUOTED[kind], command="match")
        check_balance(report, kind.name, "gets the topic that matches", group, (matching.topic, 2))
        consume(report, kind.name, "and what is in it", group, matching)
        group.leave(group.members[0])
    client.quit()
