"""What an application has seen in a situation, and whether that is worse than with Kafka."""

import json
from collections import Counter
from collections.abc import Collection
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path

from applications import Application
from kinds import HERE

# What the applications have seen with Apache Kafka.
RECORDING = HERE / "situations.json"
# By how much an application may go on later than with Kafka. A loaded machine needs much of it.
TOLERANCE_SECONDS = 30


class Flaw(StrEnum):
    """README.md defines these. Records that are sent once the application has gone on are "later" ones."""

    PRODUCER_STOPS = "producer stops"
    CONSUMER_STOPS = "consumer stops"
    FAILED = "failed"
    FAILED_LATER = "failed later"
    STORED_ANYWAY = "stored anyway"
    LOST = "lost"
    LOST_LATER = "lost later"
    DUPLICATED = "duplicated"
    REORDERED = "reordered"
    SKIPPED = "skipped"
    READ_AGAIN = "read again"
    ERRORS = "errors"
    CONNECTION_ERRORS = "connection errors"


# An application that stops with Kafka is better off with these flaws, and after any time.
LESSER_FLAWS = {
    Flaw.PRODUCER_STOPS: (Flaw.FAILED, Flaw.FAILED_LATER),
    Flaw.CONSUMER_STOPS: (Flaw.SKIPPED, Flaw.READ_AGAIN, Flaw.ERRORS, Flaw.CONNECTION_ERRORS),
}


@dataclass(frozen=True)
class Outcome:
    # How often each flaw has occurred, if at all.
    flaws: dict[str, int]
    # The longest wait of a producer or consumer that has gone on, after the end of the fault.
    seconds: int
    # The first error of the producer, and that of the consumer.
    errors: list[str]

    def __str__(self) -> str:
        flaws = [flaw if flaw in LESSER_FLAWS else f"{count} {flaw}" for flaw, count in self.flaws.items()]
        return ", ".join([*flaws, f"{self.seconds} s"])

    def worse_than(self, kafka: Outcome, by_chance: Collection[Flaw]) -> list[str]:
        """The respects in which it is worse. Counts depend on timing, so only the kinds of flaws are compared."""
        lesser = [it for flaw in kafka.flaws for it in LESSER_FLAWS.get(flaw, ())]
        worse = [flaw for flaw in self.flaws if flaw not in (*kafka.flaws, *lesser, *by_chance)]
        is_late = self.seconds > kafka.seconds + TOLERANCE_SECONDS
        has_outlasted = any(flaw in kafka.flaws and flaw not in self.flaws for flaw in LESSER_FLAWS)
        return [*worse, "late"] if is_late and not has_outlasted else worse


@dataclass(frozen=True)
class Course:
    """How an application has come through the end of a fault."""

    stopped: Collection[Flaw]
    seconds: float
    # The number of the first record that was sent after it had gone on.
    first_later: int
    # Whether the fault makes records time out, so that those of them which are stored are counted.
    has_timeouts: bool = False

    def after(self, seconds: float) -> Course:
        """The same, for an application that has waited this long before."""
        return replace(self, seconds=max(seconds, self.seconds))


def combined(first: Outcome, second: Outcome) -> Outcome:
    flaws = Counter(first.flaws) + Counter(second.flaws)
    return Outcome(dict(flaws), max(first.seconds, second.seconds), first.errors or second.errors)


def outcome_of(application: Application, course: Course, logs: list[list[int]], first_kept: int) -> Outcome:
    """`logs` has the records of each partition. Those below `first_kept` may have been deleted with their topic."""
    stored = Counter(number for log in logs for number in log)
    lost = [number for number in application.delivered - stored.keys() if number >= first_kept]
    read = Counter(number for number in application.read if number >= first_kept)
    is_reading = application.is_subscribed and Flaw.CONSUMER_STOPS not in course.stopped
    expected = application.delivered & stored.keys() if is_reading else set()
    connection_errors = sum(error.startswith("KafkaConnectionError(") for error in application.errors)
    counts = dict.fromkeys(course.stopped, 1) | {
        Flaw.FAILED: sum(number < course.first_later for number in application.failed),
        Flaw.FAILED_LATER: sum(number >= course.first_later for number in application.failed),
        Flaw.STORED_ANYWAY: len(application.failed.keys() & stored.keys()) if course.has_timeouts else 0,
        Flaw.LOST: sum(number < course.first_later for number in lost),
        Flaw.LOST_LATER: sum(number >= course.first_later for number in lost),
        Flaw.DUPLICATED: stored.total() - len(stored),
        Flaw.REORDERED: sum(_overtaken(log, application.senders) for log in logs),
        Flaw.SKIPPED: sum(number >= first_kept for number in expected - read.keys()),
        Flaw.READ_AGAIN: sum(count > max(stored[number], 1) for number, count in read.items()),
        Flaw.ERRORS: len(application.errors) - connection_errors,
        Flaw.CONNECTION_ERRORS: connection_errors,
    }
    errors = [*list(application.failed.values())[:1], *application.errors[:1]]
    return Outcome({flaw.value: count for flaw, count in counts.items() if count}, round(course.seconds), errors)


def _overtaken(log: list[int], senders: list[int]) -> int:
    """Counts the records whose first copy is behind a later record of their producer."""
    newest: dict[int, int] = {}
    count = 0
    for number in dict.fromkeys(log):
        sender = senders[number]
        newest[sender] = max(number, newest.get(sender, number))
        count += number < newest[sender]
    return count


def load(path: Path) -> dict[str, Outcome]:
    """The outcomes in a file, by the names of their cells."""
    cells = json.loads(path.read_text()) if path.exists() else {}
    return {cell: Outcome(**fields) for cell, fields in cells.items()}


def save(path: Path, outcomes: dict[str, Outcome]) -> None:
    """Adds the outcomes to a file, one on each line."""
    cells = sorted((load(path) | outcomes).items())
    lines = (f"  {json.dumps(cell)}: {json.dumps(asdict(outcome))}" for cell, outcome in cells)
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")
