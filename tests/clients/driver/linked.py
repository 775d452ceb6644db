"""Idempotent producers on hosts that link the crate's types, with unknown outcomes and missing topics.

`../host` runs the code of the guide to `producer`, or the `broker` layer. The clients of a scenario run at the same
time, each with its own topics. What a client reports to its application is compared with the host's logs.
"""

import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path

from applications import DEFAULT, IDEMPOTENT, MANY_KEYS, SMALL, Application, Variant
from client import COMMAND_SECONDS, Failed
from kinds import CONFLUENT, FRANZ_GO, HERE, JAVA, WORK, Kind, sibling
from launcher import Launcher
from process import Died, Process
from programs import build, run
from report import Report

PREFIX = "linked-"
# The others run only if `--only` names them.
IN_CI = tuple(f"{PREFIX}{what}-guide" for what in ("returning", "returning-plain", "compressed"))
GUIDE, LAYER = "guide", ("pending", "combined", "queue")

# Idempotent. Otherwise these are the clients' defaults.
PATIENT = {JAVA: DEFAULT, CONFLUENT: IDEMPOTENT, FRANZ_GO: DEFAULT}
# The same, but a record's deadline is three seconds.
HASTY = "hasty"
# Without idempotence.
PLAIN = "plain"
# Each of these is also a mode, with idempotence.
CODECS = "gzip", "snappy", "lz4", "zstd"
# Twice the interval of franz-go's retries, which is longer than that deadline.
OUTAGE_SECONDS = 10
# A healthy topic gets one record in each step.
STEP_SECONDS = 0.1
# Within the second number of steps, franz-go and librdkafka give up their records for a missing topic.
STEPS, MANY_STEPS = 100, 400
MAX_PAUSE_SECONDS = 2
HEALTHY_PARTITIONS = 8

OLD_VERSION = "1.22.0"


@cache
def _old_franz_go() -> list[str]:
    """Builds the application with a copy of its module file that names the older version."""
    directory = WORK / "go" / OLD_VERSION
    directory.mkdir(parents=True, exist_ok=True)
    for name in ("go.mod", "go.sum"):
        shutil.copy(HERE / "go" / name, directory)
    go, module = partial(run, "go", directory=HERE / "go"), f"-modfile={directory / 'go.mod'}"
    go("get", module, f"github.com/twmb/franz-go@v{OLD_VERSION}")
    go("build", module, "-o", str(directory / "application"), "./application")
    return ["env", "LIBRARY=franz-go", str(directory / "application")]


# It uses the sequence of a failed record again, unless a response has said that the record may be stored.
# Version 1.22.2 starts a new epoch instead.
OLD_FRANZ_GO = Kind(f"franz-go-{OLD_VERSION}", FRANZ_GO.software, "id", True, True, _old_franz_go)
PATIENT[OLD_FRANZ_GO] = PATIENT[FRANZ_GO]


class Host:
    """The program in `../host`, whose `main.rs` lists the commands. Any thread may give one."""

    def __init__(self, log: Path, mode: str) -> None:
        self._process = Process("the host", [str(build("faulty_host")), mode], log, is_server=True)
        self._lock = threading.Lock()
        self.address = self._next_line()

    def do(self, *words: object) -> str:
        with self._lock:
            self._process.send_line(" ".join(map(str, words)))
            return self._next_line()

    def logs(self, topic: str) -> list[list[int]]:
        return [[int(number) for number in log.split()] for log in self.do("log", topic).split(";")]

    def stop(self) -> None:
        """Does nothing: the host has no counters, and is killed when the scenario ends."""

    def _next_line(self) -> str:
        return self._process.until(time.monotonic() + COMMAND_SECONDS)


class Producer(Application):
    """An application with one producer, which writes to any topic."""

    def __init__(self, launcher: Launcher, kind: Kind, mode: str, topic: str) -> None:
        command = kind.install() if kind == OLD_FRANZ_GO else sibling(launcher.commands[kind], "application")
        super().__init__(Variant(kind, mode), topic, command, launcher.address, launcher.log(topic), 1)

    def __enter__(self) -> Producer:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def write(self, topic: str, keys: int = 1) -> int:
        """Sends one record, and returns its number."""
        self.topic = topic
        self.send(1, SMALL, (keys,))
        return self.sent - 1

    def is_reported(self, number: int) -> bool:
        return number in self.delivered or number in self.failed

    def deliver(self, topic: str) -> None:
        """Sends one record after the other until one is delivered. On a slow machine a hasty one can expire."""
        for _ in range(5):
            number = self.write(topic)
            self.require(f"reports record {number}", partial(self.is_reported, number))
            if number in self.delivered:
                return
        raise Failed(f"five records in a row have failed: {self.failed[number]}")


class Trial:
    """One client's part of a scenario."""

    def __init__(self, host: Host, launcher: Launcher, kind: Kind) -> None:
        self.host, self.kind, self._launcher = host, kind, launcher
        self.topic = kind.name
        # What is checked, whether it holds, and the detail of a failure.
        self.checks: list[tuple[str, bool, object]] = []
        self._deleted_logs: list[list[int]] = []
        self._producers = ExitStack()

    def run(self, steps: Callable[[Trial], None]) -> None:
        try:
            with self._producers:
                steps(self)
        except (Died, Failed) as error:
            self.checks.append(("the scenario ends", False, error))

    def producer(self, mode: str | None = None, role: str = "producer") -> Producer:
        name = f"{self.topic}-{role}"
        return self._producers.enter_context(Producer(self._launcher, self.kind, mode or PATIENT[self.kind], name))

    def delete_topic(self) -> None:
        self._deleted_logs += self.host.logs(self.topic)
        self.host.do("delete", self.topic)

    def pipeline(self, producer: Producer) -> list[int]:
        """Sends two records in two requests, and lets the host begin the first only when it has both."""

        def has(count: int) -> bool:
            return int(self.host.do("held", self.topic)) >= count

        self.host.do("hold", self.topic)
        numbers = [producer.write(self.topic)]
        producer.require("sends a request", partial(has, 1))
        numbers.append(producer.write(self.topic))
        producer.require("pipelines a request", partial(has, 2))
        self.host.do("release", self.topic)
        return numbers

    def judge(self, producer: Producer, *other_topics: str, loses: bool = False) -> None:
        """Compares the producer's reports with the logs."""
        logs = [*self._deleted_logs, *(log for it in (self.topic, *other_topics) for log in self.host.logs(it))]
        copies = Counter(number for log in logs for number in log)
        acknowledged = [[number for number in log if number in producer.delivered] for log in logs]
        flaws = {
            "lost": sorted(producer.delivered - copies.keys()),
            "repeated": [number for number, count in copies.items() if count > 1],
            "reordered": [log for log in acknowledged if log != sorted(log)],
        }
        found = [f"{name} {numbers}" for name, numbers in flaws.items() if numbers]
        counts = f"of {producer.sent} records {len(producer.delivered)} are delivered and {len(producer.failed)} fail"
        detail = f"{', '.join(found) or 'no flaw'}; the first log is {logs[0][:20]}"
        if loses:
            what, holds = "one acknowledged record is lost, by this version's own defect", len(flaws["lost"]) == 1
            self.checks.append((f"{what}; {counts}", holds and len(found) == 1, detail))
        else:
            self.checks.append((f"no acknowledged record is lost, repeated or reordered; {counts}", not found, detail))


def faulty_write(trial: Trial, fault: str, is_pipelined: bool = False) -> None:
    """A write meets a fault, and its partition stays unavailable beyond the record's deadline."""
    host, topic, producer = trial.host, trial.topic, trial.producer(HASTY)
    host.do("create", topic, 1)
    producer.deliver(topic)
    host.do("fail", topic, fault)
    numbers = trial.pipeline(producer) if is_pipelined else [producer.write(topic)]
    producer.require("meets the fault", lambda: host.do("outage", topic) == "true")
    # A client that takes a record for possibly stored may keep it beyond its deadline.
    producer.wait(lambda: all(map(producer.is_reported, numbers)), OUTAGE_SECONDS)
    host.do("restore", topic)
    producer.require("reports each record", lambda: producer.unreported == 0)
    for _ in range(3):
        producer.deliver(topic)
    trial.judge(producer, loses=trial.kind == OLD_FRANZ_GO and fault in ("moved", "unanswered"))


class Traffic:
    """A producer's records for a healthy topic, and the longest that one of them has waited.

    A loaded machine delays any producer. So the wait is counted in steps, and a step lasts until a second producer,
    which has only a healthy topic, has had a record delivered. On an idle machine that is within `STEP_SECONDS`.
    """

    def __init__(self, trial: Trial, producer: Producer) -> None:
        self.topic, self._control_topic = f"{trial.topic}-healthy", f"{trial.topic}-control"
        self._producer, self._control = producer, trial.producer(role="control")
        trial.host.do("create", self.topic, HEALTHY_PARTITIONS)
        trial.host.do("create", self._control_topic, 1)
        producer.deliver(self.topic)
        self._control.deliver(self._control_topic)
        # By record: the step and the time at which it was sent.
        self._waiting: dict[int, tuple[int, float]] = {}
        self._steps = 0
        self.pause = self.pause_by_clock = 0.0

    def step(self, keys: int) -> None:
        began = time.monotonic()
        self._waiting[self._producer.write(self.topic, keys)] = self._steps, began
        self._control.deliver(self._control_topic)
        time.sleep(max(0, began + STEP_SECONDS - time.monotonic()))
        self._producer.wait(lambda: True, 0)
        self._steps += 1
        step, sent = next(iter(self._waiting.values()))
        self.pause = max(self.pause, (self._steps - step) * STEP_SECONDS)
        self.pause_by_clock = max(self.pause_by_clock, time.monotonic() - sent)
        self._waiting = {it: sent for it, sent in self._waiting.items() if it not in self._producer.delivered}


def deleted(trial: Trial, steps: int = STEPS, keys: int = 1, returns: bool = False, mode: str | None = None) -> None:
    """One of a producer's two topics is deleted. With more keys, the other then gets records for new partitions."""
    host, topic, producer = trial.host, trial.topic, trial.producer(mode)
    host.do("create", topic, 1)
    producer.deliver(topic)
    traffic = Traffic(trial, producer)
    trial.delete_topic()
    for step in range(2 * steps if returns else steps):
        if step == steps:
            host.do("create", topic, 1)
        # Java's `send` blocks the application while the client knows that the topic is missing.
        if step == 0 or step % 10 == 0 and (trial.kind != JAVA or step > steps * 3 // 2):
            producer.write(topic)
        traffic.step(keys if step % 5 == 0 else 1)
    what = f"the healthy topic pauses for {traffic.pause:.1f} s, or {traffic.pause_by_clock:.1f} s by the clock"
    trial.checks.append((what, traffic.pause <= MAX_PAUSE_SECONDS, f"the limit is {MAX_PAUSE_SECONDS} s"))
    errors = host.do("errors", traffic.topic).split()
    trial.checks.append(("no request for the healthy topic closes its connection", "closed" not in errors, errors))
    if returns:
        producer.require("reports each record", lambda: producer.unreported == 0)
    trial.judge(producer, traffic.topic)


def appearing(trial: Trial, is_recreated: bool) -> None:
    """A topic appears between two pipelined batches: the producer's first ones, or its first after a deletion."""
    host, topic, producer = trial.host, trial.topic, trial.producer()
    if is_recreated:
        host.do("create", topic, 1)
        producer.deliver(topic)
        trial.delete_topic()
    host.do("announce", topic, 1)
    # franz-go pipelines only after a partition's first success.
    if is_recreated or trial.kind in (JAVA, CONFLUENT):
        trial.pipeline(producer)
    for _ in range(3):
        producer.write(topic)
    producer.require("reports each record", lambda: producer.unreported == 0)
    # franz-go fails each record for a topic that has a new id, as with Kafka.
    if not is_recreated or trial.kind in (JAVA, CONFLUENT):
        producer.deliver(topic)
    trial.judge(producer)


def compressed(trial: Trial) -> None:
    host, topic = trial.host, trial.topic
    for codec in CODECS:
        trial.topic = f"{topic}-{codec}"
        host.do("create", trial.topic, 2)
        producer = trial.producer(codec)
        producer.topic = trial.topic
        # The applications in Go fill larger values with random bytes.
        producer.send(1_000, 4, (2,))
        producer.require("reports each record", lambda it=producer: it.unreported == 0)
        # librdkafka and franz-go send a batch as it is if its compression gains nothing.
        found = set(host.do("compression", trial.topic).split()) - {"none"}
        trial.checks.append((f"it writes {codec}", found == {codec} and not producer.failed, (found, producer.failed)))
        trial.judge(producer)


FAULTY_WRITES = {
    "landed": partial(faulty_write, fault="landed"),
    "vanished": partial(faulty_write, fault="vanished"),
    "pipelined-landed": partial(faulty_write, fault="landed", is_pipelined=True),
    "pipelined-vanished": partial(faulty_write, fault="vanished", is_pipelined=True),
    "moved": partial(faulty_write, fault="moved"),
    "unanswered": partial(faulty_write, fault="unanswered"),
}
MISSING_TOPICS = {
    "deleted": deleted,
    "new-partitions": partial(deleted, steps=MANY_STEPS, keys=MANY_KEYS),
    "returning": partial(deleted, keys=MANY_KEYS, returns=True),
    "returning-plain": partial(deleted, keys=MANY_KEYS, returns=True, mode=PLAIN),
    "appearing": partial(appearing, is_recreated=False),
    "recreated": partial(appearing, is_recreated=True),
}


def side_by_side(
    report: Report, host: Host, launcher: Launcher, kinds: list[Kind], steps: Callable[[Trial], None]
) -> None:
    if OLD_FRANZ_GO in kinds:
        OLD_FRANZ_GO.install()
    trials = [Trial(host, launcher, kind) for kind in kinds]
    with ThreadPoolExecutor(len(trials)) as threads:
        list(threads.map(lambda trial: trial.run(steps), trials))
    for trial in trials:
        for what, holds, detail in trial.checks:
            report.check(f"{trial.kind.name}: {what}", holds, detail)


def run_scenarios(run_scenario: Callable[..., None], installed: Collection[Kind], is_selected: bool) -> None:
    """Idempotent producers of Java, confluent-kafka and franz-go write to `tests/clients/host`, which runs the code of
    the guide to `producer` or the `broker` layer. A write's outcome is unknown, or its leader or its response is lost,
    and the record's deadline passes. Or one of two topics is deleted, returns, or appears between two pipelined
    batches. No acknowledged record is lost, repeated or reordered, and the other topic pauses for at most two seconds.
    Time in which a second producer is held up too does not count, so that a loaded machine passes. In
    `returning-plain` the producers have no idempotence, and in `compressed` they write with each codec. These two and
    `returning` run by default, on the guide's code. `--only linked` runs all, and adds franz-go 1.22.0, which is
    expected to lose a record after a lost leader or response.
    """
    kinds = [kind for kind in PATIENT if kind in installed]
    if not kinds:
        return
    # The older franz-go needs a build of its own, so it takes part only if `--only` has selected the scenario.
    if FRANZ_GO in kinds and is_selected:
        kinds.append(OLD_FRANZ_GO)
    # The way to write makes no difference to a topic that is missing.
    for scenarios, modes in (
        (FAULTY_WRITES, (GUIDE, *LAYER)),
        (MISSING_TOPICS, (GUIDE, LAYER[-1])),
        ({"compressed": compressed}, (GUIDE,)),
    ):
        for what, steps in scenarios.items():
            for mode in modes:
                name = f"{PREFIX}{what}-{mode}"
                run_scenario(name, side_by_side, kinds, steps, flags=[mode], start=Host, by_default=name in IN_CI)
