"""The programs on `[::1]`, and on a name with both IP versions."""

import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import hosts
import standalone
from client import Batch, Client, Failed
from kinds import JAVA, KAFKA_PYTHON, WORK, Kind
from launcher import Launcher
from ports import free_ports
from process import Process
from programs import Missing, build, run
from report import Report
from scenarios import consume

WAIT_SECONDS = 60
LOOPBACKS = "[::1]", "127.0.0.1"


class Machine:
    """Starts programs for which `localhost` is `::1` and then `127.0.0.1`. Clients connect to `host`."""

    def __init__(self, log: Path, host: str) -> None:
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError as error:
            raise Missing(f"this machine lacks ::1: {error}") from error
        self.log, self.directory = log, Path(hosts.directory(WORK, "addresses"))
        self.directory.mkdir()
        library, source = self.directory / "localhost.so", Path(__file__).with_name("localhost.c")
        run("cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", str(library), str(source))
        self.prefix = ["env", f"LD_PRELOAD={library}"]
        (self.port,) = free_ports(1)
        self.address = f"{host}:{self.port}"

    def start(self, *command: object) -> Process:
        return Process(str(command[0]), [*self.prefix, *map(str, command)], self.log, is_server=True)

    def output(self, *command: object, until: str = "") -> str:
        """Repeats a command until its output has this pattern, or the time is up."""
        deadline, arguments = time.monotonic() + WAIT_SECONDS, [*self.prefix, *map(str, command)]
        while True:
            try:
                ended = subprocess.run(arguments, capture_output=True, text=True, timeout=WAIT_SECONDS)
            except subprocess.TimeoutExpired as error:
                raise Failed(error) from None
            if re.search(until, output := ended.stdout + ended.stderr) or time.monotonic() > deadline:
                return output
            time.sleep(0.2)

    def check(self, report: Report, what: str, pattern: str, *command: object) -> None:
        output = self.output(*command, until=pattern)
        report.check(what, re.search(pattern, output), output)

    def stop(self) -> None:
        """Does nothing: the programs are killed when the scenario ends."""


def run_scenarios(run_scenario: Callable[..., None], kinds: Iterable[Kind], broker: Path) -> None:
    """Java's client and kafka-python on `[::1]`, and on a name with both IP versions, as are two quorums. It needs `cc`
    and `::1`.
    """
    if clients := [kind for kind in kinds if kind in (JAVA, KAFKA_PYTHON)]:
        run_scenario("addresses-name", on_name, clients, broker, flags=["localhost"], start=Machine)
        run_scenario("addresses-ipv6", on_ipv6, clients, broker, flags=["[::1]"], start=Machine)
    run_scenario("addresses-quorums", quorums, flags=["localhost"], start=Machine)


def on_name(report: Report, machine: Machine, launcher: Launcher, kinds: list[Kind], broker: Path) -> None:
    """For such a name Java tries only IPv4, and kafka-python starts with IPv6."""
    address = start_broker(machine, broker, machine.address)
    report.check("the broker prints the name's first address", address == f"[::1]:{machine.port}", address)
    round_trips(report, machine, launcher, kinds, machine.address, "the broker")


def on_ipv6(report: Report, machine: Machine, launcher: Launcher, kinds: list[Kind], broker: Path) -> None:
    round_trips(report, machine, launcher, kinds, start_broker(machine, broker, f"::1:{machine.port}"), "the broker")

    (port,) = free_ports(1)
    diskless, address = standalone.program("diskless"), f"[::1]:{port}"
    listening(machine.start(diskless, "--store", machine.directory / "a", "--listen", address, "--advertised", address))
    round_trips(report, machine, launcher, kinds, address, "diskless")

    listening(machine.start(diskless, "--store", machine.directory / "b", "--listen=[::1]:0", "--advertised=[::]:1"))
    report.check("diskless warns of a wildcard", "[::] is a wildcard" in machine.log.read_text())


def start_broker(machine: Machine, broker: Path, address: str) -> str:
    file = machine.directory / "server.properties"
    file.write_text(f"listeners=PLAINTEXT://{address}\nadvertised.listeners=PLAINTEXT://{address}\n")
    return listening(machine.start(broker, file, "--in-memory"))


def listening(server: Process) -> str:
    """The first address that a server prints."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (line := server.until(deadline)).startswith("listening on "):
        pass
    return line.removeprefix("listening on ")


def round_trips(
    report: Report, machine: Machine, launcher: Launcher, kinds: list[Kind], address: str, server: str
) -> None:
    for kind in kinds:
        client = Client(kind, [*machine.prefix, *launcher.commands[kind]], address, launcher.log(kind.name))
        batch = Batch(kind.name, 1, 0, 10, "record")
        client.do("create", batch.topic, batch.partitions)
        batch.produced_by(client)
        client.do("assign", f"{batch.topic}:1")
        consume(report, f"consumes what it has produced to {server} on {address}", client, batch)
        client.quit()


def quorums(report: Report, machine: Machine, _: Launcher) -> None:
    controllers(report, machine)
    server, data = build("kraft_server"), machine.directory / "server"
    machine.start(server, "join", "demo", 1, machine.address, data, machine.address)
    for host in LOOPBACKS:
        what = f"kraft_server responds on {host}, and advertises its name"
        machine.check(report, what, f"1@{machine.address}:", server, "describe", f"{host}:{machine.port}")


def controllers(report: Report, machine: Machine) -> None:
    """The voters have stored `::1`, as `--listen localhost:N` makes them. On IPv4 alone they would elect no leader."""
    controller, ports = build("controller"), dict(enumerate(free_ports(3), 1))
    voters = ",".join(f"{node}@[::1]:{port}:{'BCD'[node - 1] * 21}A" for node, port in ports.items())
    for node, port in ports.items():
        command = controller, "--id", node, "--data-dir", machine.directory / str(node), "--listen", f"localhost:{port}"
        machine.output(*command, "--format", "--cluster-id=demo", "--initial-controllers", voters)
        listening(machine.start(*command))
    # Each voter replaces Java's spelling of its address with the one that it advertises.
    advertised = r"\n.*".join(f"CONTROLLER://::1:{port}" for port in ports.values())
    what = "the controllers elect a leader, and advertise ::1"
    machine.check(report, what, advertised, controller, "--status", f"::1:{ports[1]}")
    for host in LOOPBACKS:
        nodes = ",".join(f"{host}:{port}" for port in ports.values())
        what = f"each controller responds on {host}"
        machine.check(report, what, r"(.*: leader \d\n){3}", controller, "--status", nodes)
    what = "observer reaches a controller at [::1]"
    machine.check(report, what, "another cluster id", build("observer"), "other", f"[::1]:{ports[1]}")
