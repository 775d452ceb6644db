"""The check that no process has logged a warning, an error or an exception without a known reason."""

import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

from causes import After, forget_causes
from report import Report

# The first line of an entry: of SLF4J's simple logger, of `tracing`, or of a thread that has died.
HEADER = re.compile(
    r"(?:(?P<local_time>[\d:.]+) )?\[.*?\] (?P<java>TRACE|DEBUG|INFO|WARN|ERROR) "
    r"|(?P<utc>\S+)Z +(?P<rust>TRACE|DEBUG|INFO|WARN|ERROR) "
    r"|Exception in thread |thread .* panicked at |Traceback \(most recent call last\)|panic: "
)
# An exception is printed on the line after its message. Some of Kafka's have no stack trace.
EXCEPTION = re.compile(r"\n(\w+\.)+[\w$]+(Exception|Error)\b|\n\tat ")

# By log file: how many of its bytes have been checked, and whether a broker or a controller writes it.
_checked: dict[Path, int] = {}
_servers: set[Path] = set()
# By log file: the bytes that were written between a SIGTERM and the next start.
_shutdowns: dict[Path, list[range]] = {}
# The last line of an entry from those bytes.
IN_SHUTDOWN = "logged after SIGTERM"


def watch(log: Path, is_server: bool) -> None:
    """Includes this file in later checks."""
    _checked.setdefault(log, 0)
    if is_server:
        _servers.add(log)
    size = log.stat().st_size
    _shutdowns[log] = [range(it.start, min(it.stop, size)) for it in _shutdowns.get(log, [])]


def mark_shutdown(log: Path) -> None:
    """Notes that the process of this file is about to get SIGTERM."""
    _shutdowns.setdefault(log, []).append(range(log.stat().st_size, sys.maxsize))


def time_of(header: re.Match[str]) -> float | None:
    """When an entry was logged. Java's have only the time of day, and are less than a day old."""
    if header["utc"]:
        return datetime.fromisoformat(f"{header['utc']}+00:00").timestamp()
    if header["local_time"]:
        now = datetime.now()
        today = datetime.fromisoformat(f"{now.date()}T{header['local_time']}")
        return (today - timedelta(days=today > now + timedelta(hours=1))).timestamp()
    return None


def problems(log: Path, start: int, content: bytes) -> Iterator[tuple[float | None, str]]:
    """The entries of these bytes of a file that need a reason: the time of each, and its text with its stack trace.

    A client logs every error code that it retries, so only its exceptions count.
    """
    entries: list[tuple[int, re.Match[str], list[str]]] = []
    for raw in content.splitlines(keepends=True):
        line = raw.decode(errors="replace").rstrip("\r\n")
        if header := HEADER.match(line):
            entries.append((start, header, [line[header.end() :] if header["java"] or header["rust"] else line]))
        elif entries:
            entries[-1][2].append(line)
        start += len(raw)
    for position, header, lines in entries:
        level = header["java"] or header["rust"] or "UNCAUGHT"
        if any(position in it for it in _shutdowns[log]):
            lines.append(IN_SHUTDOWN)
        entry = "\n".join(lines)
        if level == "UNCAUGHT" or (level in ("WARN", "ERROR") and (log in _servers or EXCEPTION.search(entry))):
            yield time_of(header), f"{level} {entry}"


def explains(expected: str | After, log: Path, logged_at: float | None, entry: str) -> bool:
    if isinstance(expected, After):
        return expected.applies(log, logged_at) and explains(expected.pattern, log, logged_at, entry)
    return re.search(expected, entry) is not None


def summary_of(entry: str) -> str:
    """Its first two lines and its exception, without numbers, so that similar entries are listed once."""
    lines = entry.splitlines()
    # Python prints the exception after the stack trace, whose lines are indented.
    unindented = [line for line in lines[1:] if not line[:1].isspace()]
    shown = dict.fromkeys(lines[:2] + unindented[:1])
    # Each line is cut by itself, so that a long message leaves room for its exception.
    return re.sub(r"\d+", "N", " | ".join(line[:400] for line in shown))


def check_logs(report: Report, expected: Iterable[str | After]) -> None:
    """Checks what was logged since the last check against these regular expressions, and counts their matches."""
    patterns = dict.fromkeys(expected)

    def unexpected() -> tuple[Counter[str], Counter[str], dict[Path, int]]:
        found: Counter[str] = Counter()
        matches = Counter({str(it): 0 for it in patterns})
        ends = {}
        for log, start in _checked.items():
            with log.open("rb") as file:
                file.seek(start)
                content = b"".join(file.read().rpartition(b"\n")[:2])
            ends[log] = start + len(content)
            for logged_at, entry in problems(log, start, content):
                reasons = [str(it) for it in patterns if explains(it, log, logged_at, entry)]
                matches.update(reasons)
                if not reasons:
                    found[f"{log.name}: {summary_of(entry)}"] += 1
        return found, matches, ends

    found, matches, ends = unexpected()
    if found:
        # A stack trace that explains an entry may not have been written yet.
        time.sleep(1)
        found, matches, ends = unexpected()
    _checked.update(ends)
    report.log_matches.update(matches)
    listed = "".join(f"\n     {count} x {summary}" for summary, count in found.most_common())
    report.check("no log has an unexpected warning, error or exception", not found, listed)


def forget_logs() -> None:
    """Ends the checks of all files, whose processes have exited."""
    _checked.clear()
    _servers.clear()
    _shutdowns.clear()
    forget_causes()
