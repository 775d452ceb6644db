"""A member of a consumer group, using confluent-kafka."""

import json
import sys

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions

import member


class Member:
    def __init__(self, group, protocol, broker, *configs):
        self._group = group
        self._broker = {"bootstrap.servers": broker}
        self._statistics = {"brokers": {}}
        self._consumer = Consumer(
            {
                **self._broker,
                "group.id": group,
                "group.protocol": protocol,
                "auto.offset.reset": "earliest",
                "stats_cb": self._keep_statistics,
                **dict(config.split("=", 1) for config in configs),
            }
        )

    def _keep_statistics(self, text: str) -> None:
        self._statistics = json.loads(text)

    def fetch_count(self) -> int:
        return sum(broker["req"]["Fetch"] for broker in self._statistics["brokers"].values())

    def subscribe(self, topics):
        self._consumer.subscribe(topics)

    def match(self, patterns):
        """This client treats a topic name that starts with ^ as a regular expression."""
        self._consumer.subscribe(["^" + pattern for pattern in patterns])

    def poll(self, timeout_ms):
        for message in self._consumer.consume(num_messages=500, timeout=timeout_ms / 1000):
            if message.error():
                print(f"{message.topic()}-{message.partition()}: {message.error()}", file=sys.stderr)
            else:
                yield message.topic(), message.partition(), message.offset(), message.value()

    def assignment(self):
        return ((partition.topic, partition.partition) for partition in self._consumer.assignment())

    def commit(self, offset: int) -> list[tuple[str, int]]:
        offsets = [TopicPartition(*partition, offset) for partition in self.assignment()]
        results = self._consumer.commit(offsets=offsets, asynchronous=False)
        return [(it.topic, it.partition) for it in results if it.error is None]

    def grow(self, topic, partitions):
        admin = AdminClient(self._broker)
        for future in admin.create_partitions([NewPartitions(topic, partitions)]).values():
            future.result(timeout=30)

    def state(self) -> str:
        admin = AdminClient(self._broker)
        return admin.describe_consumer_groups([self._group])[self._group].result(timeout=30).state.name

    def close(self):
        self._consumer.close()


if __name__ == "__main__":
    member.execute(Member(*sys.argv[1:]))
