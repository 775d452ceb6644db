"""Executes the commands of the scenario `compatibility`, with one kcat process per command."""

import subprocess
import sys
from collections.abc import Iterable

from commands import execute

SECONDS = 100
Values = Iterable[tuple[int, bytes]]


class Client:
    """Writes to partition 0 only, and creates no topics."""

    def __init__(self, kcat: str, broker: str) -> None:
        self._kcat = [kcat, "-b", broker]
        self._codec = "none"
        self._transactional_id = ""
        self._transaction: subprocess.Popen[bytes] | None = None

    def compress(self, codec: str) -> None:
        self._codec = codec

    def _producer(self, topic: str) -> list[str]:
        return [*self._kcat, "-P", "-t", topic, "-p", "0", "-z", self._codec]

    def produce(self, topic: str, values: Values) -> None:
        subprocess.run(self._producer(topic), input=lines(values), check=True, timeout=SECONDS)

    def consume(self, group: str, count: int, topics: list[str]) -> None:
        options = "-X", "auto.offset.reset=earliest", "-c", str(count), "-f", r"record %t %p %o %s\n"
        command = [*self._kcat, *options, "-G", group, *topics]
        subprocess.run(command, stdin=subprocess.DEVNULL, check=True, timeout=SECONDS)

    def open(self, transactional_id: str) -> None:
        self._transactional_id = transactional_id

    def begin(self) -> None:
        """The transaction begins with `send`, which names the topic."""

    def send(self, topic: str, values: Values) -> None:
        command = [*self._producer(topic), "-X", f"transactional.id={self._transactional_id}"]
        self._transaction = subprocess.Popen(command, stdin=subprocess.PIPE)
        self._transaction.stdin.write(lines(values))

    def flush(self) -> None:
        """kcat may buffer the last lines until its input ends."""
        self._transaction.stdin.flush()

    def commit(self) -> None:
        """kcat commits at the end of its input."""
        self._transaction.communicate(timeout=SECONDS)
        if code := self._transaction.returncode:
            raise subprocess.CalledProcessError(code, "kcat")

    def abort(self) -> None:
        """kcat cannot abort reliably, so it is killed, and the next producer with its transactional id aborts."""
        self._transaction.kill()
        self._transaction.wait()
        subprocess.run(self._transaction.args, stdin=subprocess.DEVNULL, check=True, timeout=SECONDS)

    def close_producer(self) -> None:
        if self._transaction:
            self._transaction.kill()

    def close(self) -> None:
        """Nothing stays open between commands."""


def lines(values: Values) -> bytes:
    return b"".join(value + b"\n" for _, value in values)


execute(Client(*sys.argv[1:]))
