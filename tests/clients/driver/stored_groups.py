"""The example `stored_groups`: one group of two clients and both protocols, through kills and added partitions."""

import signal
import socket
import struct
import subprocess
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import stored
from client import Failed
from diskless import listen_port
from hosts import directory, frame
from kinds import CONFLUENT, JAVA, WORK, Kind
from late_requests import Delayed, DelayingProxy
from launcher import Launcher
from members import Group, Member
from ports import connections, free_ports, responds
from process import WITH_FULL_LOG, Process
from programs import build
from report import Report

GROUP, TOPIC = "billing", "orders"
# Without automatic commits, the offsets are those of the scenario.
CONFIGS = ["enable.auto.commit=false", "reconnect.backoff.max.ms=200"]
# The leader of a classic group finds new partitions in its metadata.
CLASSIC = {JAVA: "metadata.max.age.ms=1000", CONFLUENT: "topic.metadata.refresh.interval.ms=1000"}
# Only its statistics show that confluent-kafka fetches.
STATISTICS = {JAVA: [], CONFLUENT: ["statistics.interval.ms=200"]}
MAX_CONNECTIONS = 1000
# Too large, empty, of an unknown API, and a JoinGroup that ends early.
BAD_FRAMES = b"\x7f\xff\xff\xff", b"\0\0\0\0", b"\0\0\0\x08\x7f\0\0\0\0\0\0\0", b"\0\0\0\x0a\0\x0b\0\0\0\0\0\0\0\0"
# Version 3, without any topic.
PRODUCE = struct.pack(">ihhihhhii", 22, 0, 3, 0, -1, -1, 1, 1000, 0)
SYNC_GROUP, LOAD_IN_PROGRESS = 14, 14
# The offsets of these groups make a load last. It can still end before a request arrives, so restarts are repeated.
OTHER_GROUPS, RESTARTS = 500, 20


class Example:
    """The program with a new directory, at an address that it keeps when it is started again."""

    def __init__(self, log: Path) -> None:
        (self.port,) = free_ports(1)
        self.address, self._log = f"127.0.0.1:{self.port}", log
        self._command = [str(build("stored_groups")), directory(WORK, "stored-groups"), str(self.port)]
        self._start()

    def _start(self) -> None:
        self._process = Process("the example", self._command, self._log, is_server=True)
        listen_port(self._process)

    def kill_and_start(self) -> None:
        self._process.kill()
        self._start()

    def refuses_start_without(self, name: str) -> bool:
        self._process.kill()
        file = Path(self._command[1], name)
        hidden = file.rename(file.with_suffix(".hidden"))
        ended = subprocess.run(self._command, capture_output=True, text=True, timeout=30, check=False)
        hidden.rename(file)
        return ended.returncode == 1 and f"{name}: the file is missing" in ended.stderr

    def disconnects_after(self, frame: bytes) -> bool:
        with socket.create_connection(("127.0.0.1", self.port), timeout=30) as connection:
            connection.sendall(frame)
            return connection.recv(1) == b""

    def says_why_it_drops_a_producer(self) -> bool:
        return self.disconnects_after(PRODUCE) and "this example stores no records" in self._log.read_text()

    def refuses_only_extra_connections(self) -> bool:
        """No other client may be connected."""
        with connections(self.port) as connect:
            served = [it for it in (connect() for _ in range(MAX_CONNECTIONS + 3)) if responds(it)]
            return len(served) == MAX_CONNECTIONS and all(map(responds, served))

    def goes_on_with_full_log(self) -> bool:
        """It prints its address, and logs each bad frame."""
        self._process.kill()
        self._process = Process("the example", [*WITH_FULL_LOG, *self._command], self._log, is_server=True)
        deadline = time.monotonic() + 30
        while self._process.running() and time.monotonic() < deadline:
            with suppress(ConnectionError), connections(self.port) as connect:
                return all(map(self.disconnects_after, BAD_FRAMES)) and responds(connect())
            time.sleep(0.1)
        return False

    def stop(self) -> None:
        """Does nothing: the example has no counters, and is killed when the scenario ends."""


class Scenario:
    def __init__(self, report: Report, example: Example, launcher: Launcher) -> None:
        self._report, self._example, self._launcher = report, example, launcher
        self._group = Group(None, None)
        self._partitions, self._offset = 4, 0
        self._acknowledged: dict[int, int] = {}
        self._shared: set[tuple[str, int]] = set()
        client = launcher(CONFLUENT)
        client.do("create", TOPIC, self._partitions)
        client.quit()

    def join(self, kind: Kind, protocol: str, command: str = "subscribe", topic: str = TOPIC) -> Member:
        classic = [CLASSIC[kind], "heartbeat.interval.ms=500"] if protocol == "classic" else []
        configs = CONFIGS + STATISTICS[kind] + classic
        log = self._launcher.log(f"{kind.name}-{protocol}")
        member = Member(kind, self._launcher.commands[kind], GROUP, protocol, self._example.address, log, configs)
        member.number = len(self._group.members) + 1
        self._group.members.append(member)
        member.do(command, topic)
        return member

    def leave(self, member: Member) -> None:
        self._group.leave(member)

    def downgrade_and_kill(self, last: Member) -> None:
        """The classic members are suspended, so that only the stored records can tell them of the rebalance."""
        classic = [member for member in self._group.members if member is not last]
        for member in classic:
            member.signal(signal.SIGSTOP)
        self.leave(last)
        self._example.kill_and_start()
        for member in classic:
            member.signal(signal.SIGCONT)

    def grow(self) -> None:
        self._partitions += 4
        self._group.members[0].do("grow", TOPIC, self._partitions)

    def _shared_now(self) -> set[tuple[str, int]]:
        owners = Counter(it for member in self._group.members for it in member.assignment())
        return {partition for partition, count in owners.items() if count > 1}

    def _is_settled(self) -> bool:
        # The members are asked one after the other, so a partition that moves meanwhile is seen twice, but only once.
        if shared := self._shared_now():
            self._shared |= shared & self._shared_now()
        return self._group.is_balanced((TOPIC, self._partitions)) and self._group.is_stable()

    def check_owners(self, when: str) -> None:
        if not self._group.until(self._is_settled):
            raise Failed(f"{when}, the members have {self._group.describe()} of {self._partitions} partitions")
        self._report.check(f"{when}: each partition has one owner, and none had two", not self._shared, self._shared)

    def check_fetches(self) -> None:
        def without_fetch() -> list[int]:
            return [member.number for member in self._group.members if int(member.do("fetches")[0][0]) == 0]

        self._group.until(lambda: not without_fetch())
        members = without_fetch()
        self._report.check(f"each of the {len(self._group.members)} members fetches", not members, members)

    def commit(self) -> None:
        for member in self._group.members:
            self._offset += 1
            self._acknowledged.update((int(it), self._offset) for _, it in member.do("commit", self._offset))

    def kill(self, when: str) -> None:
        self._example.kill_and_start()
        # Java's client retries until the coordinator is back.
        reader = next(member for member in self._group.members if member.kind == JAVA)
        found = {int(partition): int(offset) for partition, offset in reader.do("committed", TOPIC, self._partitions)}
        what = f"killed {when}: {len(self._acknowledged)} partitions have their acknowledged commits"
        self._report.check(what, found == self._acknowledged, f"{found} instead of {self._acknowledged}")


def kills(report: Report, example: Example, launcher: Launcher) -> None:
    """On `examples/stored_groups`, the Java client and confluent-kafka share one group, which migrates to the consumer
    protocol and back. The broker is killed four times, and partitions are added. No acknowledged commit is lost, each
    partition has one owner, and each member fetches.
    """
    report.check("only the connections beyond its limit are refused", example.refuses_only_extra_connections())
    report.check("it goes on when its log cannot be written", example.goes_on_with_full_log())
    example.kill_and_start()
    report.check("a bad frame closes its connection", all(map(example.disconnects_after, BAD_FRAMES)))
    report.check("so does a Produce, and the log says why", example.says_why_it_drops_a_producer())
    scenario = Scenario(report, example, launcher)
    for kind in (CONFLUENT, JAVA):
        scenario.join(kind, "classic")
    scenario.check_owners("two classic members")
    scenario.commit()
    scenario.kill("as a classic group")
    scenario.grow()
    scenario.check_owners("partitions are added")
    scenario.commit()

    newer = [scenario.join(CONFLUENT, "consumer"), scenario.join(JAVA, "consumer", "match", "ord.*")]
    scenario.check_owners("two members of the consumer protocol join")
    scenario.check_fetches()
    scenario.commit()
    scenario.grow()
    scenario.kill("while partitions are added")
    scenario.check_owners("after that")
    scenario.commit()

    scenario.leave(newer[1])
    scenario.check_owners("one of them leaves")
    scenario.downgrade_and_kill(newer[0])
    scenario.check_owners("killed directly after the downgrade")
    scenario.commit()
    for name in ("groups", "topics"):
        report.check(f"it refuses to start without its file {name}", example.refuses_start_without(name))
    scenario.kill("at the end")


def sync_during_load(report: Report, proxy: DelayingProxy, launcher: Launcher) -> None:
    """Two Java consumers join a classic group on `examples/stored_groups`, one after the other. Each time a proxy holds
    a `SyncGroup` back, and delivers it while the restarted broker loads its groups. No `poll` throws, and each
    partition gets an owner.
    """
    stored.create(proxy.direct, TOPIC, partitions=4)
    for number in range(OTHER_GROUPS):
        stored.try_commit(proxy.direct, f"other-{number}", TOPIC, 0, -1, "m" * 4000)
    group = launcher.group(JAVA, GROUP, configs={"classic": [*CONFIGS, "heartbeat.interval.ms=500"]})
    for member in ("first", "second"):
        group.join(TOPIC)
        _deliver_during_load(proxy, proxy.delay(SYNC_GROUP, lambda: group.until(proxy.holds_request)))
        is_balanced = group.until(lambda: group.is_balanced((TOPIC, 4)))
        what = f"the {member} consumer goes through a load between its join and its sync without an exception"
        report.check(what, is_balanced, group.describe())
    for member in list(group.members):
        group.leave(member)


def _deliver_during_load(proxy: DelayingProxy, sync: Delayed) -> None:
    for _ in range(RESTARTS):
        sync.broker.close()
        proxy.broker.kill_and_start()
        sync.broker = stored.connect(proxy.direct)
        sync.broker.sendall(sync.request)
        response = frame(sync.broker)
        # If a later request meets the load, this one has met it too.
        if stored.try_commit(proxy.direct, "other-0", TOPIC, 0, -1) == LOAD_IN_PROGRESS:
            sync.client.sendall(response)
            return proxy.resume(sync)
    raise Failed(f"none of {RESTARTS} loads has lasted until the SyncGroup")
