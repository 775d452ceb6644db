"""Each broker of a secured cluster is swapped in place under load, goes through faults, and is swapped back."""

import random
from functools import cached_property
from pathlib import Path

import expected
import java
import wire
from causes import Cause, causing
from checker import check_codecs, check_records, check_replicas
from cluster import INTERNAL, small_internal_topics
from faults import TOPICS, inject, restart, schedule, start_load, stop_load, wipe
from logs import check_logs
from network import Network
from nodes import WAIT_SECONDS, Configs, InPlaceBroker, wait, write_properties
from programs import run
from report import Report
from security import ADMIN, CERTIFIED, SCRAM, Secrets, SecuredBroker, SecuredCluster
from share import GROUP, STATE, start_members, stop_members

# All clients log in as this user with SCRAM, but for the two that have the certificate.
USER, STRANGER = "application", "nobody"
PREFIXED = "--resource-pattern-type prefixed"
ACLS = {
    USER: [
        f"--operation Read --operation Write --topic numbers --topic mixed --topic updated {PREFIXED}",
        f"--operation Read --group copier --group streams --group {GROUP}",
        f"--operation Write --transactional-id copier --transactional-id streams {PREFIXED}",
    ],
    CERTIFIED: ["--operation Read --topic mixed", "--operation Write --topic updated"],
}
# In bytes per second. The producer of the compacted topic exceeds it with a request for each record, and keeps up
# once its batches have grown. Its metrics cover the last two seconds.
QUOTA = 3000
THROTTLED = "linger.ms=0", "metrics.sample.window.ms=1000"
CLIENTS = "producer", "updates", "copier", "mixed-producer", "mixed-consumer", "streams", "worker"
STREAMED = "numbers-streamed"
# The topic `mixed` is not compressed. The checker decodes the compacted topic, and has only gzip.
CODECS = {"updated": "gzip", "numbers": "lz4", "numbers-copied": "zstd", STREAMED: "snappy"}
# Most faults last as long as one of these timeouts.
BROKER: Configs = {"broker.heartbeat.interval.ms": 1000, "replica.lag.time.max.ms": 6000}
CONTROLLER: Configs = {"broker.session.timeout.ms": 6000, "controller.quorum.fetch.timeout.ms": 5000}
# Beside the load and the other nodes, Kafka may need more than the default of a minute to start.
START: Configs = {"initial.broker.registration.timeout.ms": WAIT_SECONDS * 1000}


class SwappedBroker(SecuredBroker, InPlaceBroker):
    pass


class SwapCluster(SecuredCluster):
    @cached_property
    def load(self) -> java.Load:
        return java.Load(self.site.directory, self.servers, self.client_file(USER))

    def await_in_sync(self) -> wire.Metadata:
        """A replica in a new directory cannot lead until its broker has reported that directory."""
        metadata = super().await_in_sync()
        if any(it.offline for it in metadata.partitions.values()):
            wait("no replica is offline", lambda: not any(it.offline for it in self.metadata().partitions.values()))
        return metadata


def java_stores(secrets: Secrets) -> Configs:
    """The configs of a PKCS12 key store and a JKS trust store, whose password comes from a config provider."""
    trusted, password = secrets.directory / "authority.jks", secrets.store_password
    store = "-keystore", str(trusted), "-storetype", "JKS", "-storepass", password
    run("keytool", "-importcert", "-noprompt", "-file", str(secrets.authority), *store)
    passwords = write_properties(secrets.directory / "passwords.properties", {"stores": password})
    return {
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": secrets.pkcs12(secrets.node),
        "ssl.keystore.password": f"${{file:{passwords}:stores}}",
        "ssl.truststore.type": "JKS",
        "ssl.truststore.location": trusted,
        "ssl.truststore.password": f"${{file:{passwords}:stores}}",
    }


def jaas_file(secrets: Secrets) -> Path:
    """The inter-broker listener has its own section. The login to the controllers comes from the general one."""
    file, plain, scram = secrets.directory / "jaas.conf", secrets.plain_server(), secrets.login(SCRAM, ADMIN)
    file.write_text(f"KafkaServer {{\n  {plain}\n}};\ninternal.KafkaServer {{\n  {scram}\n  {plain}\n}};\n")
    return file


def swap_cluster(program: Path, brokers: Configs, controller: Configs, directory: Path) -> SwapCluster:
    configs = brokers | BROKER | small_internal_topics(3)
    cluster = SwapCluster(directory, program, configs, (USER, STRANGER), controller | CONTROLLER, controllers=3)
    site, jaas = cluster.site, jaas_file(cluster.secrets)
    site.network = Network()
    site.configs = {key: it for key, it in site.configs.items() if "jaas" not in key} | java_stores(cluster.secrets)
    added = [SwappedBroker(site, node_id, program, START) for node_id in (11, 12, 13)]
    for broker in added:
        broker.environment["KAFKA_OPTS"] = f"-Djava.security.auth.login.config={jaas}"
    cluster.start(added)
    return cluster


def start_clients(cluster: SwapCluster) -> None:
    entity = "--entity-type", "users", "--entity-name", CERTIFIED
    cluster.tool("configs", "--alter", *entity, "--add-config", f"producer_byte_rate={QUOTA}")
    cluster.allow(ACLS)
    certified = cluster.client_file(CERTIFIED).read_text().splitlines()
    cluster.create(STREAMED)
    codec = {topic: f"compression.type={it}" for topic, it in CODECS.items()}
    configs = {
        "producer": [codec["numbers"]],
        "copier": [codec["numbers-copied"]],
        "updates": [codec["updated"], *certified, *THROTTLED],
        "mixed-consumer": certified,
    }
    start_load(cluster, partitions=12, configs=configs)
    cluster.load("streams", "streams", "numbers", STREAMED, cluster.site.directory / "streams", codec[STREAMED])
    start_members(cluster, "numbers", "worker")
    cluster.await_progress(*CLIENTS)


def rotate_certificate(cluster: SwapCluster, broker: SwappedBroker) -> Path:
    """Gives the listener with mutual TLS a new key store by a dynamic config, and returns that store."""
    secrets = cluster.secrets
    store = secrets.pkcs12(secrets.certify_node(f"rotated-on-{'kafka' if broker.is_kafka else 'example'}"))
    config = f"listener.name.mutual.ssl.keystore.location={store}"
    cluster.tool("configs", "--alter", "--broker", broker.id, "--add-config", config)
    wait(f"{broker.id} serves the new certificate", lambda: secrets.is_served(store, broker.mutual_port))
    return store


def swap_all(report: Report, cluster: SwapCluster, rng: random.Random) -> None:
    """Stops one broker after the other, starts the other kind in its place, and lets that one lead."""
    rotated = cluster.brokers[0]
    store = rotate_certificate(cluster, rotated)
    for broker in rng.sample(cluster.brokers, len(cluster.brokers)):
        if broker.is_kafka:
            code, output = broker.run_example("--check")
            report.check(f"--check passes while Kafka runs as {broker.id}", code == 0, output)
        broker.stop()
        broker.is_kafka = not broker.is_kafka
        print(f"     {'Kafka' if broker.is_kafka else 'the example broker'} takes over {broker.id}", flush=True)
        restart(broker)
        with cluster.replacing_leaders(cluster.await_in_sync().partitions.values()):
            cluster.elect_preferred("--all-topic-partitions")
        cluster.await_progress(*CLIENTS)
    report.check("a rotated certificate outlasts the swap", cluster.secrets.is_served(store, rotated.mutual_port))


def check_access(report: Report, cluster: SwapCluster) -> None:
    def topics(user: str) -> list[set[str]]:
        return [{topic for topic, _ in wire.metadata(cluster.connect(it, user)).partitions} for it in cluster.brokers]

    seen = topics(CERTIFIED), topics(STRANGER)
    report.check("a user sees only the topics of its ACLs", seen == ([{"mixed", "updated"}] * 3, [set()] * 3), seen)
    is_throttled = wait("the quota applies", lambda: float(cluster.load("status", "updates")["throttle"]) > 0)
    report.check("the producer with a quota is throttled", is_throttled)


def swap(report: Report, cluster: SwapCluster, count: int | None, seed: int) -> None:
    """There are three controllers. Three of Kafka's brokers have two log directories each, the listeners of `secured`,
    ACLs and a quota. Each has one `server.properties` throughout, with a PKCS12 key store, a JKS trust store, a config
    provider and a JAAS file. The load is that of `faults`, a Streams application and a share group, with a topic for
    each codec. One broker after the other passes `--check`, and is replaced in place by an example broker. Then come
    all faults of `faults`, and Kafka takes each directory back. Every client goes on after each step, and the ACLs and
    the quota apply. Each kind of broker serves a certificate that was rotated on the other. Replicas are also compared
    before each wipe.
    """
    rng = random.Random(seed)
    print(f"     --seed {seed}", flush=True)
    files = [it.properties.read_bytes() for it in cluster.brokers]
    with causing(Cause.BACKLOG):
        start_clients(cluster)
    swap_all(report, cluster, rng)
    check_logs(report, expected.of_cluster("swap"))
    for number, fault in schedule(cluster, count, rng):
        if fault is wipe:
            # The fault would hide a replica that differs. A long run also reports what was logged so far.
            check_replicas(report, cluster, changing=("numbers", "numbers-copied", STREAMED, "mixed", STATE, *INTERNAL))
            check_logs(report, expected.of_cluster("swap-faults"))
        inject(cluster, number, fault, rng, (*TOPICS, STREAMED, STATE))
        cluster.await_progress(*CLIENTS)
    check_access(report, cluster)
    check_logs(report, expected.of_cluster("swap-faults"))
    swap_all(report, cluster, rng)
    report.check("no server.properties has changed", files == [it.properties.read_bytes() for it in cluster.brokers])

    written = stop_load(report, cluster)
    check_records(report, cluster, STREAMED, written)
    cluster.load("stop", "streams")
    stop_members(report, cluster, written, "worker")
    check_replicas(report, cluster, STREAMED, changing=(STATE,))
    check_codecs(report, cluster, CODECS)
