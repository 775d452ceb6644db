"""A Kafka Streams word count in two instances, during which one instance and the broker are killed."""

import shutil
import time
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from client import Failed
from kinds import JAVA
from launcher import Launcher

# Each line is two words: one of these and a number.
FRUITS = "apple", "cherry", "plum"
LINES = 200
PARTITIONS = 4
SECONDS = 90
GUARANTEES = EXACTLY_ONCE, AT_LEAST_ONCE = "exactly_once_v2", "at_least_once"


class Restored(NamedTuple):
    """The offsets of a changelog's partition that an instance has read, and the records in them."""

    start: int
    end: int
    records: int


class Instance:
    """A process with one application per guarantee. A restart with the same number reuses its state directory."""

    def __init__(self, launcher, number, protocol, guarantees, configs=()):
        directory = state(launcher) / str(number)
        self.process = launcher.java("Words", launcher.address, directory, protocol, *guarantees, *configs)
        self._starting = set(guarantees)
        self.topology = []
        self.restored: dict[str, Restored] = {}

    def await_running(self):
        deadline = time.monotonic() + SECONDS
        while self._starting:
            word, _, rest = self.process.until(deadline).partition(" ")
            if word == "topology":
                self.topology.append(rest)
            elif word == "restored":
                partition, *numbers = rest.split()
                self.restored[partition] = Restored(*map(int, numbers))
            else:
                self._starting.discard(rest)

    def close(self):
        """Closes the applications, and waits for the process to exit."""
        self.process.send_line("close")
        if (code := self.process.ended(SECONDS)) != 0:
            raise Failed(f"close: exit code {code}; {self.process.last_output()}")


def state(launcher: Launcher) -> Path:
    """The directory with the state of a scenario's instances."""
    return launcher.log("state").with_suffix("")


def start(launcher, client, count, protocol, guarantees):
    """Creates the topics, and starts `count` instances without any state."""
    client.do("create", "lines", PARTITIONS)
    for guarantee in guarantees:
        client.do("create", f"counts-{guarantee}", PARTITIONS)
    shutil.rmtree(state(launcher), ignore_errors=True)
    return [Instance(launcher, number, protocol, guarantees) for number in range(count)]


def streams(report, broker, launcher, guarantees=GUARANTEES):
    """Two instances of Kafka Streams count words, at least once and with `exactly_once_v2`, while one of them is
    killed, and then the broker. With exactly-once, each count rises in steps of 1 to the word's total.
    """
    client = launcher(JAVA)
    instances = start(launcher, client, 2, "classic", guarantees)
    for instance in instances:
        instance.await_running()
    count_across_kills(report, broker, client, instances[0], guarantees)
    client.quit()


def count_across_kills(report, broker, client, victim, guarantees):
    """Writes the input in five chunks. Meanwhile one of two instances is killed, and then the broker."""
    counts = {guarantee: defaultdict(list) for guarantee in guarantees}
    exactly = counts[EXACTLY_ONCE]
    client.do("committed")
    client.do("assign", *(f"counts-{guarantee}:{PARTITIONS}" for guarantee in guarantees))
    write(client, 0)
    read(client, counts, lambda: all(counts.values()))
    write(client, 1)
    victim.process.kill()
    write(client, 2)
    # The other instance is taking over the tasks when the broker is killed.
    before = sum(map(len, exactly.values()))
    read(client, counts, lambda: sum(map(len, exactly.values())) > before)
    write(client, 3)
    broker.crash()
    broker.start()
    write(client, 4)
    expected = words(5)
    read(client, counts, lambda: all(reaches(counts[guarantee], expected) for guarantee in guarantees))

    wrong = {word: seen for word, seen in exactly.items() if seen != list(range(1, expected.get(word, 0) + 1))}
    what = f"exactly once: {len(expected)} words, each counted in steps of 1 up to its total"
    detail = f"{len(exactly)} words, {len(wrong)} wrong, the first ones {list(wrong.items())[:3]}"
    report.check(what, not wrong and len(exactly) == len(expected), detail)
    if (at_least := counts.get(AT_LEAST_ONCE)) is not None:
        less = {word: at_least[word][-1:] for word, count in expected.items() if max(at_least[word], default=0) < count}
        report.check("at least once: no word is counted less often than it occurs", not less, list(less.items())[:5])


def write(client, part):
    """Produces one chunk of the input: each fruit with each number."""
    for fruit in FRUITS:
        client.do("produce", "lines", PARTITIONS, part * LINES, LINES, fruit)


def words(parts):
    """Returns how often each word occurs in the first `parts` chunks of the input."""
    numbers = parts * LINES
    return {**dict.fromkeys(FRUITS, numbers), **dict.fromkeys(map(str, range(numbers)), len(FRUITS))}


def reaches(counts, expected):
    return all(counts[word] and max(counts[word]) >= count for word, count in expected.items())


def read(client, counts, holds):
    """Reads counts until `holds()` is true or the timeout elapses."""
    deadline = time.monotonic() + SECONDS
    while not holds():
        if time.monotonic() > deadline:
            return
        for record in client.do("poll", 40, 0):
            word, _, count = record.value.partition("=")
            counts[record.topic.removeprefix("counts-")][word].append(int(count))
