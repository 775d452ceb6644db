"""Which log entries fail a scenario. The entries of other programs have the words of Kafka 4.4 and of its clients.

python3 -B -m unittest discover tests/harness
"""

import io
import tempfile
import unittest
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import patch

from logs import check_logs, forget_logs, watch
from report import Report

ERRORS = "org.apache.kafka.common.errors"
FETCHER = "12:00:00.000 [ReplicaFetcherThread-0-21] WARN kafka.server.ReplicaFetcherThread - "
LOG = "12:00:00.000 [ReplicaFetcherThread-0-21] WARN org.apache.kafka.storage.internals.log.UnifiedLog - "

OURS = (
    "2026-01-01T12:00:00.000000Z  WARN kafka_coordination::fetch: any warning",
    "2026-01-01T12:00:00.000000Z ERROR broker: any error",
    "thread 'main' (17) panicked at src/lib.rs:1:1:\nany message",
)
HARMFUL = (
    f"{FETCHER}Error in response for fetch request\norg.apache.kafka.common.protocol.types.SchemaException: Buffer",
    f"{FETCHER}Error in response\njava.lang.RuntimeException: Error reading byte array of 9 byte(s): only 2 byte(s)",
    f"{FETCHER}Found invalid messages during fetch for partition t-0 offset 5",
    f"{FETCHER}Reset fetch offset for partition t-0 from 9 to current leader's latest offset 5",
    f"{LOG}Truncating t-0 to offset 5 below high watermark 9",
    f"[main] ERROR Sender - failed\njava.lang.Exception\n\tat A.b\nCaused by: {ERRORS}.OutOfOrderSequenceException: 3",
    f"[Thread-1] ERROR Load - exception in a client\n{ERRORS}.TimeoutException: Expiring 1 record(s)",
    'Exception in thread "main" java.lang.IllegalStateException\n\tat Client.main(Client.java:1)',
    "panic: runtime error: index out of range",
    'Traceback (most recent call last):\n  File "member.py", line 1, in <module>\nValueError',
    'Traceback (most recent call last):\n  File "parser.py", line 1, in receive\nkafka.errors.CorrelationIdError: 3',
)
HARMLESS = (
    f"{FETCHER}Error in response for fetch request\njava.io.IOException: Connection to 21 was disconnected",
    "[controller] ERROR QuorumController - event failed with Interrupted (treated as UnknownServerException)",
    "[stream] WARN StreamThread - Detected the states of tasks [0_0] are corrupted.\n\tat TaskManager.handleCorruption",
    'Traceback (most recent call last):\n  File "transport.py", line 1, in connection_made\nOSError: [Errno 107]',
)


def check(entry: str, *expected: str) -> tuple[bool, str]:
    """Whether a server's log with this entry passes, and what the check prints."""
    report, printed = Report(), io.StringIO()
    with tempfile.TemporaryDirectory() as directory, redirect_stdout(printed), patch("time.sleep"):
        log = Path(directory, "node.log")
        log.write_text(f"{entry}\n")
        watch(log, is_server=True)
        check_logs(report, expected)
        forget_logs()
    return not report.failed, printed.getvalue()


class CheckLogs(unittest.TestCase):
    def test_our_warnings_and_signs_of_harm_fail_unless_they_are_expected(self) -> None:
        for entry in (*OURS, *HARMFUL):
            with self.subTest(entry):
                self.assertFalse(check(entry, "another entry")[0])
                self.assertTrue(check(entry, ".")[0])

    def test_other_entries_of_other_programs_pass_and_are_printed(self) -> None:
        for entry in HARMLESS:
            with self.subTest(entry):
                has_passed, printed = check(entry)
                self.assertTrue(has_passed)
                self.assertIn("note 1 x node.log: ", printed)

    def test_a_harmless_entry_hides_no_later_one(self) -> None:
        for entry in (*OURS, *HARMFUL):
            with self.subTest(entry):
                self.assertFalse(check(f"{HARMLESS[0]}\n{entry}")[0])
