"""The Java client on `crates/test_broker`, with each of its faults, its second listener and its login."""

import time
from pathlib import Path

from client import Batch, Client, Failed, difference
from kinds import JAVA
from launcher import Launcher
from process import Process
from programs import build
from report import Report
from scenarios import consume
from transform import transform

SECONDS = 60
USER, PASSWORD = "alice", "secret"
PRODUCE_FAULTS = "fail Produce NOT_ENOUGH_REPLICAS", "delay Produce 50", "lose-request Produce", "lose-response Produce"
GROUP_APIS = "FindCoordinator", "JoinGroup", "SyncGroup", "OffsetFetch", "OffsetCommit"


class TestBroker:
    """The package's example `test_broker`. Clients use its second listener."""

    def __init__(self, log: Path, *login: str) -> None:
        command = [str(build("test_broker", "codecs")), *login]
        self._process = Process("the test broker", command, log, is_server=True)
        _, self.address = self._process.until(time.monotonic() + SECONDS).split(" ")

    def do(self, *words: object) -> list[str]:
        """Runs a command, and returns what it has printed."""
        self._process.send_line(" ".join(map(str, words)))
        return list(iter(lambda: self._process.until(time.monotonic() + SECONDS), "done"))

    def stop(self) -> None:
        """Fails if a fault has not fired."""
        self._process.send_line("quit")
        if self._process.ended(SECONDS) != 0:
            raise Failed(f"the test broker has failed: {self._process.last_output()}")


def faults(report: Report, broker: TestBroker, launcher: Launcher) -> None:
    """For the Java client, on the second listener of the test broker: an idempotent producer meets each fault, a
    restart and a failing storage, and a group's requests fail once each. Each record is read once and in order. A moved
    clock aborts a transaction, and `transform` follows.
    """
    client = launcher(JAVA)
    orders = Batch("orders", 1, 0, 2000, "order")
    broker.do("create", orders.topic, orders.partitions)
    client.do("open", "-")
    for fault in PRODUCE_FAULTS:
        broker.do(fault)
    client.do("send", *orders)
    client.do("flush")
    broker.do("restart")
    late = orders._replace(start=orders.count)
    send_while_storage_fails(broker, client, late)
    written = orders._replace(count=orders.count + late.count)

    broker.do("fail Fetch NOT_LEADER_OR_FOLLOWER")
    broker.do("fail ListOffsets NOT_LEADER_OR_FOLLOWER")
    for api in GROUP_APIS:
        broker.do("fail", api, "COORDINATOR_NOT_AVAILABLE")
    found = difference(client.do("consume", "billing", written.count, orders.topic), written)
    report.check("a group reads each record once and in order, through all faults", not found, found)

    expire_transaction(report, broker, client)
    client.quit()
    transform(report, broker, launcher, [JAVA])


def send_while_storage_fails(broker: TestBroker, client: Client, batch: Batch) -> None:
    broker.do("fail-storage")
    client.do("send", *batch)
    deadline = time.monotonic() + SECONDS
    while broker.do("storage-failures") == ["0"] and time.monotonic() < deadline:
        time.sleep(0.01)
    broker.do("restore-storage")
    client.do("flush")


def expire_transaction(report: Report, broker: TestBroker, client: Client) -> None:
    """A consumer of committed records gets a compressed one, once the transaction before it has timed out."""
    behind = Batch("expiring", 1, 1, 1, "behind")
    broker.do("create", behind.topic, 1)
    client.do("open", "expiring")
    client.do("begin")
    client.do("send", behind.topic, 1, 0, 1, "open")
    client.do("flush")
    client.do("compress", "zstd")
    behind.produced_by(client)
    client.do("committed")
    client.do("assign", f"{behind.topic}:1")
    early = client.do("poll", 100, 0)
    report.check("an open transaction holds back the record behind it", not early, early)
    broker.do("advance", 3_600_000)
    consume(report, "a moved clock aborts that transaction", client, behind)


def login(report: Report, broker: TestBroker, launcher: Launcher) -> None:
    """`kafka-topics` tries to create a topic with each password, and needs the right one."""

    def topics(password: str, *arguments: str) -> Process:
        config = launcher.log(password).with_suffix(".properties")
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        config.write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
            f'sasl.jaas.config={module} required username="{USER}" password="{password}";\n'
        )
        options = "--bootstrap-server", broker.address, "--command-config", config
        return launcher.java("org.apache.kafka.tools.TopicCommand", *options, *arguments)

    codes = [topics(it, "--create", "--topic", it).ended(SECONDS) for it in ("guess", PASSWORD)]
    report.check("only the right password logs in", codes == [1, 0], codes)
    first = topics(PASSWORD, "--list").until(time.monotonic() + SECONDS)
    report.check("the wrong password has created no topic", first == PASSWORD, first)
