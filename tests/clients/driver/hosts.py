"""The small example brokers (hosts of the crate): each record arrives once and in order despite lost responses."""

import re
import shutil
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from struct import unpack_from

from client import Batch, Failed
from process import Process
from scenarios import consume

PARTITIONS = 3
RECORDS = 3000
# One in this many Produce responses is lost.
LOST = 7
PRODUCE, FETCH = 0, 1


class Host:
    """An example broker on a loopback port, which advertises the proxy in front of it."""

    def __init__(self, program, log, *arguments):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.proxy = LossyProxy(port)
        self.program, self.address, self.direct = program, f"127.0.0.1:{self.proxy.port}", f"127.0.0.1:{port}"
        self._command, self.log = [str(program), *arguments, str(port), str(self.proxy.port)], log
        self.start()

    def start(self):
        self._process = Process("the host", self._command, self.log, is_server=True)
        while not re.search("listening", self._process.until(time.monotonic() + 10)):
            pass

    def crash(self):
        self._process.kill()

    def stop(self):
        """Does nothing: the host has no counters, and is killed when the scenario ends."""


class LossyProxy:
    """A proxy between clients and a host. It closes the connection instead of forwarding some Produce responses."""

    def __init__(self, port):
        self.lost = self.incremental = self.full = self._responses = 0
        self.host_port, self._lock = port, threading.Lock()
        # Whether the next Produce response is held, has been reached, and may be dropped.
        self._holds, self._held, self._released = False, threading.Event(), threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    @contextmanager
    def losing_response_to(self, produce: Callable[[], None]) -> Iterator[None]:
        """Runs the block once the host has responded to a Produce request. The client retries it afterwards."""
        self._held.clear()
        self._released.clear()
        self._holds = True
        try:
            produce()
            if not self._held.wait(30):
                raise Failed("no Produce request has reached the host")
            yield
        finally:
            self._released.set()

    def _accept(self):
        while True:
            client, _ = self._listener.accept()
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        try:
            with client, socket.create_connection(("127.0.0.1", self.host_port)) as host:
                while request := frame(client):
                    host.sendall(self._passed_on(request))
                    # The host handles one request at a time.
                    response = frame(host)
                    if not response or not (response := self._forwarded(request, response)):
                        return
                    client.sendall(response)
        except OSError:
            pass

    def _passed_on(self, request: bytes) -> bytes:
        """What the host gets of a request."""
        return request

    def _forwarded(self, request: bytes, response: bytes) -> bytes:
        """What the client gets of a response. Nothing closes the connection."""
        return b"" if self._drops_response(request) else response

    def _drops_response(self, request):
        """Counts the request. Returns whether its response is dropped."""
        api, version = unpack_from(">hh", request, 4)
        with self._lock:
            if api == FETCH:
                self._count(request, version)
            if api == PRODUCE and self._holds:
                self._holds = False
                self._held.set()
                return self._released.wait()
            self._responses += api == PRODUCE
            is_lost = api == PRODUCE and self._responses % LOST == 0
            self.lost += is_lost
            return is_lost

    def _count(self, request, version):
        (client_id,) = unpack_from(">h", request, 12)
        # Tagged fields follow the client id from version 12 on, and the replica id comes first up to version 14.
        start = 14 + max(client_id, 0) + (version >= 12) + 4 * (version < 15) + 13
        session, epoch = unpack_from(">ii", request, start)
        self.incremental += session != 0 and epoch > 0
        self.full += epoch == 0


def frame(peer):
    """Reads the next request or response, including its length prefix. Returns empty bytes at EOF."""
    data = b""
    wanted = 4
    while len(data) < wanted:
        more = peer.recv(wanted - len(data))
        if not more:
            return b""
        data += more
        if wanted == len(data) == 4:
            wanted += unpack_from(">i", data)[0]
    return data


def exactly_once(report, host, launcher, kinds, store: Path | None):
    """The two small brokers that add `fetch` and `producer` to their own code (`examples/memory.rs`,
    `examples/objects`). Each client but franz-go, which leaves the creation of topics to the application, writes 6,000
    records through a proxy that loses one of seven responses, and reads each of them once and in order. `objects` is
    killed in between, and loads its producers from their checkpoints.
    """
    proxy = host.proxy
    for kind in kinds:
        client = launcher(kind)
        orders = Batch(f"orders-{kind.name}", PARTITIONS, 0, 2 * RECORDS, "order")
        orders._replace(count=RECORDS).produced_by(client)
        if store:
            host.crash()
            checkpoints = len(list(store.glob(f"{orders.topic}-*-checkpoint-*")))
            report.check(f"{kind.name}: {checkpoints} checkpoints", checkpoints == PARTITIONS)
            host.start()
        orders._replace(start=RECORDS, count=RECORDS).produced_by(client)
        incremental = proxy.incremental
        client.do("assign", f"{orders.topic}:{PARTITIONS}")
        consume(report, f"{orders.count} records, each once and in order", client, orders)
        if kind.sessions:
            idle = client.do("poll", 200, 0)
            fetches = proxy.incremental - incremental
            report.check(f"{kind.name}: {fetches} incremental fetches", fetches > 10 and not idle, idle)
        client.quit()
    if store:
        report.check("no checkpoint was refused", "the whole log is read" not in host.log.read_text())
    report.check(f"{proxy.lost} responses were lost", proxy.lost > 0)


def directory(work, name="objects"):
    """Deletes the directory of a host's data, and returns its path."""
    path = work / name
    shutil.rmtree(path, ignore_errors=True)
    return str(path)
