"""Checks of the node under test in a quorum of Kafka's controllers, shared by several scenarios."""

import metadata
from cluster import wait


def resign_if_leader(cluster, tested):
    """Restarts the tested node while it is the leader, because as a leader it writes no metadata."""
    while (quorum := cluster.await_quorum("there is a leader", lambda quorum: True)).leader == tested.id:
        tested.stop()
        cluster.restart(tested.id)
    return quorum


def same_snapshot(report, leader, follower):
    mine, theirs = metadata.snapshots(follower.metadata), metadata.snapshots(leader.metadata)
    common = max(mine.keys() & theirs.keys(), default=None)
    what = f"node {follower.id} has fetched a snapshot of the leader's"
    if report.check(what, common, f"{list(mine)}, not of {list(theirs)}"):
        mine, theirs = mine[common].read_bytes(), theirs[common].read_bytes()
        report.check(f"with the same {len(theirs)} bytes", mine == theirs)


def same_log(report, cluster, tested, state):
    """Checks that the tested node's log equals the leader's, up to the high watermark or its own log end offset."""
    for _ in range(3):
        cluster.write()
    quorum = cluster.await_caught_up(tested.id)
    logs = tested.metadata, cluster.nodes[quorum.leader].metadata
    upto = min(quorum.high_watermark, quorum.ends[tested.id])
    report.check(
        f"{state} has the leader's log, {metadata.compared(*logs, upto)} batches",
        not (d := metadata.difference(*logs, upto)),
        d,
    )


def learns_endpoint(report, cluster, moved):
    """Checks that a voter reports its new endpoint to the leader, and keeps its directory id."""
    at = [moved.identity.endpoint]
    status = wait(
        "the voter has reported its endpoint", lambda: (s := cluster.tool.status()).endpoints.get(moved.id) == at and s
    )
    directory = status.voters.get(moved.id)
    report.check(f"the leader learns where voter {moved.id} is now", directory == moved.identity.directory, status)


def check_status(report, tested, what, condition):
    """Waits until the tested node's own status meets the condition, if the node reports a status."""
    if tested.status():
        report.check(f"the tested node reports that {what}", wait(what, lambda: condition(tested.status())))
