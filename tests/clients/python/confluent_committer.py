"""Commits offsets of partition 0 with confluent-kafka, in a group that is named like the topic.

    confluent_committer.py BROKER TOPIC

It reads one command a line, and prints `done` or `failed REASON`:

    subscribe                joins the group, and waits for its partitions
    commit OFFSET            waits for the result
    commit-async OFFSET      does not wait
    alter OFFSET             sets the offset as a tool does, with an admin client
"""

import sys

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient


class Committer:
    def __init__(self, broker: str, topic: str) -> None:
        self._broker, self._topic = {"bootstrap.servers": broker}, topic
        self.consumer = Consumer({**self._broker, "group.id": topic, "enable.auto.commit": False})

    def execute(self, words: list[str]) -> None:
        match words:
            case ["subscribe"]:
                self.consumer.subscribe([self._topic])
                while not self.consumer.assignment():
                    self.consumer.poll(0.05)
            case ["commit", offset]:
                _check(self.consumer.commit(offsets=self._at(offset), asynchronous=False))
            case ["commit-async", offset]:
                self.consumer.commit(offsets=self._at(offset))
            case ["alter", offset]:
                admin, request = AdminClient(self._broker), ConsumerGroupTopicPartitions(self._topic, self._at(offset))
                altered = admin.alter_consumer_group_offsets([request])
                _check(altered[self._topic].result(timeout=60).topic_partitions)
            case _:
                raise ValueError(f"unknown command {words}")

    def _at(self, offset: str) -> list[TopicPartition]:
        return [TopicPartition(self._topic, 0, int(offset))]


def _check(partitions: list[TopicPartition]) -> None:
    for partition in partitions:
        if partition.error:
            raise KafkaException(partition.error)


def main() -> None:
    committer = Committer(*sys.argv[1:])
    for line in sys.stdin:
        if (words := line.split()) == ["quit"]:
            break
        try:
            committer.execute(words)
            print("done", flush=True)
        except KafkaException as error:
            print("failed", repr(error), flush=True)
    committer.consumer.close()


if __name__ == "__main__":
    main()
