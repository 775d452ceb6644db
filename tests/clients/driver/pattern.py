"""A regex subscription that initially matches no topic, and the list of topics that the client receives."""

from client import Batch
from groups import check_balance, consume

# A client that matches the regex itself does so at each metadata refresh.
SHORT_INTERVALS = {"classic": ["topic.metadata.refresh.interval.ms=500", "heartbeat.interval.ms=500"]}
SHORT_INTERVALS["consumer"] = SHORT_INTERVALS["classic"][:1]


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
