"""The clients of one scenario and the members of its groups, each with a log of its own."""

from itertools import count

from client import Client
from kinds import SHORT_LIVED, java
from members import Group, Member
from process import Process


class Stage:
    """Called with a kind of client it connects one."""

    def __init__(self, scenario, commands, address, logs):
        self._scenario, self._commands, self._logs = scenario, commands, logs
        self._numbers = count(1)
        self.address = address

    def __call__(self, kind):
        return Client(kind, self._commands[kind], self.address, self.log(kind.name))

    def group(self, kind, name, protocol="classic", configs=None):
        """A group of such clients. Its configs by protocol, each NAME=VALUE, are passed on to the members."""

        def start(protocol):
            log = self.log(f"member-{next(self._numbers)}")
            return Member(
                kind, self._commands[kind], name, protocol, self.address, log, (configs or {}).get(protocol, ())
            )

        return Group(start, protocol)

    def java(self, program, *arguments, options=SHORT_LIVED):
        """Starts a Java program, one of Kafka's or of those beside the client's, by the name of its class."""
        log = self.log(f"{program.rpartition('.')[2]}-{next(self._numbers)}")
        return Process(program, java(program, *arguments, options=options), log)

    def log(self, name):
        return self._logs / f"{self._scenario}.{name}.log"
