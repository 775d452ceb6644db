"""churn.py BROKER SECONDS tidy|abandon: begins a round of new clients each second, and prints the number of rounds."""

import socket
import struct
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

LASTING = "lasting"
PARTITIONS, RECORDS, VALUE = 3, 30, bytes(200)
RETENTION = {"retention.ms": "20000", "segment.ms": "10000"}
COMPACTION = {"cleanup.policy": "compact", "delete.retention.ms": "10000", "segment.ms": "1000"}
# How many rounds run at once, at most.
THREADS = 8
TRANSACTIONAL_IDS = 60
TIMEOUT_SECONDS = 60
# A broker remembers up to 100,000 senders, so with this many in a round that table is full within four minutes.
SENDERS = 500
END_TXN = 26


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise RuntimeError(f"not delivered: {error}")


def write(producer: Producer, topics: list[str]) -> None:
    for topic in topics:
        for number in range(RECORDS):
            producer.produce(topic, VALUE, str(number % 10), number % PARTITIONS, on_delivery=check_delivery)
    if producer.flush(TIMEOUT_SECONDS):
        raise TimeoutError(f"records for {topics} are not delivered")


def wait(futures: dict[str, Future]) -> None:
    for future in futures.values():
        future.result(TIMEOUT_SECONDS)


def end_unknown_transactions(broker: str, number: int) -> None:
    """Each request has a new sender, at far less cost than a client."""
    host, port = broker.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection:
        for producer_id in range(number * SENDERS, (number + 1) * SENDERS):
            request = struct.pack(">hhihh7sqh?", END_TXN, 0, 0, -1, 7, b"unknown", producer_id, 0, False)
            connection.sendall(struct.pack(">i", len(request)) + request)
        with connection.makefile("rb") as responses:
            for _ in range(SENDERS):
                _size, _correlation_id, _throttle_ms, error = struct.unpack(">iiih", responses.read(14))
                if error != KafkaError.INVALID_PRODUCER_ID_MAPPING:
                    raise RuntimeError(f"the end of an unknown transaction has the error {error}")


def run_round(common: dict[str, str], steady: Producer, number: int, abandons: bool) -> None:
    name, admin = f"churn-{number}", AdminClient(common)
    wait(admin.create_topics([NewTopic(name, PARTITIONS, 1, config=RETENTION if number % 3 else COMPACTION)]))
    topics = [name, LASTING] if abandons else [name]
    write(steady, [LASTING])
    write(Producer(common | {"enable.idempotence": True}), topics)

    group = {"group.id": name, "group.protocol": "consumer" if number % 2 else "classic"}
    consumer = Consumer(common | group | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(topics)
    record = consumer.poll(TIMEOUT_SECONDS)
    if record is None or record.error():
        raise RuntimeError(f"{name} has read no record: {record and record.error()}")
    consumer.commit(record, asynchronous=False)

    copier = Producer(common | {"transactional.id": f"copier-{number if abandons else number % TRANSACTIONAL_IDS}"})
    copier.init_transactions(TIMEOUT_SECONDS)
    for end in copier.abort_transaction, copier.commit_transaction:
        copier.begin_transaction()
        write(copier, [name, LASTING])
        positions = consumer.position(consumer.assignment())
        copier.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
        end(TIMEOUT_SECONDS)
    consumer.close()
    end_unknown_transactions(common["bootstrap.servers"], number)
    if not abandons:
        wait(admin.delete_consumer_groups([name]))
    wait(admin.delete_topics([name]))


def main(broker: str, seconds: int, abandons: bool) -> None:
    common = {"bootstrap.servers": broker, "log_level": "3"}
    admin, steady = AdminClient(common), Producer(common | {"enable.idempotence": True})
    wait(admin.create_topics([NewTopic(LASTING, PARTITIONS, 1, config=RETENTION)]))
    start, rounds = time.monotonic(), []
    with ThreadPoolExecutor(THREADS) as threads:
        while time.monotonic() < start + seconds:
            if len(rounds) >= THREADS:
                rounds[-THREADS].result()
            rounds.append(threads.submit(run_round, common, steady, len(rounds), abandons))
            time.sleep(max(0, start + len(rounds) - time.monotonic()))
    for it in rounds:
        it.result()
    print(len(rounds))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3] == "abandon")
