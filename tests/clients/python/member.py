"""A member of a consumer group: executes the driver's commands, which ../driver/members.py describes."""

import sys


def execute(consumer):
    for line in sys.stdin:
        words = line.split()
        if words == ["quit"]:
            break
        try:
            _execute(consumer, words)
            print("done", flush=True)
        except Exception as error:  # The driver decides whether an error fails the test.
            print("failed", repr(error).replace("\n", " "), flush=True)
    consumer.close()


def _execute(consumer, words):
    match words:
        case ["subscribe", *topics]:
            consumer.subscribe(topics)
        case ["match", *patterns]:
            consumer.match(patterns)
        case ["poll", polls, enough]:
            _poll(consumer, int(polls), int(enough))
        case ["assignment"]:
            for topic, partition in consumer.assignment():
                print("assigned", topic, partition)
        case ["grow", topic, partitions]:
            consumer.grow(topic, int(partitions))
        case ["commit", offset]:
            for topic, partition in consumer.commit(int(offset)):
                print("assigned", topic, partition)
        case ["fetches"]:
            print("found", consumer.fetch_count())
        case ["state"]:
            print("found", consumer.state())
        case _:
            raise ValueError(f"unknown command {words}")


def _poll(consumer, polls, enough):
    records = 0
    for _ in range(polls):
        for topic, partition, offset, value in consumer.poll(timeout_ms=5):
            records += 1
            print("record", topic, partition, offset, value.decode())
        if 0 < enough <= records:
            break
