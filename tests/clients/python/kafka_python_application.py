"""An application with the default settings of kafka-python."""

import logging
import sys
from collections.abc import Callable

from application import Record, execute, report_delivery
from kafka import KafkaConsumer, KafkaProducer


class KafkaPython:
    def __init__(self, broker: str) -> None:
        self._broker = broker
        self._producer = KafkaProducer(bootstrap_servers=broker)

    def send(self, topic: str, key: bytes, value: bytes) -> None:
        delivery = self._producer.send(topic, value, key)
        delivery.add_callback(lambda _: report_delivery(value, None))
        delivery.add_errback(lambda error: report_delivery(value, error))

    def subscribe(self, topic: str) -> Callable[[], list[Record]]:
        consumer = KafkaConsumer(topic, bootstrap_servers=self._broker, group_id=topic, auto_offset_reset="earliest")
        return lambda: [(it.key, it.value) for records in consumer.poll(timeout_ms=1000).values() for it in records]


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    execute(KafkaPython(sys.argv[1]))
