"""Share groups: Java's share consumer and Kafka's tools, also after the broker is killed; and franz-go's own tests."""

import time
from collections.abc import Callable

import own_tests
from broker import Broker
from client import Batch, Client
from client_report import ClientReport
from kinds import JAVA, java
from launcher import Launcher
from tools import Tools

SHORT_INTERVALS = (
    "--config=group.share.heartbeat.interval.ms=500",
    "--config=group.share.min.heartbeat.interval.ms=500",
    "--config=group.share.assignment.interval.ms=0",
)
CONSOLE = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
TOPIC, PARTITIONS, GROUP = "jobs", 4, "workers"
TIMEOUT_SECONDS = 90
# They skip unless the broker has version 2 of ShareFetch and ShareAcknowledge.
FRANZ_GO_TESTS = "TestShareGroup", "TestShareGroupETL", "TestShareGroupAckOnClose", "TestShareGroupOffsetsAdmin"


def eventually(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (holds := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return holds


def values(*batches: Batch) -> set[str]:
    return {value for batch in batches for log in batch.logs().values() for _, value in log}


class Workers:
    """Members of one share group, which acknowledge as `ShareMember.java` says."""

    def __init__(self, launcher: Launcher, *numbers: int) -> None:
        logs = [launcher.log(f"member-{number}") for number in numbers]
        self.members = [Client(JAVA, java("ShareMember"), launcher.address, log, GROUP, TOPIC) for log in logs]
        # The delivery count of each value whose acceptance or rejection is confirmed, and those that came again.
        self.finished: dict[str, int] = {}
        self.repeated: set[str] = set()

    def poll(self) -> None:
        for member in self.members:
            for record in member.do("poll"):
                value, deliveries, outcome = record.value.split(":")
                if value in self.finished:
                    self.repeated.add(value)
                if outcome in ("accept", "reject"):
                    self.finished[value] = int(deliveries)

    def finish(self, batch: Batch) -> bool:
        return eventually(lambda: self.poll() or values(batch) <= self.finished.keys())


def rows(tools: Tools, arguments: str) -> list[list[str]]:
    """The rows about GROUP that `kafka-share-groups` prints."""
    lines = [line.split() for line in tools.run(f"kafka-share-groups {arguments}")]
    return [line for line in lines if line[:1] == [GROUP]]


def has_lag(tools: Tools, lag: int) -> bool:
    """Whether each partition has this lag. The start offset that is shown may be behind the leader's, as in Kafka."""
    printed = rows(tools, f"--describe --group {GROUP} --offsets")
    return sorted((row[2], row[-1]) for row in printed) == [(str(index), str(lag)) for index in range(PARTITIONS)]


def java_clients(report: ClientReport, broker: Broker, launcher: Launcher) -> None:
    """Two of Java's share consumers accept, release and reject records, beside `kafka-console-share-consumer`, also
    after the broker is killed. No record is delivered again after its acceptance or rejection was confirmed.
    `kafka-share-groups` shows the group and its lag, resets and deletes its offsets, and deletes it.
    """
    client, tools = launcher(JAVA), Tools(launcher)
    first, second = Batch(TOPIC, PARTITIONS, 0, 400, "first"), Batch(TOPIC, PARTITIONS, 400, 400, "second")
    client.do("create", TOPIC, PARTITIONS)
    first.produced_by(client)
    for group in (GROUP, "console"):
        tools.run(f"kafka-configs --alter --group {group} --add-config share.auto.offset.reset=earliest")
    console = launcher.java(CONSOLE, f"--bootstrap-server={launcher.address}", f"--topic={TOPIC}", "--group=console")
    workers = Workers(launcher, 1, 2)

    def consume(batch: Batch, when: str) -> None:
        report.check(f"the members finish each record {when}", workers.finish(batch), len(workers.finished))
        released = [count for value, count in workers.finished.items() if value.endswith("0")]
        report.check(f"a released record is delivered again {when}", min(released, default=0) >= 2, released)
        report.check(f"kafka-share-groups shows no lag {when}", eventually(lambda: has_lag(tools, 0)))
        missing, deadline = values(batch), time.monotonic() + TIMEOUT_SECONDS
        while missing:
            missing.discard(console.until(deadline))
        report.check(f"the console share consumer prints each record {when}", True)

    def is_stable() -> bool:
        workers.poll()
        return [row[-2:] for row in rows(tools, f"--describe --group {GROUP} --state")] == [["Stable", "2"]]

    consume(first, "at first")
    report.check("kafka-share-groups shows a stable group of two", eventually(is_stable))
    report.check("kafka-share-groups lists the group", rows(tools, "--list") == [[GROUP]])

    broker.crash()
    broker.start()
    second.produced_by(client)
    consume(second, "after the broker was killed")
    report.check("no record is delivered after it was finished", not workers.repeated, sorted(workers.repeated))
    console.kill()
    for process in (*workers.members, client):
        process.quit()

    def is_empty() -> bool:
        return [row[-2:] for row in rows(tools, f"--describe --group {GROUP} --state")] == [["Empty", "0"]]

    report.check("the members leave", eventually(is_empty))
    tools.run(f"kafka-share-groups --reset-offsets --group {GROUP} --topic {TOPIC} --to-earliest --execute")
    report.check("kafka-share-groups resets the offsets", has_lag(tools, 200))
    tools.run(f"kafka-share-groups --delete-offsets --group {GROUP} --topic {TOPIC}")
    report.check("kafka-share-groups deletes the offsets", not rows(tools, f"--describe --group {GROUP} --offsets"))
    tools.run(f"kafka-share-groups --delete --group {GROUP}")
    report.check("kafka-share-groups deletes the group", tools.run("kafka-share-groups --list") == ["console"])


def quiet_topic(report: ClientReport, broker: Broker, launcher: Launcher) -> None:
    """A new share group starts at the end of a topic, by default, and its only member leaves before a record arrives.
    The next member gets each record that was produced in between, and no earlier one. Kafka skips those records.
    """
    client, tools = launcher(JAVA), Tools(launcher)
    before, between = Batch(TOPIC, PARTITIONS, 0, 8, "before"), Batch(TOPIC, PARTITIONS, 8, 12, "between")
    client.do("create", TOPIC, PARTITIONS)
    before.produced_by(client)
    first = Workers(launcher, 1)

    def has_started() -> bool:
        first.poll()
        return has_lag(tools, 0)

    first.poll()
    report.check("a group that has received nothing has start offsets", eventually(has_started))
    first.members[0].quit()
    between.produced_by(client)
    second = Workers(launcher, 2)
    second.finish(between)
    finished = first.finished.keys() | second.finished.keys()
    report.check("the group gets exactly the records since its start", finished == values(between), sorted(finished))
    for process in (*second.members, client):
        process.quit()


def franz_go(report: ClientReport, broker: Broker, launcher: Launcher) -> None:
    """Runs franz-go's four `TestShareGroup*`."""
    results = own_tests.run(report, launcher, FRANZ_GO_TESTS)
    passed = [test for test in FRANZ_GO_TESTS if results.get(test)]
    report.check("franz-go: none of its share group tests is skipped", passed == list(FRANZ_GO_TESTS), passed)
