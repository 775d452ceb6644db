"""A member of a consumer group, using kafka-python."""

import logging
import sys

import member
from kafka_python_closing import Consumer


class Member:
    def __init__(self, group, _, broker):
        self._consumer = Consumer(bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest")

    def subscribe(self, topics):
        self._consumer.subscribe(topics)

    def poll(self, timeout_ms):
        for records in self._consumer.poll(timeout_ms=timeout_ms).values():
            for record in records:
                yield record.topic, record.partition, record.offset, record.value

    def assignment(self):
        return ((partition.topic, partition.partition) for partition in self._consumer.assignment())

    def close(self):
        self._consumer.close()


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    member.execute(Member(*sys.argv[1:]))
