"""What an operator does on `wire::standalone` with Kafka's tools: finding transactions and sizes, and retention."""

import json

import diskless
from client import Batch
from kinds import JAVA
from launcher import Launcher
from report import Report
from standalone import Example
from tools import Tools

RECORDS = 100


def sizes(tools: Tools, topic: str) -> list[int]:
    """The bytes of each partition, as `kafka-log-dirs` prints them."""
    (broker,) = json.loads(tools.run(f"kafka-log-dirs --describe --topic-list {topic}")[-1])["brokers"]
    (directory,) = broker["logDirs"]
    return [it["size"] for it in sorted(directory["partitions"], key=lambda it: it["partition"])]


def producers(tools: Tools, topic: str, partition: int) -> list[dict[str, str]]:
    """The rows that `kafka-transactions describe-producers` prints, by the names of their columns."""
    header, *rows = tools.run(f"kafka-transactions describe-producers --topic {topic} --partition {partition}")
    return [dict(zip(header.split(), row.split(), strict=True)) for row in rows]


def transactions(report: Report, example: Example, launcher: Launcher) -> None:
    """`kafka-transactions` describes the producer of an open transaction, does not take it for a hanging one, and
    aborts it. `kafka-log-dirs` has the sizes of the partitions.
    """
    tools, client = Tools(launcher), launcher(JAVA)
    client.do("create", "paid", 2)
    client.do("open", "payments")
    client.do("begin")
    client.do("send", "paid", 1, 0, 3, "payment")
    client.do("flush")
    found = sizes(tools, "paid")
    report.check("kafka-log-dirs has bytes only for the written partition", found[0] > 0 and found[1:] == [0], found)

    producer_id = tools.run("kafka-transactions list")[1].split()[2]
    rows = producers(tools, "paid", 0)
    described = [(it["ProducerId"], it["LastSequence"], it["CurrentTransactionStartOffset"]) for it in rows]
    report.check("describe-producers has the open transaction", described == [(producer_id, "2", "0")], described)
    # With this timeout the tool asks the coordinator about each open transaction.
    printed = tools.run("kafka-transactions find-hanging --broker-id 1 --max-transaction-timeout 0")
    header = "Topic Partition ProducerId ProducerEpoch CoordinatorEpoch StartOffset LastTimestamp Duration(min)"
    report.check("find-hanging finds none", printed == [header], printed)
    printed = tools.run("kafka-transactions abort --topic paid --partition 0 --start-offset 0")
    starts = [it["CurrentTransactionStartOffset"] for it in producers(tools, "paid", 0)]
    report.check("abort ends the transaction in its partition", not printed and starts == ["None"], (printed, starts))
    client.do("abort")
    client.quit()


def retention(report: Report, brokers: diskless.Brokers, launcher: Launcher) -> None:
    """`kafka-configs --alter` lowers the retention of one topic on `diskless`. Its records are deleted, also those that
    are written after a takeover, and `kafka-log-dirs` shows that. Another topic keeps its records.
    """
    tools, client = Tools(launcher), launcher(JAVA)

    def start_offset(topic: str) -> int:
        (line,) = tools.run(f"kafka-get-offsets --topic {topic} --time earliest")
        return int(line.rpartition(":")[2])

    for topic in ("short", "kept"):
        client.do("create", topic, 1)
        Batch(topic, 1, 0, RECORDS, "old").produced_by(client)
    printed = tools.run("kafka-configs --alter --topic short --add-config retention.ms=1000")
    report.check("kafka-configs alters the topic", printed == ["Completed updating config for topic short."], printed)
    diskless.wait("the records are deleted", lambda: start_offset("short") == RECORDS)

    report.check("a second broker takes over", brokers.take_over(is_killed=False))
    printed = tools.run("kafka-configs --describe --topic short")
    report.check("it has the config", any(it.startswith("retention.ms=1000 ") for it in printed), printed)
    report.check("the records stay deleted", start_offset("short") == RECORDS)
    Batch("short", 1, RECORDS, RECORDS, "new").produced_by(client)
    diskless.wait("later records are deleted too", lambda: start_offset("short") == 2 * RECORDS)
    found = sizes(tools, "short") + sizes(tools, "kept")
    report.check("only the other topic has bytes", found[0] == 0 and found[1] > 0 and start_offset("kept") == 0, found)
    client.quit()
