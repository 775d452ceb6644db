"""Applications with a client's default settings: what they are told to send, and what they report.

An application prints `done` when it has started, and after each command. It reports each record as `delivered NUMBER`
or `failed NUMBER REASON`. Its consumer prints `read NUMBER` and `error REASON`. The number of a tombstone is its key.

    send TOPIC FROM COUNT SIZE KEYS              values of that size, which begin with their numbers;
                                                 the key is the number modulo KEYS
    subscribe TOPIC                              consumes from now on, in a group that is named like the topic
    purge                                        gives up the records that are not in flight; confluent-kafka only
    commit TOPIC PARTITIONS COUNT                commits the offsets 1 to COUNT of all partitions side by side, without
                                                 joining that group, and reports each error; kafka-go only
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from client import COMMAND_SECONDS, Failed
from kinds import AIOKAFKA, CONFLUENT, FRANZ_GO, JAVA, KAFKA_GO, KAFKA_PYTHON, KAFKAJS, SARAMA, Kind
from process import Process

DEFAULT, IDEMPOTENT, NO_ACKS = "default", "idempotent", "acks=0"
# With idempotence, and a `message.timeout.ms` of 30 seconds.
EXPIRING = "expiring"
# The size of an ordinary record's value.
SMALL = 100
MANY_KEYS = 1_000_000


@dataclass(frozen=True)
class Variant:
    """A client, with its defaults or with one setting."""

    kind: Kind
    mode: str = DEFAULT

    @property
    def name(self) -> str:
        return self.kind.name if self.mode == DEFAULT else f"{self.kind.name}, {self.mode}"

    @property
    def topic(self) -> str:
        return f"{self.kind.name}-{self.mode.replace('=', '-')}"

    @property
    def is_idempotent(self) -> bool:
        return self.mode in (IDEMPOTENT, EXPIRING) or self.kind in (JAVA, FRANZ_GO, KAFKA_PYTHON)

    @property
    def is_acknowledged(self) -> bool:
        return self.mode != NO_ACKS and self.kind != KAFKA_GO


VARIANTS = [
    Variant(JAVA),
    Variant(CONFLUENT),
    Variant(CONFLUENT, IDEMPOTENT),
    Variant(CONFLUENT, EXPIRING),
    Variant(CONFLUENT, NO_ACKS),
    Variant(FRANZ_GO),
    Variant(SARAMA),
    Variant(SARAMA, IDEMPOTENT),
    Variant(KAFKA_GO),
    Variant(KAFKA_PYTHON),
    Variant(AIOKAFKA),
    Variant(AIOKAFKA, IDEMPOTENT),
    Variant(KAFKAJS),
    Variant(KAFKAJS, IDEMPOTENT),
]


class Application:
    """Processes that each have a producer for one topic. The first may also have a consumer.

    Records are numbered in the order in which they are sent, and each value begins with its number.
    """

    def __init__(
        self, variant: Variant, topic: str, command: list[str], address: str, log: Path, producers: int
    ) -> None:
        self.variant, self.topic, self.is_subscribed = variant, topic, False
        # By record: the index of its process.
        self.senders: list[int] = []
        self.delivered: set[int] = set()
        self.failed: dict[int, str] = {}
        self._removed = 0
        self.read: list[int] = []
        self.errors: list[str] = []
        self._processes = [Process(variant.name, [*command, address, variant.mode], log) for _ in range(producers)]
        # Each process prints `done` when it has started, and after each command.
        self._pending = producers
        self.require("has started", lambda: self.is_idle)

    @property
    def sent(self) -> int:
        return len(self.senders)

    @property
    def is_idle(self) -> bool:
        """Whether all commands have returned. Some clients block in a send."""
        return self._pending == 0

    @property
    def unreported(self) -> int:
        return self.sent - len(self.delivered) - len(self.failed) - self._removed

    def inherit(self, numbers: Sequence[int]) -> None:
        """The topic has these records of another producer. The ones between them are aborted or compacted."""
        self.senders = [len(self._processes)] * (numbers[-1] + 1)
        self.delivered = set(numbers)
        self._removed = self.sent - len(numbers)

    def send(self, count: int, size: int = SMALL, keys: Sequence[int] = (MANY_KEYS,)) -> None:
        """Makes each producer send this many records. The producers take turns with these numbers of distinct keys."""
        for index, process in enumerate(self._processes):
            self._command(process, "send", self.topic, self.sent, count, size, keys[index % len(keys)])
            self.senders += [index] * count

    def subscribe(self) -> None:
        self._command(self._processes[0], "subscribe", self.topic)
        self.is_subscribed = True

    def commit(self, partitions: int, count: int) -> None:
        self._command(self._processes[0], "commit", self.topic, partitions, count)

    def purge(self) -> None:
        self._command(self._processes[0], "purge")

    def wait(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Takes in what the application reports, until the condition holds. Returns whether it did in time."""
        deadline = time.monotonic() + seconds
        while True:
            for process in self._processes:
                for line in process.lines_so_far():
                    self._note(line)
            if condition():
                return True
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)

    def require(self, what: str, condition: Callable[[], bool], seconds: float = COMMAND_SECONDS) -> None:
        if not self.wait(condition, seconds):
            errors = [*self.failed.values(), *self.errors][:1]
            raise Failed(f"not in time: {self.variant.name} {what}; {errors or self._processes[0].last_output()}")

    def kill(self) -> None:
        for process in self._processes:
            process.kill()

    def _command(self, process: Process, *words: object) -> None:
        process.send_line(" ".join(map(str, words)))
        self._pending += 1

    def _note(self, line: str) -> None:
        match line.split(" "):
            case ["done"]:
                self._pending -= 1
            case ["delivered", number]:
                self.delivered.add(int(number))
            case ["failed", number, *reason]:
                self.failed[int(number)] = " ".join(reason)
            case ["read", number]:
                self.read.append(int(number))
            case ["error", *reason]:
                self.errors.append(" ".join(reason))
            case _:
                raise Failed(f"{self.variant.name} has printed {line!r}")
