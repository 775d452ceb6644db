"""steady_producer.py BROKER RATE SECONDS: prints the latency of a default producer for each sixth of that time.

It sends RATE keyed records a second to the topic `load`, and fails unless each is acknowledged at its own offset.
"""

import sys
import time
from functools import partial
from statistics import quantiles

from confluent_kafka import KafkaError, Message, Producer

TOPIC, VALUE = "load", bytes(1000)
PARTS = 6
FLUSH_SECONDS = 60


def main(broker: str, rate: int, seconds: float) -> None:
    producer = Producer({"bootstrap.servers": broker})
    producer.list_topics(TOPIC, timeout=FLUSH_SECONDS)
    latencies: list[list[float]] = [[] for _ in range(PARTS)]
    positions: set[int] = set()
    count, part_seconds, start = round(rate * seconds), seconds / PARTS, time.monotonic()

    def report(sent: float, error: KafkaError | None, message: Message) -> None:
        if error:
            sys.exit(f"not delivered: {error}")
        latencies[min(int((sent - start) / part_seconds), PARTS - 1)].append(time.monotonic() - sent)
        positions.add(message.offset() << 32 | message.partition())

    for number in range(count):
        while time.monotonic() < start + number / rate:
            producer.poll(0.001)
        producer.produce(TOPIC, VALUE, str(number), on_delivery=partial(report, time.monotonic()))
    producer.flush(FLUSH_SECONDS)

    print("| seconds | records | median | 99th percentile |")
    print("| --- | --- | --- | --- |")
    for index, part in enumerate(latencies):
        percentiles = quantiles(part, n=100)
        figures = f"{len(part):,} | {1000 * percentiles[49]:.0f} ms | {1000 * percentiles[98]:.0f} ms"
        print(f"| {index * part_seconds:g} to {(index + 1) * part_seconds:g} | {figures} |")
    if len(positions) != count:
        sys.exit(f"only {len(positions):,} of {count:,} records were acknowledged at their own offsets")
    print(f"\nAll {count:,} records were acknowledged.")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]))
