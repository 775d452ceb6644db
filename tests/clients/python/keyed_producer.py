"""keyed_producer.py BROKER MODE TOPIC[,TOPIC] STEP...: one producer takes these steps, each record in its own batch.

MODE is `idempotent` or `transactional`. A step is `KEY=NUMBER`, `KEY=` for a tombstone, `pause`, `begin`, `commit` or
`abort`. Each record goes to each topic, and its value is that of an application's record. A failure ends the program.
"""

import sys
import time

from confluent_kafka import KafkaError, Message, Producer

MODES = {"idempotent": {"enable.idempotence": True}, "transactional": {"transactional.id": "keyed"}}
VALUE_BYTES = 100
PAUSE_SECONDS = 2


def check_report(error: KafkaError | None, _: Message) -> None:
    if error:
        sys.exit(f"not delivered: {error}")


def main(broker: str, mode: str, topics: str, *steps: str) -> None:
    producer = Producer({"bootstrap.servers": broker} | MODES[mode])
    if mode == "transactional":
        producer.init_transactions()
    actions = {
        "pause": lambda: time.sleep(PAUSE_SECONDS),
        "begin": producer.begin_transaction,
        "commit": producer.commit_transaction,
        "abort": producer.abort_transaction,
    }
    for step in steps:
        if step in actions:
            actions[step]()
            continue
        key, number = step.split("=")
        value = int(number).to_bytes(4, "big").ljust(VALUE_BYTES, b"\0") if number else None
        for topic in topics.split(","):
            producer.produce(topic, value, key, on_delivery=check_report)
        producer.flush()


main(*sys.argv[1:])
