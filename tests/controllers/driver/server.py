"""Processes of the example `kraft_server`: the commands of its guide, then kills and changes of the voters."""

import os
import shutil
import signal
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import count
from pathlib import Path

from cluster import wait
from identity import Identity, identities, new_uuid
from process import Died, Process
from programs import ROOT
from report import Report
from tool import QuorumTool

COMMAND_SECONDS = 90
SETTINGS = ["records_per_snapshot=20", "snapshot_retention_ms=1000", "append_linger_ms=0"]
UNKNOWN = "may or may not be applied"
LEADER_NOT_AVAILABLE = 5


class Servers:
    """Four nodes, of which the first three are the first voters."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program, self.directory, self.cluster = program, directory, new_uuid()
        self.nodes = {it.id: it for it in identities(range(1, 5))}
        self.addresses = ",".join(it.address for it in self.nodes.values())
        self.tool = QuorumTool([self.addresses])
        self.processes: dict[int, Process] = {}
        self.acknowledged: set[str] = set()
        self.unknown: set[str] = set()
        self._names = count()

    def attempt(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = [self.program, *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_SECONDS)

    def run(self, *words: object) -> str:
        ended = self.attempt(*words)
        if ended.returncode != 0:
            raise Died(f"{words[0]} has failed: {ended.stderr.strip()}")
        return ended.stdout.strip()

    def data(self, id: int) -> Path:
        return self.directory / f"node-{id}"

    def format(self, id: int) -> str:
        voter = self.run("format", self.data(id), self.cluster, id, self.nodes[id].address)
        self.nodes[id] = replace(self.nodes[id], directory=voter.rpartition(":")[2])
        return voter

    def start(self, id: int) -> None:
        command = [self.program, "run", self.data(id), self.addresses, *SETTINGS]
        self.processes[id] = Process(f"node {id}", command, self.data(id).with_suffix(".log"), is_server=True)

    def change(self, command: str, node: Identity, repeated: str) -> None:
        """A change that has timed out can take effect, and its retry then gets the error `repeated`."""
        ended = self.attempt(command, self.addresses, node.initial)
        if ended.returncode != 0 and repeated not in ended.stderr:
            raise Died(f"{command} has failed: {ended.stderr.strip()}")

    def write(self) -> None:
        name = str(next(self._names))
        ended = self.attempt("send", self.addresses, "create", name)
        if ended.stdout == "created\n":
            self.acknowledged.add(name)
        elif UNKNOWN in ended.stderr:
            self.unknown.add(name)
        else:
            raise Died(f"a write has ended with: {ended.stdout.strip()} {ended.stderr.strip()}")

    def await_writes(self, more: int) -> None:
        target = len(self.acknowledged) + more
        wait(f"{more} more writes are acknowledged", lambda: len(self.acknowledged) >= target)

    @contextmanager
    def writing(self, report: Report) -> Iterator[None]:
        """A client writes all the time."""
        done = threading.Event()

        def write() -> None:
            try:
                while not done.wait(0.05):
                    self.write()
            except (Died, subprocess.TimeoutExpired) as error:
                report.fail("the client writes", error)

        client = threading.Thread(target=write)
        client.start()
        try:
            yield
        finally:
            done.set()
            client.join()

    def check_topics(self, report: Report, when: str) -> None:
        expected = set(self.acknowledged)

        def read() -> str | None:
            ended = self.attempt("send", self.addresses, "list")
            return None if UNKNOWN in ended.stderr else ended.stdout or ended.stderr

        lost = expected - set(wait("a read has a result", read).split())
        report.check(f"{when}, a read has the {len(expected)} acknowledged writes", not lost, sorted(lost))


def server(report: Report, program: Path, directory: Path) -> None:
    follow_guide(report, program, directory)
    servers = Servers(program, directory)
    voters = ",".join(servers.format(id) for id in (1, 2, 3))
    for id in (1, 2, 3):
        servers.run("bootstrap", servers.data(id), voters)
    servers.start(1)
    send_frames(report, servers.nodes[1])
    log = servers.data(1).with_suffix(".log")
    wait("the node warns that it is alone", lambda: "this node knows no leader" in log.read_text())
    servers.start(2)
    servers.start(3)
    with servers.writing(report):
        servers.await_writes(10)
        kill_nodes(report, servers)
        change_voters(report, servers)
    servers.check_topics(report, "at the end")


def follow_guide(report: Report, program: Path, directory: Path) -> None:
    """Runs the guide's commands after their build, with free ports."""
    block = (ROOT / "docs/modules/kraft.md").read_text().split("```sh\n")[1].split("```")[0]
    script = block.partition("\n")[2].replace("target/debug/examples/kraft_server", str(program))
    addresses = [it.address for it in identities(range(3))]
    for number, address in enumerate(addresses, 1):
        script = script.replace(f"127.0.0.1:909{number}", address)
    script = script.replace("127.0.0.1:909$n", "$(cut -d, -f$n <<<$nodes)")
    output = directory / "guide.txt"
    with output.open("w") as file:
        environment = {**os.environ, "TMPDIR": str(directory)}
        command = ["bash", "-e", "-c", script]
        shell = subprocess.Popen(command, stdout=file, stderr=file, env=environment, start_new_session=True)
    try:
        code = shell.wait(COMMAND_SECONDS)
    finally:
        # Nodes are left only after a failure.
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    printed = [line for line in output.read_text().splitlines() if " Killed " not in line]
    report.check("the guide's commands write, kill and read", (code, printed) == (0, ["created", "orders"]), printed)


def send_frames(report: Report, node: Identity) -> None:
    """The node is alone, so it knows no leader."""

    def respond(frame: bytes) -> bytes:
        with socket.create_connection(("127.0.0.1", node.port), timeout=COMMAND_SECONDS) as connection:
            connection.sendall(frame)
            return connection.makefile("rb").read(15)

    def describe_cluster() -> bytes | None:
        with suppress(ConnectionRefusedError):
            return respond(struct.pack(">ihhihbbbb", 14, 60, 1, 0, -1, 0, 0, 2, 0))
        return None

    error = int.from_bytes(wait("the node listens", describe_cluster)[13:], "big")
    is_retried = error == LEADER_NOT_AVAILABLE
    report.check("without a leader, DescribeCluster gets an error that Kafka's tool retries", is_retried, error)
    frames = {
        "too large": b"\x7f\xff\xff\xff",
        "empty": bytes(4),
        "of an unknown API": struct.pack(">ihhi", 8, 999, 0, 0),
        "a vote that is cut short": struct.pack(">ihhi", 8, 52, 0, 0),
    }
    for what, frame in frames.items():
        report.check(f"a node closes the connection of a frame that is {what}", respond(frame) == b"")


def kill_nodes(report: Report, servers: Servers) -> None:
    status = servers.tool.status()
    voters = {id: servers.nodes[id].directory for id in (1, 2, 3)}
    is_described = (status.cluster, status.voters) == (servers.cluster, voters) and status.high_watermark >= 10
    report.check("kafka-metadata-quorum describes the quorum", is_described, status)

    servers.processes[status.leader].kill()
    servers.await_writes(10)
    servers.check_topics(report, "after a kill of the leader")
    servers.start(status.leader)
    for id in (1, 2, 3):
        servers.processes[id].kill()
    for id in (1, 2, 3):
        servers.start(id)
    servers.await_writes(10)
    servers.check_topics(report, "after a kill of all nodes")


def change_voters(report: Report, servers: Servers) -> None:
    servers.format(4)
    servers.start(4)
    servers.change("add-voter", servers.nodes[4], "DUPLICATE_VOTER")

    servers.processes[1].kill()
    for path in [*servers.data(1).glob("*.log"), *servers.data(1).glob("*.checkpoint")]:
        path.unlink()
    refusal = servers.attempt("run", servers.data(1), servers.addresses).stderr
    report.check("a node that has lost records refuses to start", "but was synced up to" in refusal, refusal)
    servers.change("remove-voter", servers.nodes[1], "VOTER_NOT_FOUND")
    shutil.rmtree(servers.data(1))
    servers.format(1)
    servers.start(1)
    servers.change("add-voter", servers.nodes[1], "DUPLICATE_VOTER")

    leader = servers.tool.status().leader
    servers.tool.remove(servers.nodes[leader])
    servers.processes[leader].kill()
    servers.await_writes(10)
    status = servers.tool.status()
    voters = {id: node.directory for id, node in servers.nodes.items() if id != leader}
    report.check("two nodes have joined, and the tool has removed the leader", status.voters == voters, status)

    # The connections of a stopped process stay open and silent.
    servers.processes[status.leader].signal(signal.SIGSTOP)
    servers.await_writes(3)
    servers.processes[status.leader].kill()
