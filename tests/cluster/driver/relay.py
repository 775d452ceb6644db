"""Processes of `tests/cluster/relay`: the floor for the cost of a batch."""

import json
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import wire
from process import Process
from programs import ROOT

MODES = "push", "pull"
# The default of the producer's `max.in.flight.requests.per.connection`.
IN_FLIGHT = 5


def build_baseline(name: str) -> Path:
    """Builds a program of the package: `relay` or `codec`."""
    command = "cargo", "build", "--locked", "--release", "--package=relay", "--example", name, "--message-format=json"
    messages = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    return Path(next(it["executable"] for it in map(json.loads, messages) if it.get("executable")))


def send_pipelined(connection: socket.socket, requests: Iterable[bytes], receive: Callable[[], object]) -> None:
    """Sends requests as a producer does, and calls `receive` once for each."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_flight = 0
    for request in requests:
        if in_flight == IN_FLIGHT:
            receive()
            in_flight -= 1
        connection.sendall(request)
        in_flight += 1
    for _ in range(in_flight):
        receive()


class Relays:
    """A leader with its followers, and a connection to it."""

    def __init__(self, program: Path, mode: str, directory: Path, followers: int = 2) -> None:
        # The leader is the first.
        self.processes: list[Process] = []

        def start(*ports: str) -> str:
            path = directory / f"relay-{mode}-{followers}-{len(self.processes)}"
            command = [str(program), mode, str(path), *ports]
            self.processes.insert(0, Process(path.name, command, path.with_suffix(".log")))
            return self.processes[0].until(time.monotonic() + 60)

        ports = [start() for _ in range(followers)]
        self._leader = socket.create_connection(("127.0.0.1", int(start(*ports))), 60)

    def send(self, batches: Iterable[bytes]) -> None:
        send_pipelined(self._leader, batches, lambda: wire.receive(self._leader, 8))
