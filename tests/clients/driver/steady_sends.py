"""An idempotent producer of @platformatic/kafka that goes on sending through failed writes, and awaits no send.

It retries each batch a second later, and sends new ones in between. A broker that refuses those until the retry has
arrived makes each of them a retry in turn, for as long as the application sends.
"""

import threading
import time
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from struct import pack, unpack_from

import stored
from applications import SMALL, Application, Variant
from diskless import wait
from hosts import PRODUCE, LossyProxy
from kafka import KafkaNode
from kinds import JAVA, PLATFORMATIC, WORK, Kind
from launcher import Launcher
from linked import GUIDE, Host
from refusals import first_error_position
from report import Report

PREFIX = "steady-sends-"
TOPIC = "orders"
SEND_SECONDS = 0.1
RECORDS_AFTER_FIRST = 50
# The numbers of records after the later failed writes. Some of these come before the retries of the one before.
RECORDS_AFTER_LATER = 3, 15, 7, 12, 1, 20
# Kafka causes one retry. Our hosts cause five, since they hold four batches behind the failed one.
MAX_RETRIES = 10
REQUEST_TIMED_OUT = 7


class FailingHost(Host):
    def __init__(self, log: Path, mode: str) -> None:
        super().__init__(log, mode)
        self.do("create", TOPIC, 1)

    def fail_write(self, send: Callable[[], None]) -> None:
        self.do("fail", TOPIC, "vanished")
        send()
        wait("the write fails", lambda: self.do("outage", TOPIC) == "true")
        self.do("restore", TOPIC)

    def numbers(self) -> list[int]:
        return self.logs(TOPIC)[0]


class FailingKafka(LossyProxy):
    """Kafka behind a proxy that imitates a failed write. It damages the batch, so that Kafka does not store it, and
    replaces Kafka's error by that of our hosts.
    """

    def __init__(self, log: Path) -> None:
        super().__init__(0)
        self.address = f"127.0.0.1:{self.port}"
        self._is_due, self._has_failed, self._damaged = False, threading.Event(), b""
        advertised = f"--config=advertised.listeners=PLAINTEXT://{self.address}"
        self._direct = KafkaNode(WORK / f"{PREFIX}kafka", log, advertised).address
        self.host_port = int(self._direct.rpartition(":")[2])
        stored.create(self._direct, TOPIC)
        wait(f"{TOPIC} is served", partial(stored.leads, self._direct, TOPIC, 0))

    def fail_write(self, send: Callable[[], None]) -> None:
        self._has_failed.clear()
        self._is_due = True
        send()
        wait("the write fails", self._has_failed.is_set)

    def numbers(self) -> list[int]:
        # Each batch has one record, whose value comes before its count of headers.
        return [int.from_bytes(it[-SMALL - 1 :][:4]) for it in stored.split(stored.log(self._direct, TOPIC, 0))]

    def stop(self) -> None:
        """Does nothing: Kafka is killed when the scenario ends."""

    def _passed_on(self, request: bytes) -> bytes:
        if not self._is_due or unpack_from(">h", request, 4) != (PRODUCE,):
            return request
        self._is_due, self._damaged = False, request
        # This is one of the zeros in the record's value.
        at = len(request) - SMALL // 2
        return request[:at] + b"\xff" + request[at + 1 :]

    def _forwarded(self, request: bytes, response: bytes) -> bytes:
        if request is not self._damaged:
            return response
        at = first_error_position(unpack_from(">h", request, 6)[0], response)
        if unpack_from(">h", response, at) != (0,):
            self._has_failed.set()
        return response[:at] + pack(">h", REQUEST_TIMED_OUT) + response[at + 2 :]


def _send_through_failure(broker: FailingHost | FailingKafka, producer: Application, count: int) -> None:
    broker.fail_write(partial(producer.send, 1))
    for _ in range(count):
        time.sleep(SEND_SECONDS)
        producer.send(1)


def through_failed_writes(report: Report, broker: FailingHost | FailingKafka, launcher: Launcher) -> None:
    producer = launcher.application(Variant(PLATFORMATIC, "steady"), topic=TOPIC)
    await_reports = partial(producer.require, "reports each record", lambda: producer.unreported == 0)
    # The client then has its metadata and its producer id, and the log knows the producer.
    producer.send(1)
    await_reports()

    # Retries are counted in place of delays, so that a loaded machine passes.
    producer.errors.clear()
    _send_through_failure(broker, producer, RECORDS_AFTER_FIRST)
    await_reports()
    retries = len(producer.errors)
    what = f"it recovers from one failed write: {retries} retries for {RECORDS_AFTER_FIRST + 1} records"
    report.check(what, 0 < retries <= MAX_RETRIES and not producer.failed, f"{len(producer.failed)} have failed")

    for count in RECORDS_AFTER_LATER:
        _send_through_failure(broker, producer, count)
    await_reports()
    # With any broker, the client gives up a record that is out of order under two producer ids. So some may fail.
    producer.send(1)
    await_reports()
    report.check("it goes on after further failed writes", producer.sent - 1 in producer.delivered, producer.failed)
    lost = sorted(producer.delivered - set(broker.numbers()))
    counts = f"{len(producer.delivered)} of {producer.sent} are acknowledged, after {len(producer.errors)} retries"
    report.check(f"no acknowledged record is lost; {counts}", not lost, lost)


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind]) -> None:
    """An idempotent producer of @platformatic/kafka sends ten records a second to `tests/clients/host`, and awaits none
    of them. One write fails, after which the client reports at most ten retries for 50 more records. Then six more
    writes fail, and no acknowledged record is lost. Kafka is the control, behind a proxy that imitates those failures.
    """
    if PLATFORMATIC not in installed:
        return
    for mode in (GUIDE, "queue"):
        run_scenario(f"{PREFIX}{mode}", through_failed_writes, flags=[mode], start=FailingHost)
    # Java's jars have the broker.
    if JAVA in installed:
        run_scenario(f"{PREFIX}kafka", through_failed_writes, start=FailingKafka)
