"""One client process, and the check that the consumed records equal the produced records.

Each client's program reads one command a line, and prints `done` or `failed REASON`:

    create TOPIC PARTITIONS
    delete TOPIC
    topics                                       prints `topic NAME` for each
    produce TOPIC PARTITIONS FROM COUNT LABEL    records LABEL-n for n from FROM, each to partition n modulo PARTITIONS
    stamp TOPIC TIME ...                         a record with each timestamp, to partition 0;
                                                 Java and confluent-kafka only
    find TOPIC TIME                              prints `found OFFSET` from `offsetsForTimes` for partition 0, or -1;
                                                 Java and confluent-kafka only
    compress CODEC                               what `produce` compresses with from now on; for `compatibility`
    consume GROUP COUNT TOPIC ...                joins the group, prints COUNT committed records as `poll` does, commits
                                                 and leaves; for `compatibility`
    assign TOPIC:PARTITIONS ...                  the whole assignment; what is new in it is read from the beginning
    recreated TOPIC PARTITIONS                   what this client requires an application to do
                                                 when a topic was recreated
    poll POLLS ENOUGH                            polls of 5 ms each, until ENOUGH records have come unless that is 0;
                                                 prints `record TOPIC PARTITION OFFSET VALUE` for each; Java prints
                                                 `KEY=` as the value of a tombstone
    committed                                    starts over with a consumer that reads committed records only
    open ID                                      a producer that stays open: idempotent, and of that transactional id
                                                 unless it is -; the one before it is closed
    send TOPIC PARTITIONS FROM COUNT LABEL       sends the same records as `produce`, with that producer
    copy GROUP PROTOCOL INPUT OUTPUT COUNT       joins the group, sends COUNT records of INPUT to OUTPUT and their
                                                 offsets to the open transaction, and leaves;
                                                 Java and confluent-kafka only
    offset GROUP TOPIC OFFSET                    sends that offset of partition 0 to the open transaction;
                                                 Java and confluent-kafka only
    flush                                        waits until all of them are acknowledged
    begin, commit, abort                         a transaction of that producer; commit flushes first
    quit                                         closes producer and consumer and ends
"""

import time
from collections import defaultdict, namedtuple

from process import Process

Record = namedtuple("Record", "topic partition offset value")

# The timeout of a command. It must cover all polls of a `poll`, or the retry backoffs of a producer.
COMMAND_SECONDS = 120


class Failed(Exception):
    """A client command failed."""


class Client:
    def __init__(self, kind, command, address, log, *arguments):
        self.kind = kind
        self._process = Process(kind.name, [*command, address, *arguments], log)
        self._begun = None

    def do(self, *words):
        """Runs a command. Returns the records or other lines that the client printed."""
        self.begin(*words)
        return self.finish()

    def begin(self, *words):
        self._begun = " ".join(map(str, words))
        self._process.send_line(self._begun)

    def finish(self):
        records = []
        deadline = time.monotonic() + COMMAND_SECONDS
        while True:
            word, _, rest = self._process.until(deadline).partition(" ")
            if word == "record":
                topic, partition, offset, value = rest.split(" ")
                records.append(Record(topic, int(partition), int(offset), value))
            elif word in ("assigned", "topic", "found"):
                records.append(tuple(rest.split(" ")))
            elif word == "done":
                return records
            elif word == "failed":
                raise Failed(f"{self._begun}: {rest}")

    def signal(self, number: int) -> None:
        self._process.signal(number)

    def quit(self):
        self._process.send_line("quit")
        if (code := self._process.ended(20)) != 0:
            raise Failed(f"quit: exit code {code}; {self._process.last_output()}")


class Batch(namedtuple("Batch", "topic partitions start count label")):
    """Numbered records of a topic: record n is in partition n % partitions, at offset n // partitions."""

    def produced_by(self, client):
        client.do("produce", *self)

    def logs(self):
        logs = defaultdict(list)
        for n in range(self.start, self.start + self.count):
            partition = n % self.partitions
            logs[self.topic, partition].append((n // self.partitions, f"{self.label}-{n}"))
        return logs


def difference(records, *batches):
    """Describes the first difference between the records and the batches. Empty if they are equal."""
    expected, seen = {}, defaultdict(list)
    for batch in batches:
        expected.update(batch.logs())
    for record in records:
        seen[record.topic, record.partition].append((record.offset, record.value))
    for key in sorted(expected.keys() | seen.keys()):
        wanted, got = expected.get(key, []), seen.get(key, [])
        if wanted != got:
            at = next(
                (i for i, pair in enumerate(zip(wanted, got, strict=False)) if pair[0] != pair[1]),
                min(len(wanted), len(got)),
            )
            return (
                f"{key[0]}-{key[1]}: {len(got)} records instead of {len(wanted)}, the first difference at {at}: "
                f"{got[at : at + 1]} instead of {wanted[at : at + 1]}"
            )
    return ""
