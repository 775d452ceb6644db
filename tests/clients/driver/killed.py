"""Consumers continue after the broker is killed. One is Kafka's console consumer, started before its topic exists."""

import time

from client import Batch, Failed
from groups import CONSUMER_PROTOCOL_CLIENTS
from kinds import JAVA

CONSOLE = "org.apache.kafka.tools.consumer.ConsoleConsumer"
TIMEOUT_SECONDS = 60


class Console:
    """Kafka's console consumer with the consumer protocol, subscribed to a pattern."""

    def __init__(self, launcher, pattern):
        # The client matches the regex itself, at the configured metadata refresh interval.
        properties = {"group.protocol": "consumer", "metadata.max.age.ms": 500}
        words = [f"--command-property={name}={value}" for name, value in properties.items()]
        words += [f"--bootstrap-server={launcher.address}", f"--include={pattern}", "--from-beginning"]
        self._process = launcher.java(CONSOLE, *words)

    def await_records(self, batch):
        """Waits until all records of a batch are printed, and fails if they are not."""
        missing = {f"{batch.label}-{n}" for n in range(batch.start, batch.start + batch.count)}
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while missing:
            missing.discard(self._process.until(deadline))

    def end(self):
        self._process.kill()


def killed(report, broker, launcher, kinds):
    """Kafka's console consumer, with `--include 'later.*'` and `group.protocol=consumer`, starts before a matching
    topic exists, and gets it later. A member of each client joins a group of its own, and one of confluent-kafka with
    `group.protocol=consumer` too. Then the broker is killed and started again on its data; all consumers continue.
    """
    console, client = Console(launcher, "later.*"), launcher(JAVA)
    await_member(broker)
    first = Batch("later-1", 4, 0, 400, "first")
    client.do("create", first.topic, first.partitions)
    first.produced_by(client)
    console.await_records(first)
    report.check("the console consumer gets a topic that is created later", True)
    # The console consumer already covers the Java client with the consumer protocol.
    protocols = [(kind, "classic") for kind in kinds]
    protocols += [(kind, "consumer") for kind in kinds if kind.name in CONSUMER_PROTOCOL_CLIENTS and kind != JAVA]
    groups = {
        f"{kind.name} ({protocol})": launcher.group(kind, f"{kind.name}-{protocol}", protocol)
        for kind, protocol in protocols
    }
    for group in groups.values():
        group.join(first.topic)
    for name, group in groups.items():
        consumes = group.until(lambda group=group: has_consumed(group, first))
        report.check(f"{name}: consumes", consumes, len(group.records))

    broker.crash()
    broker.start()
    second = Batch(first.topic, 4, first.count, 400, "second")
    second.produced_by(client)
    console.await_records(second)
    report.check("the console consumer continues after the broker was killed", True)
    for name, group in groups.items():
        continues = group.until(lambda group=group: has_consumed(group, second))
        report.check(f"{name}: continues after the broker was killed", continues, len(group.records))
        group.leave(group.members[0])
    console.end()
    client.quit()


def await_member(broker):
    """Waits until a member has joined a group."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (stats := broker.stats()) and stats["groups"]["members"] == 0:
        if time.monotonic() > deadline:
            raise Failed("the console consumer does not join its group")
        time.sleep(0.05)


def has_consumed(group, batch):
    """Whether the group has consumed all records of a batch."""
    wanted = {value for records in batch.logs().values() for _, value in records}
    return wanted <= {record.value for record in group.records}
