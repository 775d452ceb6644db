"""The faults and moves that a driver has caused, and the log entries that only those explain."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

# For how long a cause explains entries after it has ended: a session timeout and a request timeout, on a slow machine.
EFFECT_SECONDS = 60


class Cause(Enum):
    NEW_LEADER = "a new leader"
    KAFKA_REPLACED = "the replacement of a leader of Kafka's"
    BACKLOG = "the start of clients that have a backlog"
    DAMAGE = "damage to that broker's logs"


@dataclass
class _Period:
    cause: Cause
    # The only log file whose entries it explains, if there is one.
    log: Path | None
    start: float
    end: float = math.inf


_periods: list[_Period] = []


@contextmanager
def causing(*causes: Cause, log: Path | None = None) -> Iterator[None]:
    """Records that the driver causes these while the block runs. With `log`, they concern only that file's node."""
    periods = [_Period(cause, log, time.time()) for cause in causes]
    _periods.extend(periods)
    try:
        yield
    finally:
        for period in periods:
            period.end = time.time() + EFFECT_SECONDS


def forget_causes() -> None:
    _periods.clear()


@dataclass(frozen=True)
class After:
    """A pattern that is expected only during its cause, and for `EFFECT_SECONDS` afterwards."""

    cause: Cause
    pattern: str

    def applies(self, log: Path, logged_at: float | None) -> bool:
        periods = (it for it in _periods if it.cause is self.cause and it.log in (None, log))
        return logged_at is not None and any(it.start <= logged_at <= it.end for it in periods)

    def __str__(self) -> str:
        return f"after {self.cause.value}: {self.pattern}"
