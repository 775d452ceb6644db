"""The memory of a single example broker and of `diskless`, while clients, groups and topics come and go. Needs Linux.

Both brokers run at once, each on a directory. Every second a round of new confluent-kafka clients begins for each. It
creates a topic, of which one in three is compacted, and writes to it idempotently. A new group reads it, with either
protocol in turn. One of 60 transactional ids aborts a transaction and commits one, both with the group's offsets and
with records for a lasting topic, whose retention is 20 seconds. The round then deletes its group and its topic.

A broker also remembers its recent senders by count, which these clients alone would take hours to reach. So in each
round 500 further senders end a transaction that does not exist.

The script prints the mean resident memory of each fifth of the run, without the pages of the program's file, which the
system loads and drops as it likes.

With `--abandon`, each round leaves behind a transactional id, a group with offsets, and two producers of the lasting
topic. A broker keeps these for up to a week.
"""

import argparse
import re
import time
from pathlib import Path
from statistics import mean

from broker import Broker
from diskless import command, listen_port
from hosts import directory
from kinds import CONFLUENT, HERE, WORK
from process import Process
from programs import build, limit

PERIODS = 5
# The time for the installation, the start and the last rounds.
SPARE_SECONDS = 600
SINGLE_NODE_FLAGS = "--retention-check=10000", "--config=group.initial.rebalance.delay.ms=0"


def resident_mib(process: Process) -> float:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]) / 1024


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="tests/clients/memory-soak", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("minutes", type=int, nargs="?", default=15, metavar="MINUTES", help="of the load (15)")
    parser.add_argument("--abandon", action="store_true", help="leave ids, groups and producers behind")
    options = parser.parse_args()
    seconds, mode = options.minutes * 60, "abandon" if options.abandon else "tidy"
    programs = build("broker"), build("diskless")
    limit(seconds + SPARE_SECONDS)
    *python, _ = CONFLUENT.install()
    work = Path(directory(WORK, f"memory-soak-{mode}"))
    work.mkdir(parents=True)
    node = Broker(programs[0], work / "broker.log", f"--data-dir={work / 'data'}", *SINGLE_NODE_FLAGS)
    diskless = Process("diskless", command(programs[1], {}, str(work / "store")), work / "diskless.log")
    brokers = {"a single node": (node.process, node.address)}
    brokers["diskless"] = diskless, f"127.0.0.1:{listen_port(diskless)}"
    churn = *python, str(HERE / "python" / "churn.py")
    loads = [Process("the load", [*churn, at, str(seconds), mode], work / "load.log") for _, at in brokers.values()]

    samples: dict[str, list[float]] = {name: [] for name in brokers}
    while all(load.running() for load in loads):
        for name, (process, _) in brokers.items():
            samples[name].append(resident_mib(process))
        time.sleep(1)
    for load, (name, sizes) in zip(loads, samples.items(), strict=True):
        rounds, count = load.until(time.monotonic() + SPARE_SECONDS), len(sizes) // PERIODS
        means = [round(mean(sizes[index * count :][:count]), 1) for index in range(PERIODS)]
        print(f"{name}: {rounds} rounds, with means of {means} MiB")


if __name__ == "__main__":
    main()
