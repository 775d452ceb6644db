"""An application with the default settings of confluent-kafka, which are librdkafka's."""

import sys
import threading
from collections.abc import Callable, Iterator

from confluent_kafka import Consumer, KafkaException, Producer

from application import Record, execute, report_delivery

MODES = {
    "default": {},
    "idempotent": {"enable.idempotence": True},
    "expiring": {"enable.idempotence": True, "message.timeout.ms": 30_000},
    "hasty": {"enable.idempotence": True, "message.timeout.ms": 3_000},
    "acks=0": {"acks": 0},
    "plain": {"enable.idempotence": False},
    **{it: {"enable.idempotence": True, "compression.type": it} for it in ("gzip", "snappy", "lz4", "zstd")},
}


class Confluent:
    def __init__(self, broker: str, mode: str) -> None:
        self._configs = {"bootstrap.servers": broker}
        self._producer = Producer(self._configs | MODES[mode])
        threading.Thread(target=self._serve_reports, daemon=True).start()

    def _serve_reports(self) -> None:
        while True:
            self._producer.poll(1)

    def send(self, topic: str, key: bytes, value: bytes) -> None:
        self._producer.produce(topic, value, key, on_delivery=lambda error, _: report_delivery(value, error))

    def purge(self) -> None:
        """Gives up the records that are not in flight."""
        self._producer.purge(in_flight=False)

    def subscribe(self, topic: str) -> Callable[[], Iterator[Record]]:
        consumer = Consumer(self._configs | {"group.id": topic, "auto.offset.reset": "earliest"})
        consumer.subscribe([topic])

        def poll() -> Iterator[Record]:
            if (message := consumer.poll(1)) is None:
                return
            if message.error():
                raise KafkaException(message.error())
            yield message.key(), message.value()

        return poll


if __name__ == "__main__":
    library = Confluent(*sys.argv[1:])
    execute(library, library.purge)
