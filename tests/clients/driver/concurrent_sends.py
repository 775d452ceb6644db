"""An idempotent producer of @platformatic/kafka that awaits none of its sends, and so has any number of batches open.

At each `OUT_OF_ORDER_SEQUENCE_NUMBER` it takes a new producer id. A send that has read the old id then begins at
sequence 0 under that id, and is acknowledged as a duplicate. So it loses records if those errors are spread out.
"""

import socket
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path

import stored
from applications import SMALL, Application, Variant
from broker import Broker
from diskless import wait
from kafka import KafkaNode
from kinds import PLATFORMATIC, Kind
from launcher import Launcher
from ports import free_ports
from report import Report

PREFIX = "concurrent-sends-"
TOPIC, PARTITIONS = "orders", 3
TOO_LARGE, RECORDS_BEHIND = 1_100_000, 30
# The client retries after a second. If each round of retries ended one batch, they would take 30 s.
MAX_SECONDS_BEHIND = 10
SEND_SECONDS, CALM_SECONDS, OUTAGES = 0.025, 5, 12
# How long responses are lost before an outage, and how long it lasts.
MUTE_SECONDS, OUTAGE_SECONDS = (0.4, 0.1, 0), (0.3, 1.4, 0.7, 2.2)

Start = Callable[..., Broker | KafkaNode]


class Proxied:
    """A broker that advertises a proxy. The proxy passes on pipelined requests, and can have an outage."""

    def __init__(self, start: Start, is_kafka: bool, log: Path) -> None:
        self._port = free_ports(1)[0]
        self.address = f"127.0.0.1:{self._port}"
        option = "--config=advertised.listeners=PLAINTEXT://" if is_kafka else "--advertised="
        self.direct = start(log, f"{option}{self.address}").address
        self._is_mute = False
        self._listen()

    def interrupt(self, mute_seconds: float, seconds: float) -> None:
        """Loses the responses for a while. Then it closes all connections, and refuses new ones for `seconds`."""
        self._is_mute = True
        time.sleep(mute_seconds)
        for it in self._sockets:
            with suppress(OSError):
                it.shutdown(socket.SHUT_RDWR)
        time.sleep(seconds)
        self._is_mute = False
        self._listen()

    def stop(self) -> None:
        """Does nothing: the broker is killed when the scenario ends."""

    def _listen(self) -> None:
        self._sockets = [socket.create_server(("127.0.0.1", self._port))]
        threading.Thread(target=self._accept, args=(self._sockets,), daemon=True).start()

    def _accept(self, sockets: list[socket.socket]) -> None:
        with suppress(OSError), sockets[0] as listener:
            while True:
                client, broker = listener.accept()[0], stored.connect(self.direct)
                sockets += client, broker
                for arguments in ((client, broker, False), (broker, client, True)):
                    threading.Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, source: socket.socket, target: socket.socket, has_responses: bool) -> None:
        with suppress(OSError):
            source.settimeout(None)
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not (has_responses and self._is_mute):
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def _start_producer(broker: Proxied, launcher: Launcher) -> Application:
    """Its first sends go one after the other, so that it has its metadata and its producer id."""
    stored.create(broker.direct, TOPIC, None, PARTITIONS)
    for partition in range(PARTITIONS):
        wait(f"{TOPIC} is served", partial(stored.leads, broker.direct, TOPIC, partition))
    producer = launcher.application(Variant(PLATFORMATIC, "concurrent"), topic=TOPIC)
    for keys in (1, *[PARTITIONS * 4] * PARTITIONS * 4):
        producer.send(1, SMALL, (keys,))
        _await_reports(producer)
    return producer


def _await_reports(producer: Application) -> None:
    producer.require("reports each record", lambda: producer.unreported == 0)


def _judge(report: Report, broker: Proxied, producer: Application) -> None:
    # Each batch has one record, whose value comes before its count of headers.
    batches = (it for index in range(PARTITIONS) for it in stored.split(stored.log(broker.direct, TOPIC, index)))
    lost = sorted(producer.delivered - {int.from_bytes(batch[-SMALL - 1 :][:4]) for batch in batches})
    counts = f"{len(lost)} of {len(producer.delivered)} are lost, and {len(producer.failed)} have failed: {lost}"
    report.check("no acknowledged record is lost", not lost, counts)
    report.check("nine in ten records are acknowledged", len(producer.delivered) > 0.9 * producer.sent, counts)


def behind_too_large(report: Report, broker: Proxied, launcher: Launcher) -> None:
    producer = _start_producer(broker, launcher)
    began, too_large = time.monotonic(), producer.sent
    for size in (TOO_LARGE, *[SMALL] * RECORDS_BEHIND):
        producer.send(1, size, (1,))
    _await_reports(producer)
    seconds = time.monotonic() - began
    report.check("only the large record fails", producer.failed.keys() == {too_large}, producer.failed)
    report.check("the records behind it end together", seconds < MAX_SECONDS_BEHIND, f"after {seconds:.1f} s")
    _judge(report, broker, producer)


def through_outages(report: Report, broker: Proxied, launcher: Launcher) -> None:
    def interrupt() -> None:
        for index in range(OUTAGES):
            time.sleep(CALM_SECONDS)
            broker.interrupt(MUTE_SECONDS[index % len(MUTE_SECONDS)], OUTAGE_SECONDS[index % len(OUTAGE_SECONDS)])
        time.sleep(CALM_SECONDS)

    producer = _start_producer(broker, launcher)
    outages = threading.Thread(target=interrupt, daemon=True)
    outages.start()
    while outages.is_alive():
        producer.send(1)
        time.sleep(SEND_SECONDS)
    _await_reports(producer)
    _judge(report, broker, producer)


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind], start: Start, is_kafka: bool) -> None:
    """An idempotent producer of @platformatic/kafka awaits none of its sends. In `large` it sends a record that is too
    large, and 30 behind it, which end within ten seconds. In `outages` it sends 40 records a second while a proxy
    closes all connections twelve times. No acknowledged record is lost. Both also run with `--kafka`.
    """
    if PLATFORMATIC in installed:
        for what, steps in (("large", behind_too_large), ("outages", through_outages)):
            run_scenario(f"{PREFIX}{what}", steps, start=partial(Proxied, start, is_kafka))
