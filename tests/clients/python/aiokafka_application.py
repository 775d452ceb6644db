"""An application with the default settings of aiokafka, whose event loop has a thread of its own."""

import asyncio
import logging
import sys
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from application import Record, execute, report_delivery


async def started[Client: (AIOKafkaConsumer, AIOKafkaProducer)](create: Callable[[], Client]) -> Client:
    """A client must be created in its event loop."""
    client = create()
    await client.start()
    return client


class Aiokafka:
    def __init__(self, broker: str, mode: str) -> None:
        self._broker, self._loop = broker, asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        create = partial(AIOKafkaProducer, bootstrap_servers=broker, enable_idempotence=mode == "idempotent")
        self._producer = self._run(started(create))

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def send(self, topic: str, key: bytes, value: bytes) -> None:
        async def send() -> None:
            delivery = await self._producer.send(topic, value, key)
            delivery.add_done_callback(lambda _: report_delivery(value, delivery.exception()))

        self._run(send())

    def subscribe(self, topic: str) -> Callable[[], list[Record]]:
        configs = {"bootstrap_servers": self._broker, "group_id": topic, "auto_offset_reset": "earliest"}
        consumer = self._run(started(partial(AIOKafkaConsumer, topic, **configs)))

        def poll() -> list[Record]:
            record = self._run(consumer.getone())
            return [(record.key, record.value)]

        return poll


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    execute(Aiokafka(*sys.argv[1:]))
