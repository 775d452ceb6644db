"""Three nodes of one kind: Kafka's tool and Admin client describe and change the quorum. Invalid changes fail."""

import time
from dataclasses import replace
from itertools import groupby

import metadata
from admin import Refused
from cluster import wait
from dump import dump
from identity import new_uuid
from ports import free_ports


def membership(report, cluster, new_node):
    """Three nodes of the example, with snapshots that they have made, and a fourth. `kafka-metadata-quorum` describes
    them, their directories, endpoints and progress; adds the fourth to the voters and removes it. The Admin client gets
    the errors of Kafka's controllers for duplicate or unknown voters, wrong cluster ids, missing endpoints, a node that
    cannot be reached, a directory id that never fetches; and nothing changes. The leader is killed (SIGKILL) and
    restarts; the next leader is removed while it leads. Then `kafka-dump-log` reads the snapshots and the log: no batch
    is invalid, and each voter set and each leader is there, in order.
    """
    cluster.start()
    describe_quorum(report, cluster)
    new_node.fill(cluster)
    cluster.join(new_node)
    check_observer(report, cluster, new_node)
    invalid_voter_changes(report, cluster, new_node)
    add_voter(report, cluster, new_node)
    remove_voter(report, cluster, new_node)
    second = leader_dies(report, cluster)
    last = leader_removed(report, cluster)
    for id in last.voters:
        cluster.await_caught_up(id)
    cluster.stop()
    check_log_files(report, cluster, [second.leader, last.leader], last)


def describe_quorum(report, cluster):
    identities = {id: node.identity for id, node in cluster.nodes.items()}
    status = cluster.tool.status()
    report.check("the tool prints the cluster's id", status.cluster == cluster.id, status)
    report.check("a leader among the voters", status.leader in identities and status.epoch > 0, status)
    report.check(
        "each voter's directory",
        status.voters == {id: identity.directory for id, identity in identities.items()},
        status,
    )
    report.check(
        "and endpoint", status.endpoints == {id: [identity.endpoint] for id, identity in identities.items()}, status
    )
    report.check("no observers", not status.observers, status)
    check_statuses(report, cluster, status.leader, status.epoch, status.voters)
    rows = cluster.tool.replication()
    roles = {id: row.role for id, row in rows.items()}
    expected = {id: "Leader" if id == status.leader else "Follower" for id in identities}
    report.check("the table has a leader and followers", roles == expected, rows)
    fresh = all(
        abs(time.time() * 1000 - at) < 20_000 for row in rows.values() for at in (row.last_fetch, row.last_caught_up)
    )
    report.check(
        "all of which fetched lately and have caught up", fresh and all(row.lag <= 2 for row in rows.values()), rows
    )


def check_observer(report, cluster, new_node):
    cluster.await_quorum("the new node is an observer", lambda quorum: new_node.id in quorum.observers)
    cluster.await_caught_up(new_node.id)
    row = cluster.tool.replication().get(new_node.id)
    report.check("the new node is in the table as an observer", row and row.role == "Observer", row)
    report.check("with its directory", row and row.directory == new_node.identity.directory, row)


def invalid_voter_changes(report, cluster, new_node):
    """Checks that invalid voter changes fail with the same errors as in Kafka, and leave the voters unchanged."""
    before = cluster.quorum()
    voter = cluster.nodes[before.leader].identity
    moved = replace(voter, directory=new_uuid())
    unreachable = replace(new_node.identity, id=9, directory=new_uuid(), port=free_ports(1)[0])
    admin = cluster.admin
    elsewhere = new_uuid()
    expected = [
        ("adding a voter", "DuplicateVoterException", lambda: admin.add(voter)),
        ("adding a voter's id with another directory", "DuplicateVoterException", lambda: admin.add(moved)),
        (
            "adding under another cluster's id",
            "InconsistentClusterIdException",
            lambda: admin.add(new_node.identity, cluster=elsewhere),
        ),
        ("adding without an endpoint", "InvalidRequestException", lambda: admin.add(new_node.identity, endpoint="-")),
        (
            "adding at another listener",
            "InvalidRequestException",
            lambda: admin.add(new_node.identity, endpoint=f"OTHER://{new_node.identity.address}"),
        ),
        ("adding an unreachable node", "TimeoutException", lambda: admin.add(unreachable)),
        (
            "adding a directory that fetches nothing",
            "TimeoutException",
            lambda: admin.add(replace(new_node.identity, directory=new_uuid())),
        ),
        ("removing a node that is no voter", "VoterNotFoundException", lambda: admin.remove(new_node.identity)),
        ("removing a voter's id with another directory", "VoterNotFoundException", lambda: admin.remove(moved)),
        (
            "removing under another cluster's id",
            "InconsistentClusterIdException",
            lambda: admin.remove(voter, cluster=elsewhere),
        ),
    ]
    for what, error, call in expected:
        try:
            call()
            report.fail(f"{what} is refused", "it was done")
        except Refused as refusal:
            report.check(f"{what} is refused: {error}", refusal.error == error, refusal)
    after = cluster.await_quorum("the leader responds", lambda quorum: True)
    report.check("nothing has changed", after.voters == before.voters and after.leader == before.leader, after)


def add_voter(report, cluster, new_node):
    output = cluster.tool.add(new_node.properties)
    id, directory, endpoint = new_node.id, new_node.identity.directory, new_node.identity.endpoint
    expected = f"Added controller {id} with directory id {directory} and endpoints: {endpoint}"
    report.check("the tool adds the new node", output == expected, output)
    status = cluster.tool.status()
    report.check("it is a voter", status.voters.get(new_node.id) == new_node.identity.directory, status)
    report.check("at its endpoint", status.endpoints.get(new_node.id) == [new_node.identity.endpoint], status)
    report.check("and no observer", len(status.voters) == 4 and not status.observers, status)
    check_statuses(report, cluster, status.leader, status.epoch, status.voters)


def remove_voter(report, cluster, new_node):
    output = cluster.tool.remove(new_node.identity)
    report.check(
        "the tool removes it",
        output.split()
        == f"Removed KRaft controller {new_node.id} with directory id {new_node.identity.directory}".split(),
        output,
    )
    status = cluster.tool.status()
    report.check("it is no voter", new_node.id not in status.voters and len(status.voters) == 3, status)
    check_statuses(report, cluster, status.leader, status.epoch, status.voters)
    cluster.await_quorum("it is an observer again", lambda quorum: new_node.id in quorum.observers)


def leader_dies(report, cluster):
    before = cluster.quorum()
    dead = cluster.nodes[before.leader]
    dead.kill()
    after = cluster.await_quorum("another leader is elected", lambda quorum: quorum.epoch > before.epoch)
    report.check(
        "when the leader dies another voter leads", after.leader in set(before.voters) - {before.leader}, after
    )
    dead.start()
    dead.await_started()
    cluster.await_caught_up(dead.id)
    after = cluster.quorum()
    report.check("the dead one restarts as a voter", after.voters == before.voters, after)
    check_statuses(report, cluster, after.leader, after.epoch, after.voters)
    return after


def leader_removed(report, cluster):
    before = cluster.quorum()
    cluster.admin.remove(cluster.nodes[before.leader].identity)
    after = cluster.await_quorum("another leader is elected", lambda quorum: quorum.epoch > before.epoch)
    left = {id: directory for id, directory in before.voters.items() if id != before.leader}
    report.check("a removed leader hands over to the others", after.voters == left and after.leader in left, after)
    check_statuses(report, cluster, after.leader, after.epoch, after.voters)
    return after


def check_log_files(report, cluster, leaders, last):
    """Checks that kafka-dump-log reads the stopped nodes' log and snapshots, and that the voters' logs are equal."""
    logs = {id: node.metadata for id, node in cluster.nodes.items()}
    log = logs[last.leader]
    snapshots = metadata.snapshots(log).values()
    read = [dump(snapshot) for snapshot in snapshots]
    whole = all(snapshot.batches and not snapshot.invalid and snapshot.has_header_and_footer for snapshot in read)
    report.check(f"Kafka's tool reads {len(read)} snapshots", read and whole, read)
    dumped = dump(*snapshots, *sorted(log.glob("*.log")))
    report.check("and the log", dumped.batches and not dumped.invalid, dumped)
    ids = set(last.voters)
    steps = [[1, 2, 3], [1, 2, 3, 4], [1, 2, 3], sorted(ids)]
    # Each snapshot repeats the voter set, and Kafka's controllers keep taking snapshots, so drop repeats.
    order = [voters for voters, _ in groupby(dumped.voter_sets)]
    report.check("it finds each set of voters", order[-len(steps) :] == steps, order)
    elected = iter(dumped.leaders)
    report.check("and each leader", all(leader in elected for leader in leaders), f"{dumped}, not {leaders}")
    differences = [metadata.difference(logs[id], logs[last.leader], last.high_watermark) for id in ids]
    report.check("the voters' logs are equal", not any(differences), differences)


def check_statuses(report, cluster, leader, epoch, voters):
    """Waits until each running node that reports a status has this leader, epoch and voter set."""
    nodes = [node for node in cluster.nodes.values() if node.running() and node.status()]
    for node in nodes:
        wait(
            f"node {node.id} reports what the leader reports: {leader} {epoch} {sorted(voters)}",
            lambda node=node: (
                (own := node.status()) and (own.leader, own.epoch, own.voters) == (leader, epoch, sorted(voters))
            ),
        )
    if nodes:
        report.check("the nodes themselves report it", True)
