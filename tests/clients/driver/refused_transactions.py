"""The first batch of a transaction is refused, and the cause has ended when the batches in flight behind it arrive."""

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import stored
from broker import Broker
from client import Client
from hosts import PRODUCE
from in_process import TestBroker
from kinds import CONFLUENT, JAVA, JAVA_3_7, Kind
from late_requests import DelayingProxy
from launcher import Launcher
from refusals import FILLER, PADDING, Error, Fault, await_room, fill, first_error
from report import Report
from scenarios import MAX_POLLS

PREFIX = "refused-transaction-"
# franz-go is missing, since it pipelines only after a partition's first success.
TRANSACTION_VERSIONS = {JAVA: 2, JAVA_3_7: 1, CONFLUENT: 1}
# A client with transaction version 1 stays below this version of Produce.
FIRST_PRODUCE_OF_VERSION_2 = 12
# Each record has a batch of its own.
RECORDS, IN_FLIGHT = 6, 3
# With transaction version 2, the second has a new epoch.
TRANSACTIONS = "first", "second"


def _refuse_first(proxy: DelayingProxy, send: Callable[[], object], fault: Fault) -> tuple[int, list[int]]:
    """Lets the broker have the first request only when `IN_FLIGHT` are sent, and only that one meets the fault.

    Returns the client's transaction version, and the error of each of these requests.
    """
    requests = [proxy.delay(PRODUCE, send)]
    while sum(it.api == PRODUCE for it in requests) < IN_FLIGHT:
        requests.append(requests[-1].await_next())
    first, *others = requests
    with fault():
        responses = [proxy.forward(first)]
    responses += map(proxy.forward, others)
    proxy.resume(first)
    errors = [first_error(it.version, got) for it, got in zip(requests, responses, strict=True) if it.api == PRODUCE]
    return 2 if first.version >= FIRST_PRODUCE_OF_VERSION_2 else 1, errors


def _transact(report: Report, proxy: DelayingProxy, client: Client, fault: Fault, error: Error) -> None:
    topic, version = client.kind.name, TRANSACTION_VERSIONS[client.kind]
    stored.create(proxy.direct, topic)
    client.do("open", topic)
    for index, which in enumerate(TRANSACTIONS):
        client.do("begin")
        seen = _refuse_first(proxy, partial(client.do, "send", topic, 1, index * RECORDS, RECORDS, PADDING), fault)
        what = f"{topic}: in its {which} transaction, of version {version}, a refused batch holds back those behind it"
        report.check(what, seen == (version, [error, *[Error.NOT_ENOUGH_REPLICAS] * (IN_FLIGHT - 1)]), seen)
        client.do("commit")
    client.do("committed")
    client.do("assign", f"{topic}:1")
    count = len(TRANSACTIONS) * RECORDS
    records = client.do("poll", MAX_POLLS, count) + client.do("poll", 20, 0)
    numbers = [int(it.value.removeprefix(f"{PADDING}-")) for it in records]
    report.check(f"{topic}: each record is committed once and in order", numbers == list(range(count)), numbers)
    client.quit()


def on_test_broker(report: Report, proxy: DelayingProxy, launcher: Launcher, kinds: list[Kind]) -> None:
    """The test broker responds to the request with an error of its own."""
    error = Error.NOT_LEADER_OR_FOLLOWER

    @contextmanager
    def failing_once() -> Iterator[None]:
        proxy.broker.do("fail", "Produce", error.name)
        yield

    for client in [launcher(kind) for kind in kinds]:
        _transact(report, proxy, client, failing_once, error)


def on_full_broker(report: Report, proxy: DelayingProxy, launcher: Launcher, kinds: list[Kind]) -> None:
    """The example broker's storage refuses the batch."""
    stored.create(proxy.direct, FILLER)

    @contextmanager
    def full_storage() -> Iterator[None]:
        fill(proxy.direct)
        yield
        stored.delete(proxy.direct, FILLER)
        stored.create(proxy.direct, FILLER)
        await_room(proxy.direct)

    for client in [launcher(kind) for kind in kinds]:
        _transact(report, proxy, client, full_storage, Error.KAFKA_STORAGE_ERROR)


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind], program: Path) -> None:
    """The Java client has transaction version 2, and its release 3.7 and confluent-kafka have version 1. In each of two
    transactions, the first of three batches in flight is refused: by an injected error of the test broker, or by the
    full storage of the example broker. The other two find the broker ready, and are held back. A consumer of committed
    records gets each record once and in order.
    """
    if kinds := [kind for kind in TRANSACTION_VERSIONS if kind in installed]:
        run_scenario(f"{PREFIX}injected", on_test_broker, kinds, start=partial(DelayingProxy, TestBroker))
        small = partial(DelayingProxy, lambda log: Broker(program, log, "--memory-bytes=16M"))
        run_scenario(f"{PREFIX}full", on_full_broker, kinds, start=small)
