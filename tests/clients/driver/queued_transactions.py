"""Transactions on the listing of the guide to `ProducerQueue`, with a coordinator and without the `broker` layer."""

from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from itertools import groupby, product

from client import Batch, Record
from diskless import wait
from kinds import CONFLUENT, FRANZ_GO, JAVA, Kind
from launcher import Launcher
from linked import Host
from report import Report
from scenarios import MAX_POLLS

PREFIX = "queued-transactions-"
# The highest version of transactions that each client has.
VERSIONS = {JAVA: 2, FRANZ_GO: 2, CONFLUENT: 1}
# A transaction has about five batches for each partition.
PARTITIONS, RECORDS, PADDING = 2, 30, "x" * 1000
# `../host/transactions/partition.rs` describes them.
WRITE_FAULTS = "refused", "landed", "vanished", "moved", "truncated", "restart-before", "restart-after"
# The words of the host's command `fail`: before a transaction's first batch, and before its end.
AT_START = (*(f"batch {it}" for it in WRITE_FAULTS), "verification", "coordinator")
AT_END = (*(f"marker {it}" for it in WRITE_FAULTS), "coordinator")
OFFSETS = "__consumer_offsets"
WIDE_PARTITIONS, WIDE_TRANSACTIONS = 500, 6


def counts_of(host: Host, topic: str) -> Counter[str]:
    pairs = (it.split("=") for it in host.do("counts", topic).split())
    return Counter({name: int(number) for name, number in pairs})


class Trial:
    """One client's producer and its consumer. The topic and the transactional id have the client's name."""

    def __init__(self, host: Host, launcher: Launcher, kind: Kind) -> None:
        self.host, self.client, self.topic = host, launcher(kind), kind.name
        # The numbers of the records whose commit has succeeded, unless they are deleted.
        self.committed: list[int] = []
        self._consumed: list[Record] = []
        self._sent = self._faults = 0

    def counts(self) -> Counter[str]:
        return counts_of(self.host, self.topic)

    def read_from_start(self) -> None:
        self._consumed = []
        self.client.do("committed")
        self.client.do("assign", f"{self.topic}:{PARTITIONS}")

    def difference(self) -> str:
        """Reads on to the end. Returns how all that was read differs from the committed records."""
        if (missing := len(self.committed) - len(self._consumed)) > 0:
            self._consumed += self.client.do("poll", MAX_POLLS, missing)
        self._consumed += self.client.do("poll", 40, 0)
        for partition in range(PARTITIONS):
            got = [int(it.value.removeprefix(f"{PADDING}-")) for it in self._consumed if it.partition == partition]
            wanted = [it for it in self.committed if it % PARTITIONS == partition]
            if got != wanted:
                lost, others = sorted(set(wanted) - set(got)), sorted((Counter(got) - Counter(wanted)).elements())
                return f"partition {partition} lacks {lost}, has {others} too many, or has another order"
        return ""

    def run(self) -> None:
        self.host.do("create", self.topic, PARTITIONS)
        self.read_from_start()
        self.client.do("open", self.topic)
        # `delete` cuts the second of these.
        for end in ("commit", "abort", "commit"):
            self._end(end, self._begin())
        for end in ("commit", "abort"):
            for fault in AT_START:
                self._end(end, self._with_fault(fault, self._begin))
            for fault in AT_END:
                self._with_fault(fault, partial(self._end, end, self._begin()))
        # The marker races the batches. These clients keep the errors of aborted records until `open`.
        self._send()
        self.client.do("abort")
        self.client.do("open", self.topic)
        # A successor ends the transaction, unless the client does that when it is closed.
        self._begin()
        self.client.do("open", self.topic)
        self._end("commit", self._begin())

    def delete(self) -> None:
        """Deletes the first transaction and half of the second, which is aborted. All must have been read."""
        for partition in range(PARTITIONS):
            offsets = [it.offset for it in self._consumed if it.partition == partition]
            # Only the aborted records and two markers lie between these.
            before, after = offsets[RECORDS // PARTITIONS - 1], offsets[RECORDS // PARTITIONS]
            self.host.do("delete", self.topic, partition, (before + after) // 2)
        wait(f"{self.topic} has deleted records", lambda: self.counts()["deletions"] == PARTITIONS)
        del self.committed[:RECORDS]
        # The checkpoint of the deletion lacks these, so a load must find them in the log.
        for end in ("abort", "commit"):
            self._end(end, self._begin())

    def _with_fault(self, fault: str, step: Callable[[], Batch]) -> Batch:
        self.host.do("fail", self.topic, fault)
        self._faults += 1
        batch = step()
        wait(f"{self.topic} has met the fault {fault}", lambda: self.counts()["faults"] == self._faults)
        return batch

    def _send(self) -> Batch:
        batch = Batch(self.topic, PARTITIONS, self._sent, RECORDS, PADDING)
        self._sent += RECORDS
        self.client.do("begin")
        self.client.do("send", *batch)
        return batch

    def _begin(self) -> Batch:
        batch = self._send()
        self.client.do("flush")
        # The consumer must not get this transaction's records yet, which shows if it is aborted.
        self._consumed += self.client.do("poll", 10, 0)
        return batch

    def _end(self, end: str, batch: Batch) -> Batch:
        self.client.do(end)
        if end == "commit":
            self.committed += range(batch.start, batch.start + batch.count)
        return batch


def through_faults(report: Report, host: Host, launcher: Launcher, kind: Kind, level: int) -> None:
    trial = Trial(host, launcher, kind)
    trial.run()
    name, counts, version = kind.name, trial.counts(), min(level, VERSIONS[kind])
    asked, other = ("additions", "verifications") if version == 2 else ("verifications", "additions")
    what = f"{name}: has version {version}, with {counts[asked]} {asked}"
    report.check(what, counts[asked] > 0 and counts[other] == 0, counts)
    reached = {it: counts[it] for it in ("faults", "shared-writes", "waits-for-room", "checkpoints")}
    what = ", ".join(f"{count} {it}" for it, count in reached.items())
    report.check(f"{name}: {what}", all(reached.values()), counts)
    found = trial.difference()
    report.check(f"{name}: has read the {len(trial.committed)} committed records meanwhile", not found, found)
    if found:
        # The deletion takes its offsets from those records.
        return
    trial.delete()
    trial.read_from_start()
    found = trial.difference()
    report.check(f"{name}: reads the {len(trial.committed)} that remain after a deletion", not found, found)
    host.do("restart")
    trial.read_from_start()
    found = trial.difference()
    report.check(f"{name}: reads them again after a restart from a checkpoint", not found, found)
    trial.client.quit()


def wide(report: Report, host: Host, launcher: Launcher) -> None:
    client, topic = launcher(JAVA), "wide"
    host.do("create", topic, WIDE_PARTITIONS)
    client.do("open", topic)
    for index in range(WIDE_TRANSACTIONS):
        client.do("begin")
        client.do("send", *Batch(topic, WIDE_PARTITIONS, index * WIDE_PARTITIONS, WIDE_PARTITIONS, "v"))
        client.do("commit")
    counts = counts_of(host, topic)
    report.check("the leader adds each partition", counts["additions"] >= WIDE_PARTITIONS * WIDE_TRANSACTIONS, counts)
    report.check("no batch gets an error", counts["errors"] == 0, counts)
    client.quit()


def offsets(report: Report, host: Host, launcher: Launcher, kind: Kind) -> None:
    client, topic, committed = launcher(kind), kind.name, []
    for name in (topic, OFFSETS):
        host.do("create", name, 1)
    client.do("open", topic)
    faults = (*(f"batch {it}" for it in WRITE_FAULTS), "verification")
    for offset, (end, fault) in enumerate(product(("commit", "abort"), faults), start=1):
        host.do("fail", OFFSETS, fault)
        client.do("begin")
        client.do("offset", "group", topic, offset)
        client.do(end)
        committed += [offset] * (end == "commit")
    counts = counts_of(host, OFFSETS)
    report.check("each commit has met its fault", counts["faults"] == 2 * len(faults), counts)
    client.do("committed")
    client.do("assign", f"{OFFSETS}:1")
    records = client.do("poll", MAX_POLLS, len(committed)) + client.do("poll", 100, 0)
    # The retry after an unknown outcome stores the same offset again, as with Kafka.
    found = [offset for offset, _ in groupby(int(it.value) for it in records)]
    report.check("the log has the committed offsets in order, and no aborted one", found == committed, found)
    client.quit()


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind]) -> None:
    """Java, franz-go and confluent-kafka commit and abort on `tests/clients/host`, at each level of
    `transaction.version`. It runs the listing of the guide to `ProducerQueue`, and a `TransactionCoordinator` on
    another thread. The write of a batch or a marker is refused, has an unknown outcome, or is followed by a new leader
    epoch or a truncation. A verification is lost. The coordinator or the whole broker restarts, within its process. No
    client reports an error, and its `read_committed` consumer gets each committed record once and in order, and no
    other. Then the host deletes up to the middle of an aborted transaction, and restarts from its checkpoint. After
    each of these steps, a new consumer gets exactly the committed records that remain.

    In `offsets`, the batch of a `TxnOffsetCommit` of Java or confluent-kafka meets those faults. In `wide`, Java has
    transactions of 500 partitions and gets no error, although the coordinator takes 2 ms to commit an addition.
    """
    # Each client has a host of its own. franz-go gives up `InitProducerId` if a restart hits its new connection.
    for kind in (it for it in VERSIONS if it in installed):
        for level in (1, 2):
            name, mode = f"{PREFIX}{level}-{kind.name}", f"transactions-{level}"
            run_scenario(name, through_faults, kind, level, flags=[mode], start=Host)
            if kind != FRANZ_GO and level <= VERSIONS[kind]:
                run_scenario(f"{PREFIX}offsets-{level}-{kind.name}", offsets, kind, flags=[mode], start=Host)
    if JAVA in installed:
        run_scenario(f"{PREFIX}wide", wide, flags=["transactions-2"], start=Host)
