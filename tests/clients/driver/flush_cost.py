"""Records a second of a single example broker with its default sync, and with `log.flush.interval.messages` raised.

librdkafka's producers send records of 1 kB with `acks=all`, each from a process of its own. Each run has a new broker
and directory. The two configs take turns, and the script prints the medians of the rounds as a table.
For the rows of a slow disk, a preloaded library delays each sync. That needs Linux and `cc`.

With `--latency`, one default producer instead sends 5,000 keyed records a second to 12 partitions on the slow disk.
The script prints the time from `produce` to the delivery report, and fails unless each record is acknowledged.
"""

import argparse
import os
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from unittest.mock import patch

from broker import NO_FLUSHES, Broker
from kinds import CONFLUENT, HERE, WORK
from programs import build, limit

RUN_SECONDS = 1800
DIRECTORY = WORK / "flush-cost"
SLOW_SYNC_MS = 20
# The name, the number of producers, the number of partitions, and the mode of `timed_producers.py`.
LOADS = (
    ("one, with its default batching", 1, 1, "batch"),
    ("one, with its default batching", 1, 12, "batch"),
    ("one that waits for each record", 1, 1, "wait"),
    ("eight that wait for each record", 8, 1, "wait"),
    ("eight that wait for each record", 8, 12, "wait"),
)
SLOW_LOADS = (LOADS[1], LOADS[3])
STEADY_RATE, STEADY_PARTITIONS = 5000, 12


def sync_ms() -> float:
    """The median time of an append of 1 kB with its sync."""
    times = []
    with (DIRECTORY / "probe").open("ab", buffering=0) as file:
        for _ in range(200):
            start = time.perf_counter()
            file.write(bytes(1000))
            os.fsync(file.fileno())
            times.append(time.perf_counter() - start)
    return 1000 * median(times)


def slow_disk() -> dict[str, str]:
    """The environment in which each sync of a program is delayed."""
    library, source = DIRECTORY / "slow_sync.so", Path(__file__).with_name("slow_sync.c")
    flags = "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", f"-DSYNC_MS={SLOW_SYNC_MS}"
    subprocess.run(["cc", *flags, "-o", library, source], check=True)
    return {"LD_PRELOAD": str(library)}


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="tests/clients/flush-cost", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--program", type=Path, metavar="PATH", help="a broker that is built already")
    parser.add_argument("--seconds", type=float, default=1.5, metavar="N", help="of one run (1.5)")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="of which the median counts (3)")
    parser.add_argument("--latency", type=float, metavar="SECONDS", help="measure the latency for this long")
    options = parser.parse_args()
    program = options.program or build("broker")
    limit(RUN_SECONDS + int(options.latency or 0))
    *python, _ = CONFLUENT.install()
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)

    def produce(disk: dict[str, str], partitions: int, flags: Sequence[str], script: str, *words: object) -> str:
        """What a script prints that writes to a new broker."""
        data = DIRECTORY / "data"
        flags = f"--data-dir={data}", f"--topic=load:{partitions}", *flags
        with patch.dict(os.environ, disk):
            broker = Broker(program, DIRECTORY / "broker.log", *flags)
        words = HERE / "python" / script, broker.address, *words
        printed = subprocess.check_output([*python, *map(str, words)], text=True)
        broker.crash()
        shutil.rmtree(data)
        return printed

    def rate(disk: dict[str, str], producers: int, partitions: int, mode: str, *flags: str) -> float:
        words = producers, partitions, mode, options.seconds
        return float(produce(disk, partitions, flags, "timed_producers.py", *words))

    print(f"A sync takes {sync_ms():.2f} ms.\n")
    if options.latency:
        print(produce(slow_disk(), STEADY_PARTITIONS, (), "steady_producer.py", STEADY_RATE, options.latency), end="")
        return
    print("| producers | partitions | records a second | without the sync | share that is left |")
    print("| --- | --- | --- | --- | --- |")
    for disk, suffix, loads in ({}, "", LOADS), (slow_disk(), f", with syncs of {SLOW_SYNC_MS} ms", SLOW_LOADS):
        for name, producers, partitions, mode in loads:
            load = disk, producers, partitions, mode
            rounds = [(rate(*load), rate(*load, NO_FLUSHES)) for _ in range(options.rounds)]
            synced, unsynced = (median(rates) for rates in zip(*rounds, strict=True))
            figures = f"{synced:,.0f} | {unsynced:,.0f} | {synced / unsynced:.0%}"
            print(f"| {name}{suffix} | {partitions} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
