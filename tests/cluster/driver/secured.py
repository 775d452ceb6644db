"""Authentication, ACLs and quotas: example brokers do what the Kafka broker beside them does."""

import json
import re
import struct
import sys
import time
from functools import partial
from pathlib import Path

import wire
from cluster import INTERNAL, small_internal_topics
from java import Clients
from nodes import Broker, Configs, wait
from programs import ROOT, Missing, run
from report import Report
from security import CERTIFIED, SecuredCluster

# The principals of the matrix, with the options of `kafka-acls` for each of their ACLs.
OPEN = "--resource-pattern-type prefixed"
MATRIX = {
    "nobody": [],
    "reader": [f"--operation Read --topic open- --group open- {OPEN}"],
    "writer": [f"--operation Write --topic open- --transactional-id open- {OPEN}"],
    "auditor": ["--operation Describe --operation DescribeConfigs --topic * --group * --cluster"],
    CERTIFIED: ["--operation Read --topic open-2 --topic output --group open-offsets-b"],
}
# The least ACLs that Kafka documents for a producer, a consumer and a transactional producer.
OTHERS = {
    "source": ["--operation Write --topic input --topic limited --topic moved"],
    "copier": [
        f"--operation Read --topic input --group copy- {OPEN}",
        "--operation Write --topic output --transactional-id copier",
    ],
    "tail": ["--operation Read --topic input"],
    "revoked": ["--operation Read --topic open-3"],
    "creator": [f"--operation Create --operation Describe --topic created- {OPEN}"],
}
# A short window makes the first burst of a producer small, and a small fetch that of a follower.
BROKER: Configs = {"group.initial.rebalance.delay.ms": 0, "quota.window.num": 3, "replica.fetch.max.bytes": 1 << 16}
TOPICS = "open-2", "secret-2", "open-3"
# The errors of a leader or a coordinator that is not ready yet.
TRANSIENT = re.compile("NOT_LEADER|LEADER_NOT|NOT_COORDINATOR|COORDINATOR_(LOAD|NOT)|OFFSET_NOT_AVAILABLE|CONCURRENT")
DENIED = 29
QUOTA = 20_000

LIBRDKAFKA = """
import json, sys
from confluent_kafka import Producer
errors, producer = [], Producer(json.load(open(sys.argv[1])))
for partition in range(3):
    producer.produce("input", b"last", partition=partition, on_delivery=lambda error, _: errors.append(error))
producer.flush(120)
sys.exit(None if errors == [None] * 3 else str(errors))
"""
# Versions 3.0.0 to 3.0.11 send the replica id 0 in `ListOffsets`, where other consumers send -1.
OLD_KAFKA_PYTHON = "3.0.11"
KAFKA_PYTHON = """
import json, sys
from itertools import islice
import kafka
assert kafka.__version__ == sys.argv[2], kafka.__version__
configs = json.load(open(sys.argv[1]))
consumer = kafka.KafkaConsumer(**configs, auto_offset_reset="earliest", consumer_timeout_ms=120_000)
consumer.assign([kafka.TopicPartition("input", partition) for partition in range(3)])
count = len(list(islice(consumer, 33)))
sys.exit(None if count == 33 else f"{count} records")
"""


def secured_cluster(program: Path, directory: Path) -> SecuredCluster:
    users = tuple(user for user in MATRIX | OTHERS if user != CERTIFIED)
    cluster = SecuredCluster(directory, program, BROKER | small_internal_topics(3), users)
    cluster.add(kafka=(11,), ours=(21, 22))
    return cluster


def secured(report: Report, cluster: SecuredCluster) -> None:
    """All nodes use SASL over TLS, and a second listener has mutual TLS. Five principals get the same error codes and
    names from both kinds of broker. Groups and transactions run with the least ACLs, and librdkafka logs in with SCRAM.
    A consumer of kafka-python 3.0.11, which sends a replica id, needs only READ. A removed ACL takes effect within a
    fetch session. A producer is held within a fifth of its quota, and `--throttle` slows a move down.
    """
    kafka, first, second = cluster.brokers
    clients = Clients(cluster.site.directory)
    for topic in TOPICS:
        cluster.create(topic, replicas=[[kafka.id, first.id, second.id]])
    for topic in "input", "output":
        cluster.create(topic)
    for topic in "limited", "moved":
        cluster.create(topic, replicas=[[first.id]])
    for key_type, topic in enumerate(INTERNAL):
        wait(f"{topic} exists", partial(find_coordinator, cluster, first, key_type, topic))
    deny = "--deny-principal", "User:auditor", "--operation", "All", "--topic", "secret-", "--group", "secret-"
    cluster.tool("acls", "--add", *deny, *OPEN.split())
    cluster.allow(MATRIX | OTHERS)

    matrix(report, cluster, clients)
    for part in (real_clients, quota, throttle):
        part(report, cluster, clients)
    for part in (forwarding, revocation, denial_log):
        part(report, cluster)


def find_coordinator(cluster: SecuredCluster, broker: Broker, key_type: int, topic: str) -> bool:
    wire.call(cluster.connect(broker), 10, 1, wire.encoded("any") + bytes([key_type]))
    return bool(cluster.await_in_sync().of(topic))


def matrix(report: Report, cluster: SecuredCluster, clients: Clients) -> None:
    """Each principal sends the requests of the vectors to a broker that leads and coordinates everything."""
    kafka, ours, _ = cluster.brokers
    lines = (ROOT / "tests" / "golden" / "authorizer" / "broker_denials.jsonl").read_text().splitlines()
    vectors = [it for it in map(json.loads, lines) if it.get("principal") == "nobody"]

    def summaries(broker: Broker, user: str) -> list[str] | None:
        with cluster.connect(broker, user) as connection:
            responses = [wire.exchange(connection, bytes.fromhex(it["request"])).hex() for it in vectors]
        found = [clients("summary", it["request"], response) for it, response in zip(vectors, responses, strict=True)]
        return None if any(map(TRANSIENT.search, found)) else found

    def responses_of(broker: Broker) -> dict[str, list[str]]:
        return {user: wait(f"{broker.id} serves {user}", partial(summaries, broker, user), 60) for user in MATRIX}

    cluster.move_leadership(kafka, *TOPICS, *INTERNAL)
    # The first round creates the groups and transactional ids that the later ones find.
    responses_of(kafka)
    expected = responses_of(kafka)
    cluster.move_leadership(ours, *TOPICS, *INTERNAL)
    for user, actual in responses_of(ours).items():
        triples = zip(vectors, expected[user], actual, strict=True)
        differences = [f"\n     {it['api']} {it['version']}: {a} but {b}" for it, a, b in triples if a != b]
        what = f"{user} gets Kafka's error codes and names for {len(vectors)} requests"
        report.check(what, not differences, "".join(differences))
    report.check("no two principals get the same", len(set(map(tuple, expected.values()))) == len(MATRIX))


def real_clients(report: Report, cluster: SecuredCluster, clients: Clients) -> None:
    source, copier, certified = map(cluster.client_file, ("source", "copier", CERTIFIED))
    clients("produce", source, "input", 30, 10)
    for protocol in "classic", "consumer":
        copied = clients("copy", copier, protocol, 30)
        report.check(f"a {protocol} group commits in transactions with the least ACLs", copied == "30", copied)
    count = clients("read", certified, "output", 60)
    report.check("a consumer with a certificate reads the committed records", count == "60", count)
    ports = {port for _, port, _ in wire.metadata(cluster.connect(cluster.brokers[1], CERTIFIED)).brokers.values()}
    report.check("it gets the endpoints of its listener", ports == {it.mutual_port for it in cluster.brokers}, ports)

    sys.path.append(str(ROOT / "tests" / "clients" / "driver"))
    from kinds import CONFLUENT, old_kafka_python

    login = {"sasl.username": "source", "sasl.password": cluster.secrets.passwords["source"]}
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(cluster.secrets.authority)}
    configs = {"bootstrap.servers": cluster.brokers[1].address, "sasl.mechanism": "SCRAM-SHA-256"} | login | tls
    run(CONFLUENT.install()[0], "-c", LIBRDKAFKA, str(cluster.json_file(configs)))
    count = clients("read", copier, "input", 33)
    report.check("librdkafka writes to every broker with SCRAM", count == "33", count)

    python, failure = old_kafka_python(OLD_KAFKA_PYTHON), None
    login = {"sasl_plain_username": "tail", "sasl_plain_password": cluster.secrets.passwords["tail"]}
    tls = {"security_protocol": "SASL_SSL", "ssl_cafile": str(cluster.secrets.authority)}
    configs = {"bootstrap_servers": cluster.brokers[1].address, "sasl_mechanism": "PLAIN"} | login | tls
    try:
        run(*python, "-c", KAFKA_PYTHON, str(cluster.json_file(configs)), OLD_KAFKA_PYTHON)
    except Missing as error:
        failure = error
    report.check(f"kafka-python {OLD_KAFKA_PYTHON} reads from every broker with only READ", not failure, failure)


def quota(report: Report, cluster: SecuredCluster, clients: Clients) -> None:
    entity = "--entity-type", "users", "--entity-name", "source"
    cluster.tool("configs", "--alter", *entity, "--add-config", f"producer_byte_rate={QUOTA}")
    any_quota = struct.pack(">i?", 0, False)

    def has_quota(broker: Broker) -> bool:
        return b"producer_byte_rate" in wire.call(cluster.connect(broker), 48, 0, any_quota)

    wait("each broker has the quota", lambda: all(map(has_quota, cluster.brokers)))
    output = cluster.tool("configs", "--describe", *entity)
    report.check("kafka-configs describes a user", "producer_byte_rate=20000" in output and "SCRAM-SHA-256" in output)
    # A stall of seconds lowers the rate, or raises it if it empties the quota's window just before the measurement.
    for _ in range(4):
        rate = int(clients("rate", cluster.client_file("source"), "limited"))
        if abs(rate - QUOTA) <= QUOTA / 5:
            break
    report.check("a producer is held within a fifth of its quota", abs(rate - QUOTA) <= QUOTA / 5, f"{rate} B/s")
    cluster.tool("configs", "--alter", *entity, "--delete-config", "producer_byte_rate")


def throttle(report: Report, cluster: SecuredCluster, clients: Clients) -> None:
    """At this throttle the move takes minutes."""
    _, leader, follower = cluster.brokers
    clients("produce", cluster.client_file("source"), "moved", 500, 10_000)
    plan = {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [leader.id, follower.id]}]}
    file = "--reassignment-json-file", cluster.json_file(plan)

    def stored() -> int:
        return sum(it.stat().st_size for it in follower.data.rglob("*.log") if "__cluster_metadata" not in str(it))

    def copied() -> int:
        return stored() - before

    before = stored()
    cluster.tool("reassign-partitions", "--execute", *file, "--throttle", 10_000)
    wait("the move begins", lambda: copied() > 10_000)
    time.sleep(3)
    report.check("kafka-reassign-partitions --throttle slows a move down", copied() < 2_500_000, f"{copied()} bytes")
    cluster.tool("reassign-partitions", "--execute", "--additional", *file, "--throttle", 1_000_000_000)
    cluster.await_in_sync()
    report.check("a higher throttle completes it", copied() > 5_000_000, f"{copied()} bytes")


def forwarding(report: Report, cluster: SecuredCluster) -> None:
    ours = cluster.brokers[1]

    def create(user: str) -> int:
        topic = wire.encoded("created-by-request") + struct.pack(">ihii", 1, 1, 0, 0)
        body = struct.pack(">i", 1) + topic + struct.pack(">i?", 60_000, False)
        response = wire.call(cluster.connect(ours, user), 19, 2, body)
        return struct.unpack_from(">h", response, 4 + len(wire.encoded("created-by-request")))[0]

    errors = [create("reader"), create("creator")]
    report.check("the controller authorizes the client of a forwarded request", errors == [DENIED, 0], errors)
    for user in "auditor", "creator":
        wire.metadata(cluster.connect(ours, user), create=f"created-for-{user}")
    wait("the topic is created", lambda: cluster.await_in_sync().of("created-for-creator"))
    report.check("only a client with CREATE auto-creates a topic", not cluster.metadata().of("created-for-auditor"))


def revocation(report: Report, cluster: SecuredCluster) -> None:
    with cluster.connect(cluster.brokers[1], "revoked") as connection:

        def fetch(session: int, epoch: int) -> tuple[int, int | None]:
            """Version 7. Returns the session id, and the error of the partition if the response has it."""
            partition = wire.encoded("open-3") + struct.pack(">iiqqi", 1, 0, 0, -1, 1 << 20)
            topics = struct.pack(">i", 1) + partition if epoch == 0 else bytes(4)
            body = struct.pack(">iiiibii", -1, 0, 0, 1 << 20, 0, session, epoch) + topics + bytes(4)
            response = wire.exchange(connection, wire.request(1, 7, body))
            session, count = struct.unpack_from(">ii", response, 10)
            return session, struct.unpack_from(">h", response, 26 + len(wire.encoded("open-3")))[0] if count else None

        session, error = fetch(0, 0)
        before = error, fetch(session, 1)
        cluster.tool("acls", "--remove", "--force", "--allow-principal", "User:revoked", *OTHERS["revoked"][0].split())
        cluster.await_acl("User:revoked", exists=False)
        after = fetch(session, 2)
    holds = session != 0 and before == (0, (session, None)) and after == (0, DENIED)
    report.check("a removed ACL takes effect within an open fetch session, and ends it", holds, f"{before}, {after}")


def denial_log(report: Report, cluster: SecuredCluster) -> None:
    ours, count = cluster.brokers[2], 5_000
    topics = struct.pack(">i", count) + b"".join(wire.encoded(f"denied-{number}") for number in range(count))
    wire.call(cluster.connect(ours, "nobody"), 3, 7, topics + bytes([False]))
    line = re.compile(r'User:nobody.*127\.0\.0\.1.*denied.*Describe.*"denied-\d+"')
    logged = wait("a denial is logged with its client", lambda: len(line.findall(ours.logged())))
    report.check("denials are logged at a limited rate", logged <= 300, f"{logged} lines")
    logs = "".join(broker.logged() for broker in cluster.brokers[1:])
    report.check("no password is logged", not any(it in logs for it in cluster.secrets.passwords.values()))
