"""timed_producers.py BROKER PRODUCERS PARTITIONS batch|wait SECONDS: prints the records a second of all producers.

They write to the topic `load`. With `wait`, each waits for the acknowledgement of a record before it sends the next.
"""

import sys
import time
from multiprocessing import Pool

from confluent_kafka import KafkaError, Message, Producer

TOPIC, VALUE = "load", bytes(1000)


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise RuntimeError(f"not delivered: {error}")


def produce(broker: str, number: int, partitions: int, waits: bool, seconds: float) -> float:
    producer = Producer({"bootstrap.servers": broker, "on_delivery": check_delivery})
    # The first records wait for the connection and the metadata.
    for partition in range(partitions):
        producer.produce(TOPIC, VALUE, partition=partition)
    producer.flush()
    count, start = 0, time.monotonic()
    while time.monotonic() < start + seconds:
        if waits:
            producer.produce(TOPIC, VALUE, partition=(number + count) % partitions)
            # It ignores `linger.ms`.
            producer.flush()
        else:
            producer.produce(TOPIC, VALUE)
            # librdkafka's queue takes 100,000 records.
            while len(producer) > 50_000:
                producer.poll(0.001)
        count += 1
    producer.flush()
    return count / (time.monotonic() - start)


def main(broker: str, count: int, partitions: int, waits: bool, seconds: float) -> None:
    with Pool(count) as pool:
        print(sum(pool.starmap(produce, [(broker, number, partitions, waits, seconds) for number in range(count)], 1)))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4] == "wait", float(sys.argv[5]))
