"""More records at once than the queue of `crates/diskless` holds.

The broker has its defaults. 40 idempotent producers each send two records of 900 KB to each of five partitions, 360 MB
at once, three times. kcat must read each record once and in order. It needs 1.1 GB of disk.
"""

import argparse
import shutil
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from diskless import command, listen_port
from hosts import directory
from kinds import CONFLUENT, HERE, KCAT, WORK
from process import Process, kill_all
from programs import build, limit
from report import Report

PRODUCERS, PARTITIONS, ROUNDS = 40, 5, 3
RUN_SECONDS = 1800


def lines_of(*words: object) -> list[str]:
    return subprocess.run(list(map(str, words)), stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="tests/clients/diskless-burst", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--program", type=Path, metavar="PATH", help="a broker that is built already")
    program = parser.parse_args().program or build("diskless", "s3")
    limit(RUN_SECONDS)
    *python, _ = CONFLUENT.install()
    env, libraries, *_, kcat = KCAT.install()
    report, store, log = Report(), directory(WORK, "burst"), WORK / "burst.log"
    log.unlink(missing_ok=True)
    address = f"127.0.0.1:{listen_port(Process('the broker', command(program, {}, store), log))}"
    for number in range(ROUNDS):
        topic, start = f"burst-{number}", time.monotonic()
        delivered = Counter(lines_of(*python, HERE / "python" / "burst.py", address, topic, PRODUCERS, PARTITIONS))
        what = f"{topic}: {delivered.total()} records were delivered in {time.monotonic() - start:.0f} s"
        report.check(what, len(delivered) == 2 * PRODUCERS * PARTITIONS)
        keys = lines_of(env, libraries, kcat, "-b", address, "-C", "-t", topic, "-e", "-q", "-f", r"%k\n")
        lost, repeated = (delivered - Counter(keys)).total(), (Counter(keys) - delivered).total()
        report.check(f"{topic}: kcat has read each once", not lost and not repeated, f"{lost} lost, {repeated} twice")
        # The sort is stable, so the records of a producer and partition keep the order of the log.
        by_origin = sorted(keys, key=lambda it: it.rpartition("/")[0].split("/"))
        report.check(f"{topic}: they are in order", by_origin == sorted(keys, key=lambda it: it.split("/")))
    kill_all()
    shutil.rmtree(store)
    report.close()
    return 1 if report.failed else 0


sys.exit(main())
