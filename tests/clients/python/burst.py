"""burst.py BROKER TOPIC PRODUCERS PARTITIONS: idempotent producers each send two large records to each partition.

All send at once. The key of each delivered record is printed, and a failure ends the program.
"""

import sys

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

VALUE = bytes(900_000)


def print_report(error: KafkaError | None, message: Message) -> None:
    if error:
        sys.exit(f"not delivered: {error}")
    print(message.key().decode())


def main(broker: str, topic: str, count: int, partitions: int) -> None:
    admin = AdminClient({"bootstrap.servers": broker})
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result()
    producers = [Producer({"bootstrap.servers": broker, "enable.idempotence": True}) for _ in range(count)]
    for number, producer in enumerate(producers):
        for record in range(2):
            for partition in range(partitions):
                key = f"{number}/{partition}/{record}"
                producer.produce(topic, VALUE, key, partition, on_delivery=print_report)
    for producer in producers:
        producer.flush()


main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4]))
