"""Kafka Streams with `group.protocol=streams` (KIP-1071), its tool, and the topology description barrier (KIP-1331)."""

import re
import time
from collections.abc import Callable
from pathlib import Path

import streams
import transcript
from broker import Broker
from kinds import JAVA
from launcher import Launcher
from report import Report
from streams import EXACTLY_ONCE, PARTITIONS, SECONDS, Instance
from tools import Tools

GROUP = f"words-{EXACTLY_ONCE}"
DESCRIBE = f"kafka-streams-groups --describe --group {GROUP}"
DELETE = f"kafka-streams-groups --delete --group {GROUP}"
LIST = "kafka-streams-groups --list"
DELETED = f"Deletion of requested streams groups ('{GROUP}') was successful."
# The broker assigns tasks without delay, and removes a killed instance after a short session timeout.
SHORT_INTERVALS = [
    f"--config=group.streams.{config}"
    for config in (
        "heartbeat.interval.ms=500",
        "initial.rebalance.delay.ms=0",
        "min.heartbeat.interval.ms=500",
        "min.session.timeout.ms=6000",
        "session.timeout.ms=6000",
    )
]
# What the example broker logs when `--stall-plugin` takes effect.
STALLED = "plugin call stalled"
# How long the tool retries a deletion while the plugin call of an earlier one hangs.
SECOND_DELETION_MS = 5000


class Checks:
    """Checks the tools' output. The group changes in the background, so each command is retried until it passes."""

    def __init__(self, report: Report, launcher: Launcher) -> None:
        self._report = report
        self.tools = Tools(launcher)

    def eventually(self, what: str, command: str, holds: Callable[[list[str]], bool]) -> None:
        deadline = time.monotonic() + SECONDS
        while not holds(printed := self.tools.run(command)) and time.monotonic() < deadline:
            time.sleep(0.2)
        self._report.check(what, holds(printed), "\n     ".join(["", *printed]))

    def state(self, state: str, members: int) -> None:
        row = f"{GROUP} BROKER (1) sticky {state} {members}"
        self.eventually(f"the group is {state}, members: {members}", f"{DESCRIBE} --state", lambda lines: row in lines)

    def topology(self, what: str, instance: Instance) -> None:
        expected = nodes(transcript.normalize(instance.topology, "BROKER"))
        self.eventually(what, f"{DESCRIBE} --topology", lambda lines: bool(expected) and nodes(lines) == expected)


def group(report: Report, broker: Broker, launcher: Launcher) -> None:
    """The same as `streams`, with `group.protocol=streams`, `exactly_once_v2` and one standby replica. The broker
    creates the internal topics and assigns the tasks. `kafka-streams-groups` lists the group, describes its state,
    members, offsets and topology, and deletes it once it is empty.
    """
    client, checks = launcher(JAVA), Checks(report, launcher)
    run = checks.tools.run
    run(f"kafka-configs --alter --group {GROUP} --add-config streams.num.standby.replicas=1")
    victim, survivor = streams.start(launcher, client, 2, "streams", [EXACTLY_ONCE])
    survivor.await_running()
    checks.eventually("each task is active once, and has a standby if it is stateful", f"{DESCRIBE} --members", shared)
    checks.state("Stable", 2)
    checks.eventually("the group is listed", LIST, lambda lines: lines == [GROUP])
    checks.topology("the tool prints the application's topology", survivor)
    changelog = f"{GROUP}-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog"
    printed = run(f"kafka-topics --describe --topic {changelog}")
    is_created = re.search(f"PartitionCount: {PARTITIONS} .*cleanup.policy=compact", printed[0])
    report.check("the broker has created the changelog topic, with its configs", bool(is_created), printed)
    printed = run(DELETE)
    report.check("a group with members is not deleted", DELETED not in printed and run(LIST) == [GROUP], printed)

    streams.count_across_kills(report, broker, client, victim, [EXACTLY_ONCE])
    checks.state("Stable", 1)
    rows = {f"{GROUP} lines {partition} 0" for partition in range(PARTITIONS)}
    checks.eventually("the input has no lag", f"{DESCRIBE} --offsets", rows.issubset)
    survivor.close()
    checks.state("Empty", 0)
    printed = run(DELETE)
    report.check("the empty group is deleted", DELETED in printed and not run(LIST), printed)
    client.quit()


def barrier(report: Report, broker: Broker, launcher: Launcher, data: Path) -> None:
    """With the example broker only: it is killed between the barrier write and the plugin call of a topology
    description, and between the call and the final write (`--stall-plugin`). The description is requested again and
    served. The deletion of the group is interrupted at the same two points, and the plugin's folder is empty
    afterwards. While its call hangs, Java's Admin retries a second deletion.
    """
    client, checks = launcher(JAVA), Checks(report, launcher)
    stalls = 0

    def restart(*flags: str) -> None:
        broker.crash()
        broker.start(*flags)

    def stalled(what: str, descriptions: int) -> None:
        nonlocal stalls
        stalls += 1
        broker.await_log(STALLED, stalls, SECONDS)
        stored(what, descriptions)

    def stored(what: str, descriptions: int) -> None:
        files = list((data / "topology-descriptions").glob("*"))
        report.check(what, len(files) == descriptions, files)

    restart("--stall-plugin=before")
    [instance] = streams.start(launcher, client, 1, "streams", [EXACTLY_ONCE])
    stalled("a push is stopped between the barrier and the plugin call", 0)
    restart("--stall-plugin=after")
    stalled("the description is requested again, and stopped between the call and the final write", 1)
    printed = checks.tools.run(f"{DESCRIBE} --topology")
    report.check("a description without its final write is not served", not nodes(printed), printed)
    restart()
    instance.await_running()
    checks.topology("the description is requested a third time, and served", instance)
    instance.close()
    checks.state("Empty", 0)

    restart("--stall-plugin=before")
    checks.topology("it is served after a restart, without any member", instance)
    second_admin = Tools(launcher)
    report.check("a second admin lists the group", second_admin.run(LIST) == [GROUP])
    # The tool retries across the restarts.
    checks.tools.begin(f"{DELETE} --timeout {SECONDS * 1000}")
    stalled("a deletion is stopped between the barrier and the plugin call", 1)
    printed = second_admin.run(f"{DELETE} --timeout {SECOND_DELETION_MS}")
    # The tool first lists the groups, which must not be what has timed out.
    has_timed_out = any(GROUP in line and "TimeoutException" in line for line in printed)
    report.check("a second deletion is retried until its own timeout", has_timed_out, printed)
    restart("--stall-plugin=after")
    stalled("the plugin is called again, and the deletion is stopped before the final write", 0)
    restart()
    printed = checks.tools.finish()
    report.check("the group is deleted", DELETED in printed and not checks.tools.run(LIST), printed)
    stored("the plugin holds nothing", 0)
    client.quit()


def nodes(lines: list[str]) -> set[str]:
    """The nodes of a printed topology, each with its edges. Their order is not defined."""
    # The application prints its internal topics without the application id prefix.
    text = "\n".join(lines).replace(f"{GROUP}-", "")
    return set(re.findall(r"^(?:Source|Processor|Sink): .*(?:\n(?:-->|<--) .*)*", text, re.MULTILINE))


def shared(lines: list[str]) -> bool:
    """Whether two members share the tasks of the stateless subtopology 0 and the stateful subtopology 1."""
    roles: dict[str, list[str]] = {"ACTIVE": [], "STANDBY": []}
    for role, tasks in re.findall(r"(ACTIVE|STANDBY): ((?:\d:\[[\d,]+\]; ?)+)", "\n".join(lines)):
        for subtopology, partitions in re.findall(r"(\d):\[([\d,]+)\]", tasks):
            roles[role] += (f"{subtopology}_{partition}" for partition in partitions.split(","))
    tasks = [f"{subtopology}_{partition}" for subtopology in (0, 1) for partition in range(PARTITIONS)]
    return sorted(roles["ACTIVE"]) == tasks and sorted(roles["STANDBY"]) == tasks[PARTITIONS:]
