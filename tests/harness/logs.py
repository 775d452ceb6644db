"""The check that no process has logged a warning, an error or an exception without a known reason."""

import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from report import Report

# The first line of an entry: of SLF4J's simple logger, of `tracing`, or of a thread that has died.
HEADER = re.compile(
    r"(?:[\d:.]+ )?\[.*?\] (?P<java>TRACE|DEBUG|INFO|WARN|ERROR) "
    r"|\S+Z +(?P<rust>TRACE|DEBUG|INFO|WARN|ERROR) "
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


def problems(log: Path, start: int, content: bytes) -> Iterator[str]:
    """The entries of these bytes of a file that need a reason, without their time and with their stack trace.

    A client logs every error code that it retries, so only its exceptions count.
    """
    entries: list[tuple[int, str, list[str]]] = []
    for raw in content.splitlines(keepends=True):
        line = raw.decode(errors="replace").rstrip("\r\n")
        if header := HEADER.match(line):
            level = header["java"] or header["rust"]
            entries.append((start, level, [line[header.end() :]]) if level else (start, "UNCAUGHT", [line]))
        elif entries:
            entries[-1][2].append(line)
        start += len(raw)
    for position, level, lines in entries:
        if any(position in it for it in _shutdowns[log]):
            lines.append(IN_SHUTDOWN)
        entry = "\n".join(lines)
        if level == "UNCAUGHT" or (level in ("WARN", "ERROR") and (log in _servers or EXCEPTION.search(entry))):
            yield f"{level} {entry}"


def check_logs(report: Report, expected: Iterable[str]) -> None:
    """Checks what was logged since the last check against these regular expressions."""
    patterns = [re.compile(it) for it in expected]

    def unexpected() -> tuple[Counter[str], dict[Path, int]]:
        found: Counter[str] = Counter()
        ends = {}
        for log, start in _checked.items():
            with log.open("rb") as file:
                file.seek(start)
                content = b"".join(file.read().rpartition(b"\n")[:2])
            ends[log] = start + len(content)
            for entry in problems(log, start, content):
                if not any(pattern.search(entry) for pattern in patterns):
                    # Entries that differ only in numbers are listed once.
                    summary = re.sub(r"\d+", "N", " | ".join(entry.splitlines()[:2])[:400])
                    found[f"{log.name}: {summary}"] += 1
        return found, ends

    found, ends = unexpected()
    if found:
        # A stack trace that explains an entry may not have been written yet.
        time.sleep(1)
        found, ends = unexpected()
    _checked.update(ends)
    listed = "".join(f"\n     {count} x {summary}" for summary, count in found.most_common())
    report.check("no log has an unexpected warning, error or exception", not found, listed)


def forget_logs() -> None:
    """Ends the checks of all files, whose processes have exited."""
    _checked.clear()
    _servers.clear()
    _shutdowns.clear()
