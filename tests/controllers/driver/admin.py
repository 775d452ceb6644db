"""Kafka's Admin client, for frequent requests. It reports errors by the class of their exception."""

import time
from dataclasses import dataclass

import java
from process import Process, Silent

COMMAND_SECONDS = 40


class Refused(Exception):
    """An Admin call has failed. `error` is the class name of its exception."""

    def __init__(self, command, error, message):
        super().__init__(f"{command}: {error} {message}")
        self.error = error


@dataclass(frozen=True)
class Quorum:
    leader: int
    epoch: int
    high_watermark: int
    # By replica id: the directory id (`voters`, `observers`), the log end offset and the last fetch time.
    voters: dict
    observers: dict
    ends: dict
    fetched: dict


class Admin:
    def __init__(self, addresses, log):
        self._process = Process("the Admin client", java.command("Quorum", ",".join(addresses), level="warn"), log)
        self._early = []

    def quorum(self):
        """The leader's description of the quorum."""
        words = [line.split(" ") for line in self._do("describe")]
        leader, epoch, high_watermark = map(int, words[0][1:])
        of = {kind: {int(w[1]): w[2] for w in words if w[0] == kind} for kind in ("voter", "observer")}
        ends = {int(w[1]): int(w[3]) for w in words[1:]}
        fetched = {int(w[1]): int(w[4]) for w in words[1:]}
        return Quorum(leader, epoch, high_watermark, of["voter"], of["observer"], ends, fetched)

    def add(self, identity, endpoint=None, cluster=None):
        self._do("add", identity.id, identity.directory, endpoint or identity.endpoint, *([cluster] if cluster else []))

    def begin_remove(self, identity):
        self._process.send_line(f"remove {identity.id} {identity.directory}")

    def remove(self, identity, cluster=None):
        self._do("remove", identity.id, identity.directory, *([cluster] if cluster else []))

    def register(self, identity):
        """Registers a node with the leader. A node without a metadata image does not register itself."""
        self._do("register", identity.id, identity.endpoint)

    def begin_write(self, text, records=1, size=0):
        """Starts writing `records` metadata records of `size` bytes each. `finish` waits until they are committed."""
        self._process.send_line(f"write {records} {size} {text}")

    def finish(self, command="write"):
        lines = []
        deadline = time.monotonic() + COMMAND_SECONDS
        while True:
            line = self._early.pop() if self._early else self._process.until(deadline)
            word, _, rest = line.partition(" ")
            if word == "done":
                return lines
            if word == "failed":
                error, _, message = rest.partition(" ")
                raise Refused(command, error, message)
            lines.append(line)

    def has_response(self, seconds):
        """Whether the pending command succeeds or fails within `seconds`."""
        try:
            self._early.append(self._process.until(time.monotonic() + seconds))
        except Silent:
            return False
        return True

    def _do(self, *words):
        command = " ".join(map(str, words))
        self._process.send_line(command)
        return self.finish(command)

    def kill(self):
        self._process.kill()

    def quit(self):
        self._process.send_line("quit")
        self._process.ended(20)
