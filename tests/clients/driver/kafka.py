"""One node of Apache Kafka from its published jars, instead of the example broker."""

import shutil
import signal
import time
from pathlib import Path

from kinds import SHORT_LIVED, java
from ports import free_ports
from process import Died, Process
from programs import run

START_SECONDS = 180
PLUGIN = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
# The flags of the example broker that have a Kafka property. Other flags, except --config, are ignored.
PROPERTIES = {
    "--heartbeat": "group.consumer.heartbeat.interval.ms",
    "--rebalance-delay": "group.initial.rebalance.delay.ms",
}


class KafkaNode:
    """Broker and controller in one process. Like an external broker it has no counters."""

    def __init__(self, directory, log, *flags, options=SHORT_LIVED, joining: tuple[int, str] | None = None):
        """Starts the node on an empty directory, with these JVM options.

        `joining` makes it only a broker, with that id and the controller at that address.
        """
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        port, controller = free_ports(2)
        self.address = f"127.0.0.1:{port}"
        properties = directory / "server.properties"
        values = configs(self.address, controller, directory, flags)
        if joining:
            values |= broker_configs(self.address, *joining)
        properties.write_text("".join(f"{name}={value}\n" for name, value in values.items()))
        # Eligible leader replicas are of no use with one replica, and the example broker lacks the feature.
        quorum = () if joining else ("--standalone", "--feature=eligible.leader.replicas.version=0")
        run(*java("kafka.tools.StorageTool", "format", "--cluster-id=clients", *quorum, f"--config={properties}"))
        self._command, self._log = java("kafka.Kafka", str(properties), options=options), log
        self.start()

    def start(self):
        """Starts the node, on the same port as before."""
        # The node logs to standard error, which is appended to the same file across restarts.
        before = self._starts()
        self.process = Process("Kafka", self._command, self._log, is_server=True)
        deadline = time.monotonic() + START_SECONDS
        while self._starts() == before:
            if time.monotonic() > deadline or not self.process.running():
                raise Died(f"Kafka did not start; {self.process.last_output()}")
            time.sleep(0.1)

    def _starts(self):
        return self._log.read_text(errors="replace").count("Kafka Server started") if self._log.exists() else 0

    def crash(self):
        """Kills the node (SIGKILL)."""
        self.process.kill()

    def stats(self):
        return None

    def stop(self):
        """Stops the node, without checking its exit code."""
        self.process.signal(signal.SIGKILL)


def start_controller(directory: Path, log: Path) -> str:
    """Starts a node that is only a controller. Returns its address."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    overrides = (
        "process.roles=controller",
        f"listeners=CONTROLLER://{address}",
        f"advertised.listeners=CONTROLLER://{address}",
        f"controller.quorum.bootstrap.servers={address}",
    )
    KafkaNode(directory, log, *(f"--config={it}" for it in overrides))
    return address


def broker_configs(address: str, node_id: int, controller: str) -> dict[str, object]:
    return {
        "process.roles": "broker",
        "node.id": node_id,
        "listeners": f"PLAINTEXT://{address}",
        "advertised.listeners": f"PLAINTEXT://{address}",
        "controller.quorum.bootstrap.servers": controller,
    }


def configs(address, controller, directory, flags):
    """Returns the configs of a single node: internal topics of one partition, and the example broker's settings."""
    properties = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "listeners": f"PLAINTEXT://{address},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": f"PLAINTEXT://{address},CONTROLLER://127.0.0.1:{controller}",
        "controller.listener.names": "CONTROLLER",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}",
        "log.dirs": directory / "data",
        "auto.create.topics.enable": "false",
        "group.consumer.min.heartbeat.interval.ms": 1,
        "group.share.min.heartbeat.interval.ms": 1,
        "group.streams.min.heartbeat.interval.ms": 1,
        "group.streams.min.session.timeout.ms": 1000,
        "group.streams.topology.description.plugin.class": PLUGIN,
        "log.cleaner.dedupe.buffer.size": 16 << 20,
        "log.retention.ms": -1,
        "log.segment.bytes": 1 << 20,
        "offsets.topic.segment.bytes": 1 << 20,
    }
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
        properties |= {f"{topic}.num.partitions": 1, f"{topic}.replication.factor": 1}
    properties |= {"transaction.state.log.min.isr": 1, "share.coordinator.state.topic.min.isr": 1}
    for name, _, value in (flag.partition("=") for flag in flags):
        if name in PROPERTIES:
            properties[PROPERTIES[name]] = value
        elif name == "--config":
            key, _, value = value.partition("=")
            properties[key] = value
    return properties
