"""kcat, whose codecs are written in C, reads large batches that the broker has compressed itself."""

import random
import subprocess
import time
from collections.abc import Callable

import stored
from broker import Broker
from client import Failed
from launcher import Launcher
from report import Report

TIMEOUT_SECONDS = 60
OLD = b"a:old\n"
FLAGS = ("--compaction-check=100",)
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}


def document() -> bytes:
    """A line of 204 kB that barely shrinks, so that an encoder mixes stored and compressed blocks."""
    generator, alphabet = random.Random(1), [byte for byte in range(256) if byte != ord("\n")]
    line = bytearray(b"".join(bytes(generator.sample(alphabet, 255)) for _ in range(800)))
    line[40_000:40_005], line[110_000:110_005] = line[100:105], line[200:205]
    return bytes(line)


def large_batches(report: Report, broker: Broker, _launcher: Launcher, client_command: list[str]) -> None:
    """For kcat: it reads batches of several blocks that the broker has recompressed with each codec, and that
    compaction has rewritten.
    """
    def kcat(topic: str, *arguments: str, lines: bytes = b"") -> bytes:
        # The client's command sets the library path, runs a script, and ends with kcat's path.
        command = [*client_command[:2], client_command[-1], "-b", broker.address, "-t", topic, "-K:", *arguments]
        return subprocess.run(command, input=lines, stdout=subprocess.PIPE, check=False, timeout=TIMEOUT_SECONDS).stdout

    large, later = b"document:" + document() + b"\n", [b"a:new\n", b"text:" + b"words " * 100_000 + b"\n"]
    for codec in stored.CODECS[1:]:
        for topic, configs, expected in (
            (f"recompressed-{codec}", {}, [OLD, large, *later]),
            (f"compacted-{codec}", COMPACTED, [large, *later]),
        ):
            stored.create(broker.address, topic, {"compression.type": codec, **configs})
            for lines in (OLD + large, *later):
                kcat(topic, "-P", "-X", "linger.ms=200", lines=lines)
            if configs:
                await_compaction(kcat, topic)
            codecs = {batch.codec for batch in stored.batches(broker.address, topic)}
            read = kcat(topic, "-C", "-e", "-q")
            is_whole = codecs == {codec} and read == b"".join(expected)
            report.check(f"kcat reads all records of {topic}", is_whole, f"{len(read)} bytes of {codecs}")


def await_compaction(kcat: Callable[..., bytes], topic: str) -> None:
    """Waits until the first record is gone, or cannot be read."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while kcat(topic, "-C", "-c1", "-q") == OLD:
        if time.monotonic() > deadline:
            raise Failed(f"{topic} is not compacted")
        time.sleep(0.05)
