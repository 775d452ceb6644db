"""An idempotent producer and an exactly-once copy loop run while random faults are injected from a seed."""

import os
import random
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

import wire
from causes import Cause, causing
from checker import (
    batches,
    check_last_values,
    check_records,
    check_replicas,
    differing_replicas,
    keys_and_values,
    stop_producer,
    violations,
)
from cluster import INTERNAL, Cluster
from nodes import WAIT_SECONDS, Broker, ExampleBroker, Node, wait
from partitions import move_partition, start_mixed_load, stop_mixed_load
from quorum import change_voters, kill_controller, pause_controller
from report import Report

Fault = Callable[[Cluster, Broker, random.Random], None]
PAGE = 4096
MOVING = "moving leadership to other brokers"


def restart(node: Node) -> None:
    node.start()
    node.wait_started()


def restart_damaged(cluster: Cluster, broker: Broker) -> None:
    with causing(Cause.DAMAGE, log=broker.log):
        restart(broker)
        cluster.await_in_sync()


def kill(_: Cluster, broker: Broker, rng: random.Random) -> None:
    broker.process.kill()
    restart(broker)


def terminate(_: Cluster, broker: Broker, rng: random.Random) -> None:
    broker.stop()
    restart(broker)


def pause(cluster: Cluster, broker: Broker, rng: random.Random) -> None:
    """Suspends the broker until it is fenced, so that it resumes as a stale leader."""
    other = next(it for it in cluster.brokers if it is not broker)
    broker.process.signal(signal.SIGSTOP)
    wait(f"{broker.id} is fenced", lambda: broker.id not in cluster.metadata_of(other).brokers)
    time.sleep(rng.uniform(0, 2))
    broker.process.signal(signal.SIGCONT)


def lose_tail(cluster: Cluster, broker: Broker, rng: random.Random) -> None:
    """Simulates a power failure: each log is truncated, usually within a batch, or has some pages zeroed."""
    broker.process.kill()
    for segment in broker.last_segments():
        size = segment.stat().st_size
        kept = int(size * rng.uniform(0.3, 1))
        zeros = 0 if broker.is_kafka else rng.choice([0, size, PAGE])
        if zeros:
            with segment.open("r+b") as file:
                file.seek(kept)
                file.write(bytes(min(zeros, size - kept)))
        else:
            os.truncate(segment, kept)
    restart_damaged(cluster, broker)


def wipe(_: Cluster, broker: Broker, rng: random.Random) -> None:
    broker.process.kill()
    broker.wipe()
    restart(broker)


def cut_link(cluster: Cluster, broker: Broker, rng: random.Random) -> None:
    """Cuts the link between two brokers. Both still reach the controller, so only the leader can shrink the ISR."""
    other = rng.choice([it for it in cluster.brokers if it is not broker])
    cluster.move_leadership(broker, "numbers")
    cluster.site.network.cut = {(broker.id, other.id), (other.id, broker.id)}
    wait("an ISR shrinks", lambda: any(other.id not in it.isr for it in cluster.metadata().of("numbers").values()))
    cluster.await_progress("producer")
    cluster.site.network.cut = set()


def move_partitions(cluster: Cluster, _: Broker, rng: random.Random) -> None:
    for number in range(4):
        move_partition(cluster, "mixed", rng, is_copied=number == 0)


FAULTS: list[Fault] = [kill, pause, terminate, lose_tail, wipe, cut_link, move_partitions]
CONTROLLER_FAULTS: list[Fault] = [kill_controller, pause_controller, change_voters]
# The topics of `start_load` whose leaders `inject` gathers on one broker.
TOPICS = "numbers", "numbers-copied", "updated", *INTERNAL


def start_load(cluster: Cluster, partitions: int, configs: Mapping[str, Sequence[str]]) -> None:
    """`configs` has further configs of the clients, by their names."""
    for topic in ("numbers", "numbers-copied"):
        cluster.create(topic)
    cluster.create("updated", "cleanup.policy=compact", "segment.ms=1000")
    cluster.load("produce", "producer", "numbers", *configs.get("producer", ()))
    cluster.load("produce", "updates", "updated", *configs.get("updates", ()))
    cluster.load("copy", "copier", "numbers", "numbers-copied", "session.timeout.ms=15000", *configs.get("copier", ()))
    start_mixed_load(cluster, "mixed", partitions, long=4, period=200, configs=configs.get("mixed-consumer", ()))


def schedule(cluster: Cluster, count: int | None, rng: random.Random) -> Iterator[tuple[int, Fault]]:
    """Numbers random faults from 1, by default one of each kind. Each kind occurs before any repeats."""
    kinds, remaining = FAULTS + (CONTROLLER_FAULTS if len(cluster.controllers) > 1 else []), []
    for number in range(1, (len(kinds) if count is None else count) + 1):
        remaining = remaining or rng.sample(kinds, len(kinds))
        yield number, remaining.pop()


def inject(cluster: Cluster, number: int, fault: Fault, rng: random.Random, topics: Sequence[str] = TOPICS) -> None:
    """Injects a fault into a random broker, which half of the time leads these topics, and waits for full ISRs."""
    # Kafka's broker is slow to start, so it has fewer faults.
    broker = rng.choices(cluster.brokers, [1 if it.is_kafka else 3 for it in cluster.brokers])[0]
    if rng.random() < 0.5:
        cluster.move_leadership(broker, *topics)
    target = "" if fault in (*CONTROLLER_FAULTS, move_partitions) else f" {broker.id}"
    print(f"     {number}: {fault.__name__}{target}", flush=True)
    with causing(Cause.NEW_LEADER):
        fault(cluster, broker, rng)
        cluster.await_in_sync()


def faults(report: Report, cluster: Cluster, count: int | None, seed: int) -> None:
    """An idempotent producer, an exactly-once loop, a compacted topic and the load of `partitions` run through moves of
    single partitions, `kill -9`, SIGSTOP beyond the session timeout, SIGTERM, a truncated or zeroed log tail, a wiped
    directory and a network partition. With three controllers the active one is also killed, suspended, and removed from
    the voters and added again. Each fault waits for full ISRs.
    """
    rng = random.Random(seed)
    print(f"     --seed {seed}", flush=True)
    start_load(cluster, partitions=4, configs={})
    cluster.await_progress("producer", "copier")
    for number, fault in schedule(cluster, count, rng):
        inject(cluster, number, fault, rng)
        cluster.await_progress("producer", "copier")
    stop_load(report, cluster)


def stop_load(report: Report, cluster: Cluster) -> int:
    """Checks the topics of `start_load` and their replicas. Returns how many records `numbers` has."""
    load = cluster.load
    stop_mixed_load(report, cluster, "mixed")
    count = stop_producer(report, cluster, "producer", "numbers")
    check_records(report, cluster, "numbers-copied", count)
    load("stop", "copier")
    updates = int(load("stop", "updates")["done"])
    check_last_values(report, cluster, "updated", updates)
    check_replicas(report, cluster, "numbers", "numbers-copied", *INTERNAL, compacted=("updated",))
    partitions = cluster.metadata().of("updated")

    def is_compacted(broker: Broker) -> bool:
        logs = (batches(broker.log_directory(topic, index)) for topic, index in partitions)
        return sum(1 for log in logs for batch in log for _ in keys_and_values(batch)) < updates / 2

    compacted = wait("updated is compacted", lambda: all(map(is_compacted, cluster.brokers)))
    report.check("each broker has compacted away most of its records", compacted)
    return count


def shutdowns(report: Report, cluster: Cluster) -> None:
    """Abnormal shutdowns under load: without a reachable controller, and after a disk failure.

    A second signal ends a controlled shutdown that no controller confirms. A failed disk moves leadership and ends the
    broker.
    """
    _, first, second = cluster.brokers
    cluster.create("interrupted")
    cluster.load("produce", "producer", "interrupted")
    cluster.await_progress("producer")

    moves = first.logged().count(MOVING)
    for controller in cluster.controllers:
        controller.process.signal(signal.SIGSTOP)
    first.process.signal(signal.SIGTERM)
    wait("the controlled shutdown begins", lambda: first.logged().count(MOVING) > moves)
    time.sleep(1)
    report.check("without a controller, a controlled shutdown waits", first.process.running())
    first.stop()
    report.check("a second signal ends the wait, and the logs are flushed", first.has_shut_down_cleanly())
    for controller in cluster.controllers:
        controller.process.signal(signal.SIGCONT)
    restart(first)
    cluster.await_in_sync()

    # A write to the start of this file fails with EIO: no process has memory at address 0.
    with causing(*second.replacement):
        (second.data / "replication-offset-checkpoint.new").symlink_to("/proc/self/mem")
        code = second.process.ended(WAIT_SECONDS)
    report.check("a failed disk ends the broker", code == 1 and "the disk has failed" in second.logged(), code)
    report.check("that shutdown is not recorded as clean", not second.has_shut_down_cleanly())
    leaders = {it.leader for it in wire.metadata(first.port).of("interrupted").values()}
    report.check("other brokers lead by then", second.id not in leaders, leaders)
    restart(second)
    cluster.await_in_sync()
    stop_producer(report, cluster, "producer", "interrupted")
    check_replicas(report, cluster, "interrupted")


def memory(report: Report, cluster: Cluster) -> None:
    """A broker follows, leads and serves a log of 8 times its memory limit."""
    kafka, first, _ = cluster.brokers
    small = ExampleBroker(cluster.site, 23, cluster.program)
    small.options.append("--memory-bytes=1M")
    restart(small)
    cluster.brokers.insert(0, small)
    cluster.create("large", replicas=[[kafka.id, first.id, small.id]])

    def produce() -> None:
        records = "--num-records", 4000, "--record-size", 1000, "--throughput", -1
        cluster.tool("producer-perf-test", "--topic", "large", *records, "--command-property", "acks=all")

    produce()
    cluster.reassign([small.id, first.id], "large")
    produce()
    end = cluster.tool("get-offsets", "--topic", "large")
    report.check("it follows and leads a log of 8 times its memory", end.strip() == "large:0:8000", end)
    cluster.reassign([small.id, first.id, kafka.id], "large")
    check_replicas(report, cluster, "large")
    cluster.tool("topics", "--delete", "--topic", "large")
    small.stop()
    cluster.brokers.remove(small)
    cluster.tool("cluster", "unregister", "--id", small.id)
    wait("the topic is deleted", lambda: not cluster.metadata().of("large"))


def checker(report: Report, cluster: Cluster) -> None:
    """The checks fail when records are lost or written twice, and when a replica differs in one bit."""
    _, first, second = cluster.brokers
    load = cluster.load
    cluster.create("unreplicated", "min.insync.replicas=1", replicas=[[first.id]])
    cluster.create("twice", replicas=[[second.id, first.id]])
    counts = []
    for topic in ("unreplicated", "twice", "twice"):
        load("produce", "producer", topic)
        cluster.await_progress("producer")
        counts.append(int(load("stop", "producer")["done"]))
    found = violations(max(counts[1:]), load.read("twice"))
    report.check("the checker finds records that were written twice", any("duplicated" in it for it in found), found)

    segment = max(first.log_directory("twice", 0).glob("*.log"))
    content = segment.read_bytes()
    segment.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    report.check("it finds a replica that differs in one bit", differing_replicas(cluster, ("twice",)))
    segment.write_bytes(content)

    first.process.kill()
    segment = max(first.log_directory("unreplicated", 0).glob("*.log"))
    os.truncate(segment, segment.stat().st_size // 2)
    restart_damaged(cluster, first)
    found = violations(counts[0], load.read("unreplicated"))
    report.check("it finds the records that a sole replica has lost", any("lost" in it for it in found), found)
    cluster.tool("topics", "--delete", "--topic", "unreplicated|twice")
    wait("both topics are deleted", lambda: not cluster.metadata().of("unreplicated", "twice"))
