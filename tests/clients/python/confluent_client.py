"""Executes the driver's commands with confluent-kafka, whose wheel bundles librdkafka."""

import sys
from collections.abc import Iterable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import commands


class Client:
    def __init__(self, broker):
        self._broker = {"bootstrap.servers": broker}
        self._producer = None
        self._failures = []
        self._codec = "none"
        self._consume("read_uncommitted")

    def _consume(self, isolation):
        self._consumer = Consumer(
            {
                **self._broker,
                "group.id": "unused",  # The client requires a group id, though it never joins the group.
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 20,
                "topic.metadata.refresh.interval.ms": 1000,
                "topic.metadata.propagation.max.ms": 1000,
                "isolation.level": isolation,
            }
        )
        self._assigned = set()

    def create(self, topic, partitions):
        admin = AdminClient(self._broker)
        self._confirm(admin.create_topics([NewTopic(topic, partitions, 1)]))

    def delete(self, topic):
        admin = AdminClient(self._broker)
        self._confirm(admin.delete_topics([topic]))

    def topics(self):
        return AdminClient(self._broker).list_topics(timeout=30).topics

    @staticmethod
    def _confirm(futures):
        for future in futures.values():
            future.result(timeout=30)

    def compress(self, codec: str) -> None:
        self._codec = codec

    def consume(self, group: str, count: int, topics: list[str]) -> None:
        member = Consumer({**self._broker, "group.id": group, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20})
        member.subscribe(topics)
        while count > 0:
            for message in member.consume(num_messages=500, timeout=0.1):
                if message.error():
                    raise KafkaException(message.error())
                print("record", message.topic(), message.partition(), message.offset(), message.value().decode())
                count -= 1
        member.close()

    def copy(self, group: str, protocol: str, source: str, output: str, count: int) -> None:
        member = Consumer(
            {
                **self._broker,
                "group.id": group,
                "group.protocol": protocol,
                # After a re-bootstrap, a classic member of librdkafka 2.16 may never join, also with Apache Kafka.
                "metadata.recovery.strategy": "none" if protocol == "classic" else "rebootstrap",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 20,
            }
        )
        member.subscribe([source])
        while count > 0:
            messages = member.consume(num_messages=500, timeout=0.1)
            if errors := [message.error() for message in messages if message.error()]:
                raise KafkaException(errors[0])
            self.send(output, ((message.partition(), message.value()) for message in messages))
            count -= len(messages)
        self.flush()
        offsets = member.position(member.assignment())
        self._producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), 30)
        # A member that has lost its coordinator closes without leaving, and the next one waits for its session.
        member.committed([TopicPartition(output, 0)], 30)
        member.close()

    def send_offset(self, group: str, topic: str, offset: int) -> None:
        member = Consumer({**self._broker, "group.id": group})
        offsets = [TopicPartition(topic, 0, offset)]
        self._producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), 30)
        member.close()

    def produce(self, topic, values):
        self._deliver(topic, ({"partition": partition, "value": value} for partition, value in values))

    def stamp(self, topic: str, timestamps: list[int]) -> None:
        self._deliver(topic, ({"partition": 0, "value": str(it), "timestamp": it} for it in timestamps))

    def _deliver(self, topic: str, records: Iterable[dict]) -> None:
        failures = []
        producer = Producer({**self._broker, "enable.idempotence": True, "compression.type": self._codec})
        for record in records:
            producer.produce(topic, **record, on_delivery=lambda error, _: error and failures.append(error))
        if producer.flush(30) or failures:
            raise KafkaException(f"not delivered: {failures[:1]}")

    def find(self, topic: str, timestamp: int) -> int:
        (found,) = self._consumer.offsets_for_times([TopicPartition(topic, 0, timestamp)], timeout=30)
        if found.error:
            raise KafkaException(found.error)
        return found.offset

    def open(self, transactional_id):
        configs = {
            **self._broker,
            "enable.idempotence": True,
            "max.in.flight.requests.per.connection": 5,
            "batch.size": 4096,
            "linger.ms": 0,
            "reconnect.backoff.max.ms": 200,
        }
        if transactional_id is not None:
            configs["transactional.id"] = transactional_id
            # After a re-bootstrap, librdkafka 2.16 sends no TxnOffsetCommit to a previously known coordinator.
            configs["metadata.recovery.strategy"] = "none"
        self._producer = Producer(configs)
        self._failures = []
        if transactional_id is not None:
            self._producer.init_transactions(30)

    def send(self, topic, values):
        failures = self._failures
        for partition, value in values:
            record = {"topic": topic, "partition": partition, "value": value}
            record["on_delivery"] = lambda error, _: error and failures.append(error)
            while True:
                try:
                    self._producer.produce(**record)
                    break
                except BufferError:  # The queue is full.
                    self._producer.poll(0.1)

    def flush(self):
        if left := self._producer.flush(100):
            raise KafkaException(f"{left} records are not delivered")
        if self._failures:
            raise KafkaException(f"not delivered: {self._failures[0]}")

    def begin(self):
        self._producer.begin_transaction()

    def commit(self):
        self.flush()
        self._producer.commit_transaction(30)

    def abort(self):
        self._producer.abort_transaction(30)

    def close_producer(self):
        self._producer = None

    def committed(self):
        self._consumer.close()
        self._assigned = set()
        self._consume("read_committed")

    def assign(self, partitions):
        added, removed = partitions - self._assigned, self._assigned - partitions
        if removed:
            self._consumer.incremental_unassign([TopicPartition(*removal) for removal in removed])
        self._consumer.incremental_assign([TopicPartition(*addition, OFFSET_BEGINNING) for addition in added])
        self._assigned = partitions

    def recreated(self, topic):
        """Does nothing: this client gets the new topic id from its metadata, and resets its offsets by itself."""

    def poll(self, timeout_ms):
        for message in self._consumer.consume(num_messages=500, timeout=timeout_ms / 1000):
            if message.error():
                print(f"fetch of {message.topic()}-{message.partition()}: {message.error()}", file=sys.stderr)
            else:
                yield message.topic(), message.partition(), message.offset(), message.value()

    def close(self):
        self._consumer.close()


if __name__ == "__main__":
    commands.execute(Client(sys.argv[1]))
