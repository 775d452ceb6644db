"""`crates/diskless` on an S3 server of the test's own: each record once, through failed puts and takeovers."""

import http.client
import re
import secrets
import shutil
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from client import Failed
from exactly_once import read_committed
from hosts import LossyProxy, directory
from kinds import WORK, Kind
from launcher import Launcher
from ports import free_ports
from process import Process
from programs import Missing
from report import Report
from restart import INPUTS, PARTITIONS, Pipeline, output

TAKEOVERS = 10
BUCKET = "diskless"
WAIT_SECONDS = 120
FENCED = 3
FAILED_ATTEMPTS = 8
# The broker's default would make each step of a client wait for 50 ms.
QUICK_PUTS = "--put-interval-ms", "5"


def wait(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"not in time: {what}")
        time.sleep(0.05)


class S3:
    """MinIO on loopback with random keys, behind a proxy that counts, delays and fails requests."""

    def __init__(self, log: Path, latency: float = 0, failing_put: int = 0) -> None:
        """One in `failing_put` puts gets an error. Every second of those has been stored."""
        if not shutil.which("minio"):
            raise Missing("minio is not installed; conda-forge has it as minio-server")
        self._latency, self.failing_put, self._lock = latency, failing_put, threading.Lock()
        # While it is clear, puts wait.
        self.accepts_puts = threading.Event()
        self.accepts_puts.set()
        # While it is set, puts get 503 and store nothing.
        self.refuses_puts = False
        self.requests: Counter[str] = Counter()
        (self._port,), data = free_ports(1), Path(directory(log.parent, "minio"))
        self.bucket = data / BUCKET
        self.bucket.mkdir(parents=True)
        user, password = secrets.token_hex(8), secrets.token_hex(16)
        settings = f"MINIO_ROOT_USER={user}", f"MINIO_ROOT_PASSWORD={password}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"
        server = "minio", "server", "--quiet", "--certs-dir", str(WORK / "minio-certs"), "--address"
        process = Process("MinIO", ["env", *settings, *server, f"127.0.0.1:{self._port}", str(data)], log)
        deadline = time.monotonic() + WAIT_SECONDS
        while not self._is_ready():
            if not process.running() or time.monotonic() > deadline:
                raise Failed(f"MinIO did not start; {process.last_output()}")
            time.sleep(0.1)
        proxy = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        # With the default backlog of five, most of a new broker's concurrent gets wait seconds for a connection.
        proxy.socket.listen(socket.SOMAXCONN)
        # A broker that is fenced exits in the middle of its requests.
        proxy.handle_error = lambda *_: self.requests.update(["interrupted"])
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        self.environment = {
            "AWS_ENDPOINT": f"http://127.0.0.1:{proxy.server_port}",
            "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": user,
            "AWS_SECRET_ACCESS_KEY": password,
        }

    def _is_ready(self) -> bool:
        try:
            return self._forward("GET", "/minio/health/cluster", {}, b"")[0] == 200
        except OSError:
            return False

    def _forward(self, method: str, path: str, headers: dict[str, str], body: bytes) -> tuple[int, list, bytes]:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=WAIT_SECONDS)
        try:
            # MinIO rejects a large put of an existing object before it has read the body.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()
        finally:
            connection.close()

    def _respond(self, method: str, path: str, headers: dict[str, str], body: bytes) -> tuple[int, list, bytes]:
        if method == "PUT":
            self.accepts_puts.wait()
            if self.refuses_puts:
                return 503, [], b""
        start = time.monotonic()
        with self._lock:
            self.requests[method] += 1
            self.requests["bytes"] += len(body)
            failures, rest = divmod(self.requests[method], self.failing_put or 1 << 62)
            is_failing = method == "PUT" and rest == 0
            self.requests["failed"] += is_failing
        response = None if is_failing and failures % 2 else self._forward(method, path, headers, body)
        time.sleep(max(0, start + self._latency - time.monotonic()))
        return (500, [], b"") if is_failing else response

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        respond = self._respond

        class Handler(BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                status, headers, content = respond(self.command, self.path, dict(self.headers), body)
                self.send_response_only(status)
                for name, value in headers:
                    if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                        self.send_header(name, value)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

            do_GET = do_PUT = do_POST = do_DELETE = forward

        return Handler


def command(program: Path, environment: dict[str, str], store: str, *options: str) -> list[str]:
    """The broker gets no other variables, so that it finds no other keys or endpoint."""
    variables = (f"{name}={value}" for name, value in environment.items())
    return ["env", "-i", *variables, str(program), "--store", store, "--listen", "127.0.0.1:0", *options]


def listen_port(broker: Process) -> int:
    return int(re.fullmatch(r"listening on 127\.0\.0\.1:(\d+)", broker.until(time.monotonic() + WAIT_SECONDS))[1])


class Brokers:
    """The brokers of one store. A proxy sends new connections to the newest, and loses some of its responses."""

    def __init__(self, program: Path, log: Path, *flags: str, on_s3: bool, proxy: LossyProxy | None = None) -> None:
        self.program, self._log, self.proxy = program, log, proxy or LossyProxy(0)
        self.address = f"127.0.0.1:{self.proxy.port}"
        self.s3 = S3(log.with_suffix(".minio.log"), failing_put=10) if on_s3 else None
        environment, store = (self.s3.environment, f"s3://{BUCKET}/a/b") if self.s3 else ({}, directory(WORK, BUCKET))
        self._command = command(program, environment, store, "--advertised", self.address, *flags)
        self._owner = self._start()

    def _start(self) -> Process:
        process = Process("the diskless broker", self._command, self._log, is_server=True)
        self.proxy.host_port = listen_port(process)
        return process

    def has_logged(self, text: str) -> bool:
        return text in self._log.read_text()

    def take_over(self, is_killed: bool) -> bool:
        """Starts a successor. Returns whether the previous owner has ended as it should."""
        previous, messages = self._owner, self._log.read_text().count("has taken over")
        if is_killed:
            previous.kill()
        self._owner = self._start()
        code = previous.ended(WAIT_SECONDS)
        return is_killed or (code == FENCED and self._log.read_text().count("has taken over") == messages + 1)

    @contextmanager
    def failing_write(self, is_killed: bool) -> Iterator[None]:
        """The block's puts get errors, though half are stored. Then the store recovers, or the owner is killed."""
        usual, self.s3.failing_put = self.s3.failing_put, 1
        failed = self.s3.requests["failed"]
        yield
        wait("the puts are repeated", lambda: self.s3.requests["failed"] >= failed + FAILED_ATTEMPTS)
        if not self._owner.running():
            raise Failed(f"the broker has ended after a failed write; {self._owner.last_output()}")
        if is_killed:
            self._owner.kill()
        self.s3.failing_put = usual
        if is_killed:
            self._owner = self._start()

    def stop(self) -> None:
        """Does nothing: the broker has no counters, and is killed when the scenario ends."""


def takeovers(report: Report, brokers: Brokers, launcher: Launcher, kinds: Iterable[Kind]) -> None:
    """For the Java client and confluent-kafka at once: `diskless` on MinIO, which must be on the `PATH` (conda-forge's
    `minio-server`). One put in ten gets an error, half of them after they were stored. Ten takeovers, three after a
    kill, interrupt the clients while they write, copy, abort and commit. Each input is in the committed output once.
    Wrong keys, buckets and endpoints end a start.
    """
    pipelines = {kind: Pipeline(launcher, kind, prefix=f"{kind.name}-") for kind in kinds}
    ended = []
    with ThreadPoolExecutor() as threads:
        for number in range(TAKEOVERS):
            rounds = [threads.submit(it.run_round) for it in pipelines.values()]
            time.sleep(0.1 * number)
            ended.append(brokers.take_over(is_killed=number % 3 == 2))
            for it in rounds:
                it.result()
    report.check("each fenced broker has exited with a message", all(ended), ended)
    for kind, pipeline in pipelines.items():
        reader, outputs = launcher(kind), [output(pipeline.prefix + topic) for topic in INPUTS]
        reader.do("committed")
        reader.do("assign", *(f"{topic}:{PARTITIONS}" for topic in outputs))
        read_committed(report, kind, reader, outputs, {kind: pipeline.committed}, f"through {TAKEOVERS} takeovers")
        for client in (reader, pipeline.writer, pipeline.copier):
            client.quit()
    report.check(f"{brokers.s3.requests['failed']} puts have failed", brokers.s3.requests["failed"] > TAKEOVERS)
    refusals(report, brokers.program, brokers.s3)
    report.check("the refused starts have left the broker running", brokers.take_over(is_killed=False))


def refusals(report: Report, program: Path, s3: S3) -> None:
    """Each endpoint is this test's proxy, or a socket of its own that does not listen."""
    keys, store, down = s3.environment, f"s3://{BUCKET}/a/b", socket.socket()
    down.bind(("127.0.0.1", 0))
    cases = [
        ("a wrong key", keys | {"AWS_SECRET_ACCESS_KEY": "wrong"}, [store], "SignatureDoesNotMatch"),
        ("no bucket of that name", keys, ["s3://other"], "NoSuchBucket"),
        (
            "a store that is down",
            keys | {"AWS_ENDPOINT": f"http://127.0.0.1:{down.getsockname()[1]}"},
            [store],
            "has failed",
        ),
        ("no conditional puts", keys | {"AWS_CONDITIONAL_PUT": "disabled"}, [store], "no conditional puts"),
        ("an address without a port", keys, [store, "--advertised", "localhost"], "expected HOST:PORT"),
        # Should the check fail, the request for keys goes to the proxy too.
        (
            "no keys",
            {"AWS_METADATA_ENDPOINT": keys["AWS_ENDPOINT"], "AWS_ENDPOINT": keys["AWS_ENDPOINT"]},
            [store],
            "needs AWS_",
        ),
    ]

    def start(environment: dict[str, str], arguments: list[str]) -> subprocess.CompletedProcess[str]:
        words = command(program, environment, *arguments)
        return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_SECONDS)

    # Some starts retry for seconds.
    with down, ThreadPoolExecutor() as threads:
        for (what, *_, message), ran in zip(cases, threads.map(lambda it: start(*it[1:3]), cases), strict=True):
            is_refused = ran.returncode in (1, 2) and message in ran.stderr
            report.check(f"{what} ends the start", is_refused, ran.stderr[-500:])
