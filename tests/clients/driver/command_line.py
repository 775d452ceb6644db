"""Tests the example broker's command line: exit codes, error messages and log output."""

import contextlib
import os
import pty
import re
import socket
import subprocess
from pathlib import Path

import stored
from broker import Broker
from kinds import WORK
from launcher import Launcher
from report import Report

SECONDS = 60


def command_line(report: Report, broker: Broker, launcher: Launcher, program: Path) -> None:
    """Without a client: the broker's exit codes, errors, log lines and last counters.

    The broker runs on WORK/data, with a topic `demo` of three partitions.
    """

    def check(what: str, pattern: str, text: str, holds: bool = True) -> None:
        report.check(what, bool(re.search(pattern, text)) == holds, text)

    for arguments, code, pattern in (
        (["--version"], 0, r"^kafka-coordination-broker \d+\.\d+\.\d+\n$"),
        (["--heartbeat", "50000"], 2, r"^error: .*--heartbeat.*session timeout"),
        (["--listen=0"], 2, r"^error: --data-dir: missing.*--in-memory"),
        (["--check"], 2, r"error: --data-dir: missing"),
        (["--override", "listeners=SSL://127.0.0.1:0", "--in-memory"], 2, r"^error: listeners: .*--config-file"),
        (["--listen", broker.address, "--in-memory"], 1, r"^error: cannot listen on 127.*--listen"),
        (["--topic", "a/b", "--in-memory"], 1, r"^error: cannot create --topic a/b: .*ASCII alphanumerics"),
        (["--data-dir", __file__], 1, r"^error: --data-dir .* is not a directory"),
    ):
        ended = subprocess.run([program, *arguments], capture_output=True, text=True, timeout=SECONDS, check=False)
        printed = ended.stdout + ended.stderr
        holds = ended.returncode == code and re.search(pattern, printed)
        report.check(f"{arguments[0]}: exit code {code}, with its message", holds, f"{ended.returncode}: {printed}")

    host, _, port = broker.address.rpartition(":")
    for sent in (b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00", b"\0\0\0\x08\0\x04\0\x01\0\0\0\0"):
        with socket.create_connection((host, int(port)), SECONDS) as peer, contextlib.suppress(ConnectionResetError):
            peer.sendall(sent)
            peer.recv(1)
    broker.stop()
    log = launcher.log("broker").read_text()
    check("logs its start", r"started version=\S+ data=\S+/data topics=1 partitions=3", log)
    check("logs a new topic", "topic created topic=demo partitions=3", log)
    for reason in ("an HTTP request", "a TLS handshake", "API key 4"):
        check(f"logs a refused connection: {reason}", f"connection closed: .*{reason}.* client=127", log)

    again = f"--data-dir={WORK / 'data'}", "--topic=demo:12"
    shown = on_terminal(program, *again)
    check("warns of a partition count that it ignores", "--topic demo:12 is ignored: .* 3 partitions", shown)
    check("logs its shutdown on a terminal", "stopped", shown)
    check("and prints no counters there", r"stats \{", shown, holds=False)
    check("unless they are requested", r"stats \{", on_terminal(program, "--in-memory", "--stats-json"))
    quiet = on_terminal(program, *again, rust_log="warn")
    check("RUST_LOG=warn keeps warnings", "WARN", quiet)
    check("and hides the rest", "INFO", quiet, holds=False)
    check("logs no debug events by default", "DEBUG", shown, holds=False)
    verbose = on_terminal(program, "--in-memory", "--verbose")
    check("--verbose logs those of the library", "DEBUG kafka_coordination::", verbose)
    broker.start()


def on_terminal(program: Path, *arguments: str, rust_log: str = "") -> str:
    """Runs a broker on a pseudo-terminal, opens one fetch session, stops the broker, and returns its output."""
    terminal, child = pty.openpty()
    command, environment = [program, "--listen=0", *arguments], {**os.environ, "RUST_LOG": rust_log}
    with subprocess.Popen(command, stdout=child, stderr=child, env=environment) as process:
        os.close(child)
        shown = ""
        try:
            while not (found := re.search(r"listening on (\S+)\s", shown)):
                shown += os.read(terminal, 4096).decode()
            stored.open_session(found[1])
        finally:
            process.terminate()
        # On Linux, reading a closed pseudo-terminal raises an error instead of returning EOF.
        with contextlib.suppress(OSError):
            while more := os.read(terminal, 4096):
                shown += more.decode()
    os.close(terminal)
    return shown
