"""The controller starts on an empty disk with the same cluster id, and later gets its own disk back."""

from pathlib import Path

from checker import check_records, stop_producer
from cluster import Cluster
from nodes import wait
from report import Report


def lost_metadata(report: Report, cluster: Cluster) -> None:
    """Under a controller with an empty disk, the broker refuses each start and changes no file. It serves its records
    when the controller's disk is back.
    """
    (controller,) = cluster.controllers
    (broker,) = cluster.add(ours=(21,))
    cluster.create("only-copy")
    cluster.load("produce", "producer", "only-copy")
    cluster.await_progress("producer")
    count = stop_producer(report, cluster, "producer", "only-copy")
    broker.stop()
    controller.stop()

    def files() -> dict[Path, bytes]:
        return {it: it.read_bytes() for it in broker.data.rglob("*") if it.is_file()}

    def is_refused() -> bool:
        start = len(broker.logged())
        broker.start()
        wait("it exits or joins", lambda: not broker.process.running() or broker.STARTED in broker.logged()[start:])
        return broker.process.ended(0) == 1 and "Keep this disk" in broker.logged()[start:]

    before = files()
    own_disk = controller.data.rename(controller.data.with_suffix(".kept"))
    controller.format("--standalone")
    controller.start()
    controller.wait_started()
    report.check("under an empty controller the broker does not start", is_refused(), broker.process.last_output())
    report.check("nor does it the next time", is_refused(), broker.process.last_output())
    if not report.check("its files are unchanged", files() == before, sorted(it.name for it in broker.data.iterdir())):
        return

    controller.process.kill()
    controller.wipe()
    own_disk.rename(controller.data)
    for node in (controller, broker):
        node.start()
        node.wait_started()
    cluster.await_in_sync()
    check_records(report, cluster, "only-copy", count)
