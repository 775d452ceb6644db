"""Kafka and the example broker take turns on the same two log directories, with the same `server.properties`."""

import json
import re
import time
from pathlib import Path

from checker import KEYS
from cluster import Cluster
from nodes import InPlaceBroker, wait
from report import Report

OPEN_RECORDS, DELETED_RECORDS = 40, 7
GROUPS = ("classic", "consumer")
# Each log has several segments, and each segment several index entries.
SMALL_SEGMENTS = "segment.ms=500", "index.interval.bytes=100"
# The topics that keep every record from their log start offset on.
UNCOMPACTED = ("plain", "compressed", "copied", "pending", "trimmed")
EARLIEST, LATEST, MAX_TIMESTAMP = -2, -1, -3
# Kafka would store a raised log start offset only after a minute.
CONFIGS = {"log.flush.start.offset.checkpoint.interval.ms": 200, "log.initial.task.delay.ms": 200}


class Turns:
    """What the clients do in each turn, and what they must find in the next."""

    def __init__(self, report: Report, cluster: Cluster, broker: InPlaceBroker) -> None:
        self.report, self.cluster, self.broker, self.load = report, cluster, broker, cluster.load
        self.number = 0
        # The acknowledged values of each topic, and one time in each turn at which records were being written.
        self.written: dict[str, list[int]] = {}
        self.times: list[int] = []

    def create(self, topic: str, *configs: str, partitions: int = 2) -> None:
        self.cluster.create(topic, *configs, replicas=[[self.broker.id]] * partitions)

    def files(self, pattern: str) -> list[Path]:
        found = (file for directory in self.broker.directories for file in directory.glob(pattern))
        return [file for file in found if not file.parent.name.endswith(("__cluster_metadata-0", "-delete"))]

    def values(self, topic: str) -> list[int]:
        return sorted(value for _, _, value in self.load.read(topic))

    def write(self) -> None:
        self.number += 1
        load, new = self.load, f"of-turn-{self.number}"
        self.create(new)
        if self.written.pop(old := f"of-turn-{self.number - 2}", None):
            self.cluster.tool("topics", "--delete", "--topic", old)

        def aborted_bytes() -> int:
            return sum(file.stat().st_size for file in self.files("copied-*/*.txnindex"))

        aborted, copied = aborted_bytes(), len(self.written.get("plain", []))
        producers = {"plain": "none", "compressed": "zstd", "compacted": "gzip", "trimmed": "none", new: "lz4"}
        for topic, codec in producers.items():
            load("produce", topic, topic, f"compression.type={codec}")
        load("copy", "copier", "plain", "copied")
        for protocol in GROUPS:
            load("consume", protocol, "compressed", f"group.protocol={protocol}")
        self.cluster.await_progress(*producers)
        self.times.append(int(time.time() * 1000))
        self.cluster.await_progress(*producers)
        wait("a transaction is aborted", lambda: aborted_bytes() > aborted)
        wait("this turn's first record is compacted away", lambda: 0 not in self.values("compacted"))
        counts = {topic: int(load("stop", topic)["done"]) for topic in producers}
        self.written["compacted"] = list(range(counts["compacted"] - KEYS, counts.pop("compacted")))
        for topic, count in counts.items():
            self.written.setdefault(topic, []).extend(range(count))

        for name, count in [("copier", len(self.written["plain"]) - copied)] + [
            (group, counts["compressed"]) for group in GROUPS
        ]:
            wait(f"{name} has read everything", lambda name=name, count=count: load.done(name) >= count)
            done = int(load("stop", name)["done"])
            self.report.check(f"the group {name} has resumed at its committed offsets", done == count, (done, count))
        self.written["copied"] = self.written["plain"]
        self.trim()
        self.renew_open_transaction()

    def trim(self) -> None:
        start = DELETED_RECORDS * self.number
        offsets = {"version": 1, "partitions": [{"topic": "trimmed", "partition": 0, "offset": start}]}
        self.cluster.tool("delete-records", "--offset-json-file", self.cluster.json_file(offsets))
        del self.written["trimmed"][:DELETED_RECORDS]

        def is_stored() -> bool:
            return any(f"trimmed 0 {start}\n" in it.read_text() for it in self.files("log-start-offset-checkpoint"))

        if self.broker.is_kafka:
            wait("Kafka stores the log start offset", is_stored)
        else:
            self.report.check("the log start offset is stored before the response", is_stored())

    def renew_open_transaction(self) -> None:
        """Commits the transaction that the other broker has begun, and begins one."""
        committed = self.written.setdefault("pending", [])
        if self.number > 1:
            self.load("stop", "open")
            committed.extend(range(OPEN_RECORDS))
        self.load("begin", "open", "pending", OPEN_RECORDS)
        wait("the transaction is open", lambda: self.load.done("open"))

    def observe(self) -> dict[str, object]:
        """Checks that each acknowledged record is there once, and returns all that clients and tools see."""
        tool, seen = self.cluster.tool, {}

        def lines(output: str) -> list[list[str]]:
            return sorted(line.split() for line in output.splitlines())

        def transactions() -> str | None:
            """Kafka lists no id of a coordinator that has not begun to load yet."""
            listed = tool("transactions", "list")
            return listed if {"copier", "open"} <= set(listed.split()) and "Prepare" not in listed else None

        seen["transactions"] = lines(wait("both ids are listed, and all markers are written", transactions))
        wrong = []
        for topic, values in self.written.items():
            # The sort is stable, so each partition keeps its order.
            records = sorted(self.load.read(topic), key=lambda record: record[0])
            seen[topic] = {key: value for _, key, value in records} if topic == "compacted" else records
            found = seen[topic].values() if topic == "compacted" else (value for _, _, value in records)
            if sorted(found) != sorted(values):
                wrong.append(f"{topic} has {len(seen[topic])} of {len(values)}")
        self.report.check("each topic has its committed records, and no others", not wrong, wrong)
        for at in (EARLIEST, LATEST, MAX_TIMESTAMP, *self.times):
            seen[f"offsets at {at}"] = lines(tool("get-offsets", "--topic", "|".join(UNCOMPACTED), "--time", at))
        found = {at: [it for (it,) in seen[f"offsets at {at}"] if it.startswith("plain:0:")] for at in self.times}
        offsets = [int(it.rpartition(":")[2]) for at in self.times for it in found[at]]
        is_ascending = len(offsets) == len(self.times) and 0 < offsets[0] and offsets == sorted(set(offsets))
        self.report.check("a search by time finds the records of each turn", is_ascending, list(found.values()))
        seen["groups"] = lines(tool("consumer-groups", "--describe", "--all-groups"))
        (described,) = json.loads(tool("log-dirs", "--describe").splitlines()[-1])["brokers"]
        placed = {it["logDir"]: sorted(log["partition"] for log in it["partitions"]) for it in described["logDirs"]}
        self.report.check("both directories have logs", len(placed) == 2 and all(placed.values()), str(placed))
        return seen | {"directories": placed}

    def verify_indexes(self) -> None:
        # A kill can interrupt the replacement of a segment.
        indexes = [it for it in self.files("*/*.index") if it.with_suffix(".log").exists()]
        files = indexes + [it.with_suffix(".timeindex") for it in indexes if it.with_suffix(".timeindex").exists()]
        output = self.cluster.tools("dump-log", "--verify-index-only", "--files", ",".join(map(str, files)))
        # Compaction leaves empty batches that keep their max timestamp, and Kafka's `LogSegment.append` indexes them
        # too. `DumpLogSegments.dumpTimeIndex` takes the maximum over a batch's records, which is -1 if it has none.
        # Every record here has a timestamp, and an entry that points at no batch has another message.
        output = re.sub(r"(?m)^Found timestamp mismatch in :.*/compacted-.*(\n .*log timestamp: -1$)+\n?", "", output)
        found = [line for line in output.splitlines() if not (line.startswith("Dumping") or line.endswith("is empty."))]
        entries = sum(it.stat().st_size for it in indexes) // 8
        self.report.check(f"kafka-dump-log verifies {len(files)} indexes", entries > 100 and not found, found[:5])


def in_place(report: Report, cluster: Cluster) -> None:
    """Kafka and the example broker take turns on two log directories with one `server.properties`, after SIGTERM and
    after `kill -9` of either. Plain, compressed, compacted and transactional topics, a raised log start offset, an open
    transaction, groups and searches by time are the same after each turn. `kafka-dump-log` verifies the indexes.
    """
    broker = InPlaceBroker(cluster.site, 11, cluster.program, CONFIGS)
    cluster.brokers.append(broker)
    broker.start()
    broker.wait_started()
    turns = Turns(report, cluster, broker)
    for topic in ("plain", "compressed", "copied", "pending"):
        turns.create(topic, *SMALL_SEGMENTS)
    turns.create("trimmed", partitions=1)
    turns.create("compacted", "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01", *SMALL_SEGMENTS)

    for is_killed in (False, False, True, True):
        turns.write()
        before, logged = turns.observe(), len(broker.logged())
        if is_killed:
            broker.process.kill()
        else:
            broker.stop()
        if not broker.is_kafka:
            turns.verify_indexes()
        broker.is_kafka = not broker.is_kafka
        successor = "Kafka" if broker.is_kafka else "the example broker"
        print(f"     {successor} starts after {'kill -9' if is_killed else 'SIGTERM'}", flush=True)
        broker.start()
        broker.wait_started()
        cluster.await_in_sync()
        if broker.is_kafka:
            skips = broker.logged()[logged:].count("since clean shutdown file was found")
            report.check("Kafka recovers the logs only after a kill", skips == (0 if is_killed else 2), skips)
        after = turns.observe()
        differing = [(name, before[name], after[name]) for name in before if before[name] != after[name]]
        report.check("clients and tools see the same as before", not differing, str(differing)[:1500])
    turns.write()
    turns.observe()
    cluster.load("stop", "open")
