"""Idempotent and transactional producers, whose batches must be written exactly once, and read_committed consumers."""

import re
import time
from collections import defaultdict

from client import Batch, Failed
from scenarios import client_stats, consume

# The partition count of each topic.
PARTITIONS = 2
# The record count of one transaction, over all partitions.
TRANSACTION = 30
TRANSACTIONS = 20


def idempotent(report, broker, launcher, kinds, count):
    """All clients at once, five requests in flight, each write `count` records (`--records`) to each of 2 partitions.
    Of the responses to produce requests 5 % are lost: the batches are stored, and the connection is closed instead. In
    the middle, while second halves are being sent, the broker is killed and started again on its data. Each client then
    reads what it wrote: each record once and in order, at the expected offset. The broker's counters must show for each
    client that retried batches were deduplicated, before the kill or after, and that the restarted broker loaded
    snapshots and read the logs after them.
    """
    clients = [launcher(kind) for kind in kinds]
    batches = [Batch(f"idempotent-{kind.name}", PARTITIONS, 0, PARTITIONS * count, kind.name) for kind in kinds]
    halves = [halved(batch) for batch in batches]
    for client, batch in zip(clients, batches, strict=True):
        client.do("create", batch.topic, batch.partitions)
        client.do("open", "-")
    together(clients, [("send", *first) for first, _ in halves])
    together(clients, [("flush",)] * len(clients))
    for client, (_, second) in zip(clients, halves, strict=True):
        client.begin("send", *second)
    before = await_appended(broker, {kind: first.count for kind, (first, _) in zip(kinds, halves, strict=True)})
    broker.crash()
    broker.start()
    for client in clients:
        client.finish()
    together(clients, [("flush",)] * len(clients))
    after = broker.stats()

    for client, batch in zip(clients, batches, strict=True):
        client.do("assign", f"{batch.topic}:{PARTITIONS}")
        what = f"wrote {count} records to each of {PARTITIONS} partitions, each once and in order"
        consume(report, what, client, batch)
    for kind in kinds:
        seen = [client_stats(stats, kind) for stats in (before, after)]
        written = [mine["records_appended"] for mine in seen]
        report.check(f"{kind.name}: {written} records written before and after the kill", all(written), written)
        duplicates, lost = (sum(mine[name] for mine in seen) for name in ("duplicates", "responses_dropped"))
        what = f"{kind.name}: {duplicates} of its batches were duplicates, {lost} responses were lost"
        report.check(what, duplicates > 0 and lost > 0, seen)
    recovery = after["recovery"]
    loaded, replayed = recovery["snapshots_loaded"], recovery["batches_replayed"]
    what = f"after the kill {loaded} snapshots were loaded, {replayed} batches read"
    report.check(what, recovery["snapshots_loaded"] > 0 and recovery["batches_replayed"] > 0, recovery)
    for client in clients:
        client.quit()


def halved(batch):
    half = batch.count // 2
    return batch._replace(count=half), batch._replace(start=half, count=batch.count - half)


def together(clients, commands):
    """Runs the commands of all clients concurrently."""
    for client, command in zip(clients, commands, strict=True):
        client.begin(*command)
    for client in clients:
        client.finish()


def await_appended(broker, counts):
    """Waits until each client has appended more records than its entry in `counts`. Returns the counters."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        stats = broker.stats()
        if all(client_stats(stats, kind)["records_appended"] > count for kind, count in counts.items()):
            return stats
        time.sleep(0.01)
    raise Failed("not every client has gone on to its second half")


def transactions(report, broker, launcher, kinds):
    """With the faults of `idempotent`: each client ends 20 transactions, two of three by committing, and leaves one
    open. A `read_committed` consumer of each client gets exactly the records of all committed transactions. The broker
    is killed and started again; the open transactions are committed and are read too. Then a second producer of the
    same transactional id fences the first one during a transaction, which is never read.
    """
    clients = {kind: launcher(kind) for kind in kinds}
    topics = {kind: f"transactions-{kind.name}" for kind in kinds}
    committed, written = defaultdict(list), defaultdict(int)

    def send(kind, client):
        """Begins a transaction and sends its records, without ending it."""
        client.do("begin")
        batch = Batch(topics[kind], PARTITIONS, written[kind], TRANSACTION, kind.name)
        client.do("send", *batch)
        client.do("flush")
        written[kind] += batch.count
        return batch

    for kind, client in clients.items():
        client.do("create", topics[kind], PARTITIONS)
        client.do("open", f"id-{kind.name}")
        for number in range(TRANSACTIONS):
            batch = send(kind, client)
            if number % 3 == 1:
                client.do("abort")
            else:
                client.do("commit")
                committed[kind].append(batch)
    left_open = {kind: send(kind, client) for kind, client in clients.items()}

    assigned = [f"{topic}:{PARTITIONS}" for topic in topics.values()]
    for kind, client in clients.items():
        client.do("assign", *assigned)
        total = sum(written.values())
        records = client.do("poll", 2000, total)
        report.check(
            f"{kind.name}: reads all {total} records with read_uncommitted", len(records) == total, len(records)
        )
        client.do("committed")
        client.do("assign", *assigned)
        read_committed(report, kind, client, topics, committed, "of ended transactions")

    broker.crash()
    broker.start()
    for kind, client in clients.items():
        client.do("commit")
        committed[kind].append(left_open[kind])
    more = {kind: [batch] for kind, batch in left_open.items()}
    for kind, client in clients.items():
        read_committed(report, kind, client, topics, more, "committed after the broker was killed")

    for kind, client in clients.items():
        send(kind, client)
        successor = launcher(kind)
        successor.do("open", f"id-{kind.name}")
        try:
            client.do("commit")
            outcome = "it has committed"
        except Failed as failed:
            outcome = str(failed)
        is_fenced = re.search("fenced|producer_?epoch", outcome, re.IGNORECASE)
        report.check(f"{kind.name}: a successor of the same transactional id fences it", is_fenced, outcome)
        last = send(kind, successor)
        successor.do("commit")
        committed[kind].append(last)
        successor.quit()
    for kind in kinds:
        reader = launcher(kind)
        reader.do("committed")
        reader.do("assign", *assigned)
        read_committed(report, kind, reader, topics, committed, "of all clients, from the beginning")
        reader.quit()
    for client in clients.values():
        client.quit()


def read_committed(report, kind, client, topics, committed, what):
    """Checks that the client reads exactly the `committed` batches. Offsets increase, with gaps for markers."""
    wanted = defaultdict(list)
    for batches in committed.values():
        for batch in batches:
            for key, records in batch.logs().items():
                wanted[key] += [value for _, value in records]
    total = sum(map(len, wanted.values()))
    # Poll some more, to catch records that must not be delivered.
    records = client.do("poll", 2000, total) + client.do("poll", 40, 0)
    seen, offsets = defaultdict(list), defaultdict(list)
    for record in records:
        seen[record.topic, record.partition].append(record.value)
        offsets[record.topic, record.partition].append(record.offset)
    rising = all(list(sorted(set(all_of))) == all_of for all_of in offsets.values())
    wrong = [key for key in wanted.keys() | seen.keys() if wanted[key] != seen[key]]
    detail = f"{len(records)} of {total}, wrong in {sorted(wrong)}"
    report.check(f"{kind.name}: reads exactly the {total} records {what}", not wrong and rising, detail)
