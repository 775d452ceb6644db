"""What the applications in Python share: their commands and their output, which ../driver/applications.py describes."""

import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import Protocol

# A key and a value.
Record = tuple[bytes, bytes | None]

_output = threading.Lock()


class Library(Protocol):
    def send(self, topic: str, key: bytes, value: bytes) -> None:
        """Hands a record to the producer, which calls `report_delivery` later."""

    def subscribe(self, topic: str) -> Callable[[], Iterable[Record]]:
        """Joins a group that is named like the topic. Returns a function that polls for records."""


def _say(*words: object) -> None:
    with _output:
        print(" ".join(map(str, words)).replace("\n", " "), flush=True)


def _number(value: bytes) -> int:
    return int.from_bytes(value[:4], "big")


def report_delivery(value: bytes, error: object) -> None:
    if error is None:
        _say("delivered", _number(value))
    else:
        _say("failed", _number(value), repr(error))


def _send(library: Library, topic: str, numbers: range, size: int, keys: int) -> None:
    for number in numbers:
        value = number.to_bytes(4, "big").ljust(size, b"\0")
        try:
            library.send(topic, str(number % keys).encode(), value)
        except Exception as error:  # The driver judges each error.
            report_delivery(value, error)


def _consume(library: Library, topic: str) -> None:
    poll = library.subscribe(topic)
    while True:
        try:
            for key, value in poll():
                _say("read", key.decode() if value is None else _number(value))
        except Exception as error:  # The driver judges each error.
            _say("error", repr(error))
            time.sleep(1)


def execute(library: Library, purge: Callable[[], None] | None = None) -> None:
    _say("done")
    for line in sys.stdin:
        match line.split():
            case ["send", topic, start, count, size, keys]:
                _send(library, topic, range(int(start), int(start) + int(count)), int(size), int(keys))
            case ["subscribe", topic]:
                threading.Thread(target=_consume, args=(library, topic), daemon=True).start()
            case ["purge"] if purge:
                purge()
            case _:
                raise ValueError(f"unknown command {line}")
        _say("done")
