"""Processes of the example `kraft_server`: the commands of its guide, then load, kills and changes of the voters."""

import os
import shutil
import signal
import socket
import struct
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count, cycle
from pathlib import Path

from cluster import wait
from identity import Identity, identities
from ports import connections, exchange, responds
from process import WITH_FULL_LOG, Died, Process
from programs import ROOT
from report import Report
from tool import QuorumTool

COMMAND_SECONDS = 90
SETTINGS = ["records_per_snapshot=20", "snapshot_retention_ms=1000"]
NAME = "topics"
UNKNOWN = "may or may not be applied"
LEADER_NOT_AVAILABLE = 5
MAX_CONNECTIONS, MAX_SPARE_CONNECTIONS = 500, 100
CLIENTS = 250
# The default of a shell on macOS.
FEW_FILES = 256
# The frames of `crates/quorum/docs/formats.md`.
COMMAND, CREATED, REJECTED, UNKNOWN_OUTCOME = b"\xff\xff", b"\0created", b"\1", b"\2"


class Servers:
    """Four nodes, of which the first three are the first voters."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program, self.directory = program, directory
        # The first start chooses this, and each directory id.
        self.cluster = ""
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

    def join(self, *ids: int) -> None:
        """Starts these nodes on empty directories, and waits until they are voters."""
        # A first start waits for each listed node.
        listed = self.addresses if self.cluster else ",".join(self.nodes[id].address for id in ids)
        for id in ids:
            command = [self.program, "join", NAME, str(id), self.nodes[id].address, self.data(id), listed, *SETTINGS]
            self.processes[id] = Process(f"node {id}", command, self.log(id), is_server=True)
        for id in ids:
            identity = self.data(id) / "identity"
            wait(f"node {id} is formatted", identity.exists)
            voter, self.cluster = identity.read_text().splitlines()
            self.nodes[id] = replace(self.nodes[id], directory=voter.rpartition(":")[2])
        wait("they are voters", lambda: {self.nodes[id].initial for id in ids} <= set(self.describe()[1]))

    def log(self, id: int) -> Path:
        return self.data(id).with_suffix(".log")

    def start(self, id: int, *prefix: str) -> None:
        command = [*prefix, self.program, "run", self.data(id), self.addresses, *SETTINGS]
        self.processes[id] = Process(f"node {id}", command, self.log(id), is_server=True)

    def logs_anew(self, id: int, text: str) -> Callable[[], bool]:
        """The condition that the node logs this text from now on."""
        before = self.log(id).read_text().count(text)
        return lambda: self.log(id).read_text().count(text) > before

    def describe(self) -> tuple[int, list[str]]:
        """The leader and the voters."""
        leader, *voters = self.run("describe", self.addresses).splitlines()
        return int(leader.removeprefix("leader ")), voters

    def change(self, command: str, node: Identity) -> None:
        """Makes a change of the voters twice, since a repeated one succeeds too."""
        for _ in range(2):
            self.run(command, self.addresses, node.initial)

    def write(self) -> None:
        name = str(next(self._names))
        ended = self.attempt("send", self.addresses, "create", name)
        if ended.stdout == "created\n":
            self.acknowledged.add(name)
        elif UNKNOWN in ended.stderr:
            self.unknown.add(name)
        else:
            raise Died(f"a write has ended with: {ended.stdout.strip()} {ended.stderr.strip()}")

    def create(self, connection: socket.socket) -> bool:
        """Whether a write on this connection is acknowledged."""
        name = str(next(self._names))
        response = exchange(connection, COMMAND + f"create {name}".encode())
        if response in (REJECTED, UNKNOWN_OUTCOME):
            return False
        if response != CREATED:
            raise Died(f"a write has ended with: {response!r}")
        self.acknowledged.add(name)
        return True

    def write_until(self, done: threading.Event, acknowledge: Callable[[], None]) -> None:
        """A client that keeps its connection to the leader, and has one command in flight."""
        for node in cycle(self.nodes.values()):
            with suppress(ConnectionError), socket.create_connection(("127.0.0.1", node.port), COMMAND_SECONDS) as to:
                while not done.is_set() and self.create(to):
                    acknowledge()
            if done.wait(0.2):
                return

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
    """The first commands of crates/quorum/docs/guide.md run. Then the example `kraft_server` elects a leader with too
    many connections, and 250 clients write through a kill of its leader. A disk hangs, a log cannot be written,
    clients crowd nodes that may open 256 files, all nodes are killed, a node joins, another one loses its records and
    joins again, `kafka-metadata-quorum` removes the leader, and the next one hangs. No acknowledged write is lost.
    """
    follow_guide(report, program, directory)
    servers = Servers(program, directory)
    servers.join(1, 2, 3)
    for id in (1, 2, 3):
        servers.processes[id].kill()
    is_alone = servers.logs_anew(1, "this node knows no leader")
    servers.start(1)
    wait("the node warns that it is alone", is_alone)
    send_frames(report, servers.nodes[1])
    elect_with_too_many_clients(report, servers)
    servers.start(3)
    kill_leader_of_many_clients(report, servers)
    lose_majority(report, servers)
    crowd_nodes_with_few_files(report, servers)
    with servers.writing(report):
        servers.await_writes(10)
        kill_nodes(report, servers)
        change_voters(report, servers)
    servers.check_topics(report, "at the end")


def follow_guide(report: Report, program: Path, directory: Path) -> None:
    """Runs the guide's commands after their build, with free ports."""
    block = (ROOT / "crates/quorum/docs/guide.md").read_text().split("```sh\n")[1].split("```")[0]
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
        return unless_refused(lambda: respond(struct.pack(">ihhihbbbb", 14, 60, 1, 0, -1, 0, 0, 2, 0)))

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


def elect_with_too_many_clients(report: Report, servers: Servers) -> None:
    """Node 1 is alone. Whether node 2 gets its vote or fetches from it, that takes a new connection to node 1."""
    with connections(servers.nodes[1].port) as connect:
        opened = (connect() for _ in range(MAX_CONNECTIONS + 1))
        clients = [it for it in opened if exchange(it, COMMAND + b"list") == REJECTED and responds(it)]
        # The node is one of its own bootstrap servers, so it can have a connection to itself.
        is_limited = len(clients) in (MAX_CONNECTIONS - 1, MAX_CONNECTIONS)
        report.check("a command closes the connection of a client that is one too many", is_limited, len(clients))
        # These send nothing, and take all spare connections.
        for _ in range(2 * MAX_SPARE_CONNECTIONS):
            connect()
        servers.start(2)
        _, voters = servers.describe()
        formatted = [servers.nodes[id].initial for id in (1, 2, 3)]
        report.check("a leader is elected, and `describe` prints each `identity`", voters == formatted, voters)
        report.check("the earlier clients keep their connections", all(map(responds, clients)))


def kill_leader_of_many_clients(report: Report, servers: Servers) -> None:
    done, writes = threading.Event(), Counter[int]()

    def write(client: int) -> None:
        servers.write_until(done, lambda: writes.update([client]))

    def await_writes() -> None:
        before = writes.copy()
        wait("each client has 5 more writes", lambda: all(writes[it] >= before[it] + 5 for it in range(CLIENTS)))

    with ThreadPoolExecutor(CLIENTS) as pool:
        ends = pool.map(write, range(CLIENTS))
        try:
            await_writes()
            leader, _ = servers.describe()
            servers.processes[leader].kill()
            await_writes()
        finally:
            done.set()
            # This raises the exception of a client.
            list(ends)
    servers.check_topics(report, f"after a kill of the leader of {CLIENTS} clients")
    servers.start(leader)


def lose_majority(report: Report, servers: Servers) -> None:
    """One follower is killed, and the leader's disk hangs: its next snapshot goes to a named pipe without a reader."""
    leader, _ = servers.describe()
    killed, last = {1, 2, 3} - {leader}
    pipe = servers.data(leader) / "temporary"
    is_stuck, is_alone = servers.logs_anew(leader, "this node is stuck"), servers.logs_anew(last, "knows no leader")
    servers.processes[killed].kill()

    def make_pipe() -> bool:
        with suppress(FileExistsError):
            os.mkfifo(pipe)
            return True
        return False

    wait("the leader writes no file", make_pipe)
    with connections(servers.nodes[leader].port) as connect, suppress(TimeoutError):
        connection = connect()
        connection.settimeout(3)
        while exchange(connection, COMMAND + b"list").startswith(b"\0"):
            pass
    wait("the node whose disk hangs warns", is_stuck)
    wait("the follower that has lost the majority warns", is_alone)
    servers.processes[leader].kill()
    pipe.unlink()

    servers.start(killed, *WITH_FULL_LOG)
    servers.check_topics(report, "with a majority that needs a node whose log cannot be written")
    servers.start(leader)


def crowd_nodes_with_few_files(report: Report, servers: Servers) -> None:
    """Each node gets as many connections as it may have open files. A snapshot and an election each open a file."""
    ids = (1, 2, 3)
    for id in ids:
        servers.processes[id].kill()
    warnings = [servers.logs_anew(id, "`ulimit -n`") for id in ids]
    for id in ids:
        servers.start(id, "sh", "-c", f'ulimit -n {FEW_FILES} && exec "$@"', "sh")
    # The first connection to each node.
    clients: dict[int, socket.socket] = {}

    def write() -> int | None:
        """Returns the node that has acknowledged."""
        for id, client in clients.items():
            with suppress(ConnectionError):
                if servers.create(client):
                    return id
        return None

    with ExitStack() as stack:
        for id in ids:
            connect = stack.enter_context(connections(servers.nodes[id].port))
            clients[id] = wait("the node listens", partial(unless_refused, connect))
            for _ in range(FEW_FILES):
                connect()
        wait("each node refuses clients, and names `ulimit -n`", lambda: all(it() for it in warnings))
        leader = wait("a crowded leader acknowledges a write", write)
        servers.processes[leader].kill()
        wait("its crowded successor does too", write)
    servers.check_topics(report, f"after too many clients for {FEW_FILES} files")
    servers.start(leader)


def unless_refused[T](call: Callable[[], T]) -> T | None:
    with suppress(ConnectionRefusedError):
        return call()
    return None


def kill_nodes(report: Report, servers: Servers) -> None:
    status = servers.tool.status()
    voters = {id: servers.nodes[id].directory for id in (1, 2, 3)}
    is_described = (status.cluster, status.voters) == (servers.cluster, voters) and status.high_watermark >= 10
    report.check("kafka-metadata-quorum describes the quorum", is_described, status)

    for id in (1, 2, 3):
        servers.processes[id].kill()
    for id in (1, 2, 3):
        servers.start(id)
    servers.await_writes(10)
    servers.check_topics(report, "after a kill of all nodes")


def change_voters(report: Report, servers: Servers) -> None:
    servers.join(4)
    servers.change("remove-voter", servers.nodes[4])
    report.check("`remove-voter` removes a voter", servers.nodes[4].initial not in servers.describe()[1])
    # Unlike `join`, this would not make the node a voter again.
    servers.processes[4].kill()
    servers.start(4)
    servers.change("add-voter", servers.nodes[4])

    servers.processes[1].kill()
    for path in [*servers.data(1).glob("*.log"), *servers.data(1).glob("*.checkpoint")]:
        path.unlink()
    refusal = servers.attempt("run", servers.data(1), servers.addresses).stderr
    report.check("a node that has lost records refuses to start", "but was synced up to" in refusal, refusal)
    shutil.rmtree(servers.data(1))
    servers.join(1)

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
