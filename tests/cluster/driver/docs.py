"""Runs the code blocks of the example broker's pages, with this cluster's addresses, ids and paths."""

import os
import re
import shutil

import java
import wire
from causes import Cause, causing
from nodes import WAIT_SECONDS, ExampleBroker, KafkaBroker, wait, write_properties
from ports import free_ports
from process import Died, Process
from programs import ROOT
from report import Report
from security import ADMIN
from shapes import CONTROLLER_LISTENERS, SHAPES, TOPIC, ShapesCluster

OFFSETS = "__consumer_offsets"


class Page:
    def __init__(self, cluster: ShapesCluster, name: str) -> None:
        self.name, self._directory = name, cluster.site.directory
        text = (ROOT / "crates/broker/docs" / name).read_text()
        self.unused: list[str] = re.findall(r"^```\w*\n(.*?)^```$", text, re.M | re.S)
        # What takes the place of each example value of the page.
        self.replacements: dict[str, object] = {}

    def block(self, containing: str) -> str:
        """Takes the first unused block with this text."""
        block = next((it for it in self.unused if containing in it), None)
        if block is None:
            raise java.Failed(f"{self.name} has no block with {containing}")
        self.unused.remove(block)
        examples = re.compile("|".join(map(re.escape, sorted(self.replacements, key=len, reverse=True))))
        if foreign := re.search(r"\S*:\d{4}|/(etc|var)/\S*", examples.sub("", block)):
            raise java.Failed(f"{self.name} has an address or a path that the test does not replace: {foreign[0]}")
        return examples.sub(lambda it: str(self.replacements[it[0]]), block)

    def shell(self, script: str) -> list[str]:
        path = f"PATH={self._directory / 'bin'}:{os.environ['PATH']}"
        return ["env", "-C", str(self._directory), path, "bash", "-euo", "pipefail", "-c", script]

    def run(self, containing: str) -> None:
        command = self.shell(self.block(containing))
        process = Process(self.name, command, self._directory / "commands.log", logged=True)
        if (code := process.ended(WAIT_SECONDS)) != 0:
            raise Died(f"the block of {self.name} with {containing} exits with {code}; {process.last_output()}")


class ScriptedBroker(ExampleBroker):
    """An example broker that the last line of a block starts."""

    def start_with(self, page: Page, containing: str) -> None:
        *before, last = page.block(containing).splitlines()
        self._command = page.shell("\n".join([*before, f"exec {last}"]))
        self.start()

    def command(self) -> list[str]:
        return self._command


def security_page(report: Report, cluster: ShapesCluster, page: Page) -> None:
    broker, secrets, directory = cluster.broker, cluster.secrets, cluster.site.directory
    inner = f"127.0.0.1:{free_ports(1)[0]}"
    page.replacements = {
        "node.id=4": f"node.id={broker.id}",
        "--entity-name 4": f"--entity-name {broker.id}",
        "User:broker": "User:node",
        "/var/lib/kafka": broker.data,
        "/etc/kafka": directory,
        "CONTROLLER": CONTROLLER_LISTENERS["SSL"],
        "c1.example:9093": cluster.controller_addresses["SSL"],
        **dict.fromkeys(("b4.example:9092", ":9092"), inner),
        **dict.fromkeys(("b4.example:9094", ":9094"), broker.address),
    }
    shutil.copy(secrets.pkcs12(secrets.node), directory / "broker.p12")
    renewed = secrets.pkcs12(secrets.certify_node("renewed"))
    write_properties(directory / "secrets.properties", {"keystore": secrets.store_password})
    cluster.configure(page.block("listeners="))
    broker.is_kafka = False
    broker.start()
    broker.wait_started()
    admin = cluster.client_file(broker.port, "SASL_SSL", "SCRAM-SHA-512", user=ADMIN)
    holds = cluster.serves(admin) and secrets.is_served(secrets.node, broker.port)
    report.check("the page's server.properties serves a client", holds)

    page.run("kafka-configs.sh")
    wait("the new certificate is served", lambda: secrets.is_served(renewed, broker.port))
    report.check("the certificate is rotated without a restart", cluster.serves(admin))
    cluster.stop_broker()


def cluster_page(report: Report, cluster: ShapesCluster, page: Page) -> None:
    site, kafka = cluster.site, cluster.broker
    cluster.configure(cluster.filled(SHAPES / "kafka-config.properties"))
    kafka.is_kafka = True
    cluster.start([kafka])
    client = cluster.client_file(kafka.port, "PLAINTEXT")
    report.check("Kafka serves a client", cluster.serves(client))
    cluster.create(OFFSETS, "cleanup.policy=compact")

    successor, joined = (ScriptedBroker(site, node_id, cluster.program) for node_id in (kafka.id, 7))
    successor.port, successor.address = kafka.port, kafka.address
    page.replacements = {
        "server.properties": kafka.properties,
        "$PID": kafka.process.pid,
        "127.0.0.1:9093": site.controllers,
        "127.0.0.1:9097": joined.address,
    }
    page.run("--check")
    # Both run for a while, so each has its own log.
    successor.log = site.directory / "successor.log"
    successor.log.touch()
    successor.start_with(page, "kill ")
    code = kafka.process.ended(WAIT_SECONDS)
    successor.wait_started()
    report.check("Kafka is replaced in place", code == KafkaBroker.EXIT_CODE and cluster.serves(client), code)

    joined.start_with(page, "--controllers")
    joined.wait_started()
    cluster.brokers = [successor, joined]
    report.check("a new broker joins", joined.id in cluster.await_in_sync().brokers)

    added = {it.id for it in cluster.add(ours=(21, 22, 23))}
    with causing(Cause.NEW_LEADER):
        page.run("--execute")
    holders = {node for it in cluster.await_in_sync().of(TOPIC, OFFSETS).values() for node in it.replicas}
    successor.stop()
    wait("the old broker is fenced", lambda: successor.id not in wire.metadata(joined.port).brokers)
    is_served = cluster.serves(cluster.client_file(joined.port, "PLAINTEXT"))
    report.check("the partitions move to the new brokers", holders <= added and is_served, holders)

    def is_unregistered() -> bool:
        return str(kafka.port) not in cluster.tool("cluster", "list-endpoints", "--include-fenced-brokers").split()

    page.run("unregister")
    report.check("the old broker is unregistered", wait("it is not listed", is_unregistered))


def docs(report: Report, cluster: ShapesCluster) -> None:
    """Each code block of crates/broker/docs/cluster.md and crates/broker/docs/security.md runs as it is on the page,
    with the test's addresses, ids and paths, and has its effect. A block that the scenario does not know fails it.
    """
    scripts = cluster.site.directory / "bin"
    java.write_tool_scripts(scripts)
    (scripts / "kafka-coordination-broker").symlink_to(cluster.program)
    for name, follow in ("security.md", security_page), ("cluster.md", cluster_page):
        page = Page(cluster, name)
        follow(report, cluster, page)
        report.check(f"each block of {name} has run", not page.unused, page.unused)
