"""kafka-python's consumer and admin client, without a race in their `close`.

In 3.0.12 it closes the sockets on the caller's thread while the I/O thread still runs. If a response arrives just then,
that thread logs a traceback. With the thread stopped first, `close` sends its last requests itself.
"""

from kafka import KafkaAdminClient, KafkaConsumer


class Consumer(KafkaConsumer):
    def close(self) -> None:
        self._net.stop()
        super().close()


class AdminClient(KafkaAdminClient):
    def close(self) -> None:
        self._net.stop()
        super().close()
