"""Starts the clients and group members of one scenario, each with its own log file."""

from itertools import count

from applications import Application, Variant
from client import Client
from kinds import SHORT_LIVED, java, sibling
from members import Group, Member
from process import Process


class Launcher:
    """Calling an instance with a client kind starts such a client."""

    def __init__(self, scenario, commands, address, logs):
        self._scenario, self.commands, self._logs = scenario, commands, logs
        self._numbers = count(1)
        self.address = address

    def __call__(self, kind):
        return Client(kind, self.commands[kind], self.address, self.log(kind.name))

    def group(self, kind, name, protocol="classic", configs=None):
        """Creates a group of this client kind. `configs` maps a protocol to its members' NAME=VALUE configs."""

        def start(protocol):
            log = self.log(f"member-{next(self._numbers)}")
            return Member(
                kind, self.commands[kind], name, protocol, self.address, log, (configs or {}).get(protocol, ())
            )

        return Group(start, protocol)

    def application(self, variant: Variant, producers: int = 1, topic: str | None = None) -> Application:
        command, topic = sibling(self.commands[variant.kind], "application"), topic or variant.topic
        return Application(variant, topic, command, self.address, self.log(topic), producers)

    def java(self, program, *arguments, options=SHORT_LIVED):
        """Starts a Java program, Kafka's or one in ../java, by the name of its class."""
        log = self.log(f"{program.rpartition('.')[2]}-{next(self._numbers)}")
        return Process(program, java(program, *arguments, options=options), log)

    def log(self, name):
        return self._logs / f"{self._scenario}.{name}.log"
