"""The brokers at their limits on transactional ids and on open files, and with an output that takes no line."""

import socket
import time
from collections.abc import Callable
from contextlib import ExitStack

import stored
from broker import Broker
from client import Failed
from launcher import Launcher
from process import Process
from report import Report
from standalone import Example

POLICY_VIOLATION, INVALID_TRANSACTION_TIMEOUT = 44, 50
HOUR_MS = 3_600_000
# About 80 such ids fill a coordinator of 1 MiB.
ID_LENGTH = 10_000
DESCRIPTORS = 128
WAIT_SECONDS = 30


def eventually(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (holds := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return holds


def long_id(number: int) -> str:
    return str(number).zfill(ID_LENGTH)


def transactional_ids(report: Report, broker: Broker | Example, launcher: Launcher, option: str) -> None:
    """Without a client: the broker names its option before it refuses a transactional id.

    The broker has about 1 MiB for transactions, which `option` sets.
    """
    log = launcher.log("broker")
    stored.find_transaction_coordinator(broker.address)
    with stored.connect(broker.address) as connection:

        def init(numbers: range) -> list[int]:
            return [stored.try_init_producer(connection, long_id(number)) for number in numbers]

        errors = init(range(50))
        report.check("ids in two thirds of the room cause no warning", "WARN" not in log.read_text())
        errors += init(range(50, 65))
        for text in ("three quarters of the room for new transactional ids", f"(raise {option})"):
            report.check(f"further ones cause `{text}`", eventually(lambda text=text: text in log.read_text()))
        report.check("before any is refused", not any(errors), errors)
        report.check("at the limit new ids are refused", init(range(65, 90))[-1] == POLICY_VIOLATION)
        report.check("and known ones are served", init(range(1)) == [0])


def transaction_timeout(report: Report, example: Example, _: Launcher) -> None:
    """Without a client: `diskless` takes a longer transaction timeout only with its flag. Flink asks for an hour."""
    for flags, expected in (((), INVALID_TRANSACTION_TIMEOUT), ((f"--transaction-max-timeout-ms={HOUR_MS}",), 0)):
        example.crash()
        example.start(*flags)
        with stored.connect(example.address) as connection:
            error = stored.try_init_producer(connection, "sink", HOUR_MS)
        report.check(f"a timeout of an hour gets the code {expected} with {list(flags)}", error == expected, error)


def surroundings(report: Report, example: Example, launcher: Launcher) -> None:
    """Without a client: `diskless` and `exactly_once` start after a crash. They go on with their output on a full
    disk, and with more connections than descriptors.
    """
    is_one_file = example.name == "exactly-once"
    if is_one_file:
        stored.send_unknown_api(example.address)
        log = launcher.log("broker")
        report.check("it prints a warning of the library", eventually(lambda: "cannot be served" in log.read_text()))
    example.crash()
    if is_one_file:
        with (example.data / "objects").open("ab") as objects:
            objects.write(b"torn")
    shell = ["sh", "-c", f'ulimit -n {DESCRIPTORS} && exec "$@" >/dev/full 2>&1', "sh"]
    process = Process("the example", [*shell, *example.command], launcher.log("shell"), is_server=True)

    def serves() -> bool:
        try:
            with stored.connect(example.address) as connection:
                return stored.is_served(connection)
        except ConnectionError:
            return False

    if not report.check("it starts although it cannot write a line", eventually(serves)):
        return
    try:
        if is_one_file:
            stored.send_unknown_api(example.address)
            report.check("it goes on after a warning that it cannot write", serves())
        crowd(report, example)
    except OSError as error:
        raise Failed(f"a connection is neither served nor closed, or an active one has ended: {error}") from error
    if example.name == "diskless":
        successor = [*example.command[:-1], "127.0.0.1:0"]
        Process("its successor", successor, launcher.log("successor"), is_server=True)
        status = process.ended(WAIT_SECONDS)
        report.check("it exits with status 3 after a takeover", status == 3, status)


def crowd(report: Report, example: Example) -> None:
    with ExitStack() as stack:

        def connect() -> socket.socket:
            return stack.enter_context(stored.connect(example.address))

        active = connect()
        stored.is_served(active)
        served = sum(stored.is_served(connect()) for _ in range(2 * DESCRIPTORS))
        report.check("connections beyond the limit are closed", DESCRIPTORS // 4 < served < DESCRIPTORS, served)
        # That takes two checkpoints, after which `exactly_once` replaces its file.
        errors = {stored.try_init_producer(active, long_id(0)) for _ in range(700)}
        report.check("an active one goes on, and the store has its descriptors", errors == {0}, errors)
