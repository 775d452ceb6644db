"""The first copy of a request arrives after its retry, and clients that only look as if it did. Each scenario runs on
the example broker, `diskless`, `exactly_once` and `broker_layer`.
"""

import signal
import socket
import threading
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from struct import pack, unpack_from

import diskless
import stored
from applications import Variant
from broker import Broker
from broker_layer import Brokers
from client import COMMAND_SECONDS, Client, Failed
from hosts import frame
from in_process import TestBroker
from kinds import CONFLUENT, KAFKA_GO, Kind, sibling
from launcher import Launcher
from report import Report
from scenarios import MAX_POLLS
from standalone import EXAMPLES, Example

END_TXN = 26
HOST = "127.0.0.1"
POOLED_PARTITIONS, POOLED_COMMITS = 4, 50


class Delayed:
    """A request that the network has not delivered yet. The broker still has its connection."""

    def __init__(self, request: bytes, client: socket.socket, broker: socket.socket) -> None:
        self.request, self.client, self.broker = request, client, broker
        self.api, self.version = unpack_from(">hh", request, 4)

    def await_next(self) -> Delayed:
        """Holds back the next request of the connection too."""
        self.client.settimeout(COMMAND_SECONDS)
        with suppress(OSError):
            if request := frame(self.client):
                self.client.settimeout(None)
                return Delayed(request, self.client, self.broker)
        raise Failed("the client has pipelined no further request")

    def break_connection(self) -> None:
        """Only the client notices it."""
        self.client.shutdown(socket.SHUT_RDWR)

    def deliver(self) -> None:
        """Returns when the broker has responded. The close comes only then."""
        with self.broker:
            self.broker.sendall(self.request)
            if not frame(self.broker):
                raise Failed("the late request has got no response")

    def deliver_with_close(self) -> None:
        # The close goes into the packet of the request.
        with self.broker:
            self.broker.sendall(self.request, socket.MSG_MORE)


class DelayingProxy:
    """A proxy that can hold one request back. It puts its own port into the responses that name the broker."""

    def __init__(self, start: Callable[[Path], Broker | Brokers | Example | TestBroker], log: Path) -> None:
        self.broker = start(log)
        self.direct = self.broker.address
        self._listener = socket.create_server((HOST, 0))
        port, direct_port = self._listener.getsockname()[1], int(self.direct.rpartition(":")[2])
        self.address = f"{HOST}:{port}"
        self._endpoints = [HOST.encode() + pack(">i", it) for it in (direct_port, port)]
        self._delayed_api: int | None = None
        self._delayed: list[Delayed] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def delay(self, api: int, cause: Callable[[], object]) -> Delayed:
        """Holds back the next request of an API, which `cause` makes a client send."""
        self._delayed_api = api
        cause()
        diskless.wait(f"a request of the API {api} is sent", self.holds_request)
        return self._delayed.pop()

    def holds_request(self) -> bool:
        return bool(self._delayed)

    def forward(self, delayed: Delayed) -> bytes:
        """Delivers a request, and its response to the client. Returns that response."""
        with suppress(OSError):
            if response := self._exchange(delayed.request, delayed.client, delayed.broker):
                return response
        raise Failed("a delayed request has lost its connection")

    def resume(self, delayed: Delayed) -> None:
        """Serves the later requests of its connection."""
        threading.Thread(target=self._serve, args=(delayed.client, delayed.broker), daemon=True).start()

    def stop(self) -> None:
        """Does nothing: the broker is killed when the scenario ends."""

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            # The broker gets the connections in the order in which the clients have opened them.
            try:
                threading.Thread(target=self._serve, args=(client, stored.connect(self.direct)), daemon=True).start()
            except OSError:
                client.close()

    def _serve(self, client: socket.socket, broker: socket.socket) -> None:
        broker.settimeout(COMMAND_SECONDS)
        with suppress(OSError):
            while request := frame(client):
                if unpack_from(">h", request, 4)[0] == self._delayed_api:
                    self._delayed_api = None
                    self._delayed.append(Delayed(request, client, broker))
                    return
                if not self._exchange(request, client, broker):
                    break
        client.close()
        broker.close()

    def _exchange(self, request: bytes, client: socket.socket, broker: socket.socket) -> bytes:
        broker.sendall(request)
        response = frame(broker)
        client.sendall(response.replace(*self._endpoints))
        return response


def _committer(launcher: Launcher, proxy: DelayingProxy, topic: str) -> Client:
    """Creates the topic, and waits for the coordinator of its group."""
    stored.create(proxy.direct, topic)
    _await_coordinator(proxy.direct, topic)
    command = sibling(launcher.commands[CONFLUENT], "committer")
    return Client(CONFLUENT, command, proxy.address, launcher.log(topic), topic)


def _await_coordinator(address: str, topic: str) -> None:
    def commits() -> bool:
        return stored.has_coordinator(address, topic) and not stored.try_commit(address, topic, topic, 0, -1)

    diskless.wait("the group has a coordinator", commits)


def copies(report: Report, proxy: DelayingProxy, launcher: Launcher) -> None:
    """A proxy breaks librdkafka's connection during an `EndTxn` that aborts, and during an `OffsetCommit`. It delivers
    the request when the client has retried it and gone on. No committed record is lost, and no offset moves back.
    """
    client, topics = launcher(CONFLUENT), ("first", "second")
    for topic in topics:
        stored.create(proxy.direct, topic)
    client.do("open", "copier")
    client.do("begin")
    client.do("send", "first", 1, 0, 1, "aborted")
    client.do("flush")
    abort = proxy.delay(END_TXN, partial(client.begin, "abort"))
    abort.break_connection()
    client.finish()
    client.do("begin")
    client.do("send", "first", 1, 0, 1, "first")
    client.do("flush")
    abort.deliver()
    # Another partition would begin a new transaction, so that the client would notice no abort.
    client.do("send", "second", 1, 0, 1, "second")
    client.do("commit")
    client.do("committed")
    client.do("assign", *(f"{topic}:1" for topic in topics))
    values = sorted(it.value for it in client.do("poll", MAX_POLLS, len(topics)))
    report.check("a late abort loses no record of the next transaction", values == ["first-0", "second-0"], values)
    client.quit()

    topic = "offsets"
    member = _committer(launcher, proxy, topic)
    member.do("subscribe")
    commit = proxy.delay(stored.OFFSET_COMMIT, partial(member.begin, "commit", 10))
    commit.break_connection()
    member.finish()
    member.do("commit", 20)
    commit.deliver()
    offset = stored.committed_offset(proxy.direct, topic, topic)
    report.check("a late commit moves no offset back", offset == 20, offset)
    member.quit()


def commits_without_fault(report: Report, proxy: DelayingProxy, launcher: Launcher) -> None:
    """A tool raises the offset of a live librdkafka consumer, with the same client id. That consumer's next commits
    succeed. It then commits and exits without waiting, and that offset is stored too.
    """
    topic = "offsets"
    consumer = _committer(launcher, proxy, topic)
    committed = partial(stored.committed_offset, proxy.direct, topic, topic)
    offsets = []
    for command, offset in (("commit", 10), ("alter", 100), ("commit", 11), ("alter", 200), ("commit", 12)):
        consumer.do(command, offset)
        offsets.append(committed())
    report.check("a consumer and a tool set an offset in turn", offsets == [10, 100, 11, 200, 12], offsets)

    last = proxy.delay(stored.OFFSET_COMMIT, partial(consumer.do, "commit-async", 13))
    consumer.signal(signal.SIGKILL)
    last.deliver_with_close()
    with suppress(Failed):
        diskless.wait("the offset is stored", lambda: committed() == 13)
    report.check("the last commit of a consumer that exits is stored", committed() == 13, committed())


def pool(report: Report, proxy: DelayingProxy, launcher: Launcher) -> None:
    """Four goroutines commit through one `Client` of kafka-go, which has a pool of connections and retries nothing.
    No commit fails.
    """
    topic = "pooled"
    stored.create(proxy.direct, topic, partitions=POOLED_PARTITIONS)
    _await_coordinator(proxy.direct, topic)
    application = launcher.application(Variant(KAFKA_GO), topic=topic)
    application.commit(POOLED_PARTITIONS, POOLED_COMMITS)
    application.require("has committed", lambda: application.is_idle)
    report.check("no commit of kafka-go's pool fails", not application.errors, application.errors[:3])
    offsets = [stored.committed_offset(proxy.direct, topic, topic, it) for it in range(POOLED_PARTITIONS)]
    report.check("each partition has its last offset", set(offsets) == {POOLED_COMMITS}, offsets)


def run_scenarios(run_scenario: Callable[..., None], kinds: Collection[Kind], program: Path) -> None:
    brokers = {
        "broker": lambda log: Broker(program, log, "--rebalance-delay=0"),
        **{example: partial(Example, example) for example in EXAMPLES},
        "layer": partial(Brokers, 1),
    }
    scenarios = (("copies", copies, CONFLUENT), ("commits", commits_without_fault, CONFLUENT), ("pool", pool, KAFKA_GO))
    for what, steps, kind in scenarios:
        for name, start in brokers.items() if kind in kinds else ():
            run_scenario(f"late-{what}-{name}", steps, start=partial(DelayingProxy, start))
