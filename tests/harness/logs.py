"""The check of what the processes of a scenario have logged.

Each warning or error of our own programs needs a known reason. No list can have all the races of Kafka and its clients,
so their entries need one only if they are a `SIGN` of harm. Their other entries are printed as notes.
"""

import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from causes import After, forget_causes
from report import Report

# The first line of an entry: of SLF4J's simple logger, of `tracing`, or of a thread that has died.
HEADER = re.compile(
    r"(?:(?P<local_time>[\d:.]+) )?\[.*?\] (?P<java>TRACE|DEBUG|INFO|WARN|ERROR) "
    r"|(?P<utc>\S+)Z +(?P<rust>TRACE|DEBUG|INFO|WARN|ERROR) "
    r"|Exception in thread |(?P<panic>thread .* panicked at )|Traceback \(most recent call last\)|panic: "
)
# An exception is printed on the line after its message. Some of Kafka's have no stack trace.
EXCEPTION = re.compile(r"\n(\w+\.)+[\w$]+(Exception|Error)\b|\n\tat ")

# These count only as an entry's exception or as one of its causes. A message may name one that was never thrown.
HARMFUL_EXCEPTIONS = (
    # Wrong bytes, in a request, in a response, or in a file.
    "Schema|BufferUnderflow|CorrelationId(Mismatch)?|InvalidReceive|KafkaProtocol|InvalidRequest|UnsupportedVersion"
    "|MetadataParse|InvalidRecord|RecordValidation|Corrupt(Record|Index|Snapshot)"
    # A gap or an overlap in a log, or in the sequences of a producer.
    "|UnexpectedAppendOffset|OffsetsOutOfOrder|OutOfOrderSequence|LogTruncation"
    # A transaction has failed.
    "|InvalidTxnState|ProducerFenced"
)
SIGN = re.compile(
    rf"\n(Caused by: )?(\w+\.)+({HARMFUL_EXCEPTIONS})(Exception|Error)\b"
    # Kafka's generated parsers throw a plain `RuntimeException`.
    r"|Error reading (byte array|field)|Tried to (allocate|read) .* but there are only|was serialized as null"
    # A log or a snapshot cannot be read.
    r"|Error loading metadata log record|Deserializing record .* failed|Replaying record .* at offset .* failed"
    r"|Found invalid (messages|offset)|Corruption found|Found a corrupted index"
    r"|(Record|batch|Snapshot) is corrupt|Encountered corrupt message|segment may be corrupt"
    # Committed records may be lost.
    r"|below high watermark|Non-monotonic update of high watermark|to current leader's latest offset"
    # An application has got an error, or a thread has died. A traceback that a library logs begins further down.
    r"|exception in a client|^UNCAUGHT (Exception in thread |panic: |Traceback.*\n.*, in <module>)"
)

# By log file: how many of its bytes have been checked, and whether a broker or a controller writes it.
_checked: dict[Path, int] = {}
_servers: set[Path] = set()


class Entry(NamedTuple):
    logged_at: float | None
    # Its level, its message and its stack trace.
    text: str
    # Our programs are those in Rust.
    is_ours: bool

    @property
    def needs_reason(self) -> bool:
        return self.is_ours or SIGN.search(self.text) is not None


def watch(log: Path, is_server: bool) -> None:
    """Includes this file in later checks."""
    _checked.setdefault(log, 0)
    if is_server:
        _servers.add(log)


def time_of(header: re.Match[str]) -> float | None:
    """When an entry was logged. Java's have only the time of day, and are less than a day old."""
    if header["utc"]:
        return datetime.fromisoformat(f"{header['utc']}+00:00").timestamp()
    if header["local_time"]:
        now = datetime.now()
        today = datetime.fromisoformat(f"{now.date()}T{header['local_time']}")
        return (today - timedelta(days=today > now + timedelta(hours=1))).timestamp()
    return None


def problems(log: Path, content: bytes) -> Iterator[Entry]:
    """The warnings, errors and exceptions in these bytes of a file.

    A client logs every error code that it retries, so only its exceptions count.
    """
    entries: list[tuple[re.Match[str], list[str]]] = []
    for raw in content.splitlines():
        line = raw.decode(errors="replace")
        if header := HEADER.match(line):
            entries.append((header, [line[header.end() :] if header["java"] or header["rust"] else line]))
        elif entries:
            entries[-1][1].append(line)
    for header, lines in entries:
        level = header["java"] or header["rust"] or "UNCAUGHT"
        text = "\n".join(lines)
        if level == "UNCAUGHT" or (level in ("WARN", "ERROR") and (log in _servers or EXCEPTION.search(text))):
            yield Entry(time_of(header), f"{level} {text}", is_ours=bool(header["rust"] or header["panic"]))


def explains(expected: str | After, log: Path, entry: Entry) -> bool:
    if isinstance(expected, After):
        return expected.applies(log, entry.logged_at) and explains(expected.pattern, log, entry)
    return re.search(expected, entry.text) is not None


def summary_of(entry: str, width: int) -> str:
    """Its first two lines and its exception, without numbers, so that similar entries are listed once."""
    lines = entry.splitlines()
    # Python prints the exception after the stack trace, whose lines are indented.
    unindented = [line for line in lines[1:] if not line[:1].isspace()]
    shown = dict.fromkeys(lines[:2] + unindented[:1])
    # Each line is cut by itself, so that a long message leaves room for its exception.
    return " | ".join(re.sub(r"\d+", "N", line)[:width] for line in shown)


def check_logs(report: Report, expected: Iterable[str | After]) -> None:
    """Checks what was logged since the last check against these regular expressions, and counts their matches."""
    patterns = dict.fromkeys(expected)

    def unexpected() -> tuple[Counter[str], Counter[str], Counter[str], dict[Path, int]]:
        found: Counter[str] = Counter()
        notes: Counter[str] = Counter()
        matches = Counter({str(it): 0 for it in patterns})
        ends = {}
        for log, start in _checked.items():
            with log.open("rb") as file:
                file.seek(start)
                content = b"".join(file.read().rpartition(b"\n")[:2])
            ends[log] = start + len(content)
            for entry in problems(log, content):
                reasons = [str(it) for it in patterns if explains(it, log, entry)]
                matches.update(reasons)
                if not reasons:
                    # A note is cut before the contents of a request, which would make each one differ.
                    counts, width = (found, 400) if entry.needs_reason else (notes, 180)
                    counts[f"{log.name}: {summary_of(entry.text, width)}"] += 1
        return found, notes, matches, ends

    found, notes, matches, ends = unexpected()
    if found:
        # A stack trace that explains an entry may not have been written yet.
        time.sleep(1)
        found, notes, matches, ends = unexpected()
    _checked.update(ends)
    report.log_matches.update(matches)
    for summary, count in notes.most_common():
        print(f"note {count} x {summary}", flush=True)
    listed = "".join(f"\n     {count} x {summary}" for summary, count in found.most_common())
    report.check("no log has an unexpected warning of ours, or a sign of harm", not found, listed)


def forget_logs() -> None:
    """Ends the checks of all files, whose processes have exited."""
    _checked.clear()
    _servers.clear()
    forget_causes()
