"""The steps that one batch costs a leader, a follower or a single broker: system calls, switches, allocations."""

import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import java
import wire
from cluster import Cluster, new_uuid
from nodes import Configs, Site
from process import Died, Process
from programs import run
from relay import MODES, Relays, send_pipelined

TOPIC = "counted"
BATCHES = 20_000
# What the Java producer puts into its default of 16 kB.
RECORDS, RECORD_BYTES = 148, 100
SYSTEM_CALLS = (
    *("recvfrom", "sendto", "write", "writev", "pread64", "preadv2"),
    *("epoll_wait", "futex", "sched_yield", "mprotect"),
)
EVENTS = {"context switches": "context-switches", "system calls": "raw_syscalls:sys_enter"} | {
    f"of these `{name}`": f"syscalls:sys_enter_{name}" for name in SYSTEM_CALLS
}
Steps = dict[str, float]


def crc32c(content: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in content:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    """For a number from 0 to 8,191."""
    high, low = divmod(2 * number, 128)
    return bytes([low | 128, high] if high else [low])


def new_batch() -> bytes:
    """A batch without a producer id, so that it can be sent many times."""
    null_key, value, now = b"\x01", varint(RECORD_BYTES) + b"x" * RECORD_BYTES, int(time.time() * 1000)
    records = (bytes(2) + varint(index) + null_key + value + bytes(1) for index in range(RECORDS))
    covered = struct.pack(">hiqqqhii", 0, RECORDS - 1, now, now, -1, -1, -1, RECORDS)
    covered += b"".join(varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, len(covered) + 9, -1, 2, crc32c(covered)) + covered


def counting_allocations(program: Path, directory: Path) -> Path:
    """A script that runs the program, and counts its allocations in a file of this directory."""
    library, script = directory / "allocations.so", directory / f"counting-{program.name}"
    if not library.exists():
        source = Path(__file__).with_name("allocations.c")
        run("cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", str(library), str(source))
    java.write_script(script, ["env", f"LD_PRELOAD={library}", f"ALLOCATIONS={directory}", str(program)])
    return script


def count_events(processes: list[Process], work: Callable[[], None]) -> list[Steps]:
    """Runs `work` under `perf stat`, whose command tells when the counters are on."""
    command = "perf", "stat", "-x,", "--log-fd=1", f"--event={','.join(EVENTS.values())}"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    counters = [subprocess.Popen([*command, f"--pid={it.pid}", "sh", "-c", "echo; cat"], **pipes) for it in processes]
    if any(it.stdout.readline() != "\n" for it in counters):
        raise Died("perf cannot count system calls; it needs root")
    work()
    outputs = (it.communicate()[0].splitlines() for it in counters)
    return [{label: float(line.split(",")[0]) for label, line in zip(EVENTS, it, strict=True)} for it in outputs]


def count(processes: list[Process], send: Callable[[], None], directory: Path) -> list[Steps]:
    """The steps of each process for a batch. `perf` slows system calls, so the time is from a run without it."""

    def totals(process: Process) -> Steps:
        allocations = int.from_bytes((directory / str(process.pid)).read_bytes(), sys.byteorder)
        return {"processor time, µs": process.processor_seconds() * 1e6, "allocations": allocations}

    send()
    before = list(map(totals, processes))
    send()
    used = [{key: it - old[key] for key, it in totals(new).items()} for old, new in zip(before, processes, strict=True)]
    steps = (one | other for one, other in zip(used, count_events(processes, send), strict=True))
    return [{label: total / BATCHES for label, total in it.items()} for it in steps]


def count_brokers(program: Path, batch: bytes, directory: Path, configs: Configs) -> list[Steps]:
    cluster = Cluster(Site(new_uuid(), directory, configs), counting_allocations(program, directory), 1, configs)
    brokers = cluster.add(ours=(11, 12, 13))
    cluster.create(TOPIC, replicas=[[it.id for it in brokers]])
    return count_produces([it.process for it in brokers[:2]], brokers[0].port, batch, directory)


def count_produces(processes: list[Process], port: int, batch: bytes, directory: Path) -> list[Steps]:
    # Version 7 of Produce, with acks=all.
    body = struct.pack(">hhii", -1, -1, 30_000, 1) + wire.encoded(TOPIC) + struct.pack(">iii", 1, 0, len(batch))
    request = wire.framed(wire.request(0, 7, body + batch))

    def receive() -> None:
        if error := struct.unpack_from(">h", wire.receive_frame(leader), 16 + len(wire.encoded(TOPIC)))[0]:
            raise Died(f"a batch has failed with the error code {error}")

    with socket.create_connection(("127.0.0.1", port), 60) as leader:
        send = partial(send_pipelined, leader, [request] * BATCHES, receive)
        return count(processes, send, directory)


def measure_steps(program: Path, relay: Path, directory: Path, configs: Configs) -> dict[str, Steps]:
    """Returns the columns of the table."""
    batch = new_batch()
    measured = {"broker": count_brokers(program, batch, directory, configs)}
    for mode in MODES:
        relays = Relays(counting_allocations(relay, directory), mode, directory)
        measured[f"{mode}ing relay"] = count(relays.processes[:2], partial(relays.send, [batch] * BATCHES), directory)
    roles = "leader", "follower"
    return {f"{name}: {role}": it for name, steps in measured.items() for role, it in zip(roles, steps, strict=True)}


def measure_single(program: Path, relay: Path, directory: Path) -> dict[str, Steps]:
    """Returns the columns for `exactly_once` and for a relay without followers. Neither syncs its file."""
    batch = new_batch()
    command = [str(counting_allocations(program, directory)), f"--data-dir={directory / 'single'}", "0"]
    broker = Process("exactly_once", command, directory / "single.log")
    port = int(broker.until(time.monotonic() + 60).rpartition(":")[2])
    wire.metadata(port, create=TOPIC)
    (ours,) = count_produces([broker], port, batch, directory)
    broker.kill()
    relays = Relays(counting_allocations(relay, directory), "push", directory, followers=0)
    (bare,) = count(relays.processes, partial(relays.send, [batch] * BATCHES), directory)
    return {"`exactly_once`": ours, "relay": bare}


def print_steps(columns: dict[str, Steps]) -> None:
    print(f"| one batch of 16 kB | {' | '.join(columns)} |")
    print("| --- " * (len(columns) + 1) + "|")
    for label in next(iter(columns.values())):
        cells = [f"{it[label]:.1f}" for it in columns.values()]
        if any(map(float, cells)):
            print(f"| {label} | {' | '.join(cells)} |")
