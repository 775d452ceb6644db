"""The check that no process has logged a warning, an error or an exception without a known reason."""

import re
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


def watch(log: Path, is_server: bool) -> None:
    """Includes this file in later checks."""
    _checked.setdefault(log, 0)
    if is_server:
        _servers.add(log)


def problems(text: str, is_server: bool) -> Iterator[str]:
    """The entries that need a reason, without their time and with their stack trace.

    A client logs every error code that it retries, so only its exceptions count.
    """
    entries: list[tuple[str, list[str]]] = []
    for line in text.splitlines():
        if header := HEADER.match(line):
            level = header["java"] or header["rust"]
            entries.append((level, [line[header.end() :]]) if level else ("UNCAUGHT", [line]))
        elif entries:
            entries[-1][1].append(line)
    for level, lines in entries:
        entry = "\n".join(lines)
        if level == "UNCAUGHT" or (level in ("WARN", "ERROR") and (is_server or EXCEPTION.search(entry))):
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
            for entry in problems(content.decode(errors="replace"), log in _servers):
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
    listed = "".join(f"\n     {count} x {summary}" for summary, count in found.most_common(40))
    report.check("no log has an unexpected warning, error or exception", not found, listed)


def forget_logs() -> None:
    """Ends the checks of all files, whose processes have exited."""
    _checked.clear()
    _servers.clear()
