"""Only the tested node has its own removal when the leader dies. Kafka's controllers elect it all the same."""

from checks import check_status, resign_if_leader, same_log
from cluster import Cluster, wait
from dump import dump
from example import ExampleController
from node import Node
from report import Report


def removed(report: Report, cluster: Cluster, tested: ExampleController) -> None:
    """Kafka's leader removes the tested node from four voters, and dies when only that node has the record. The two
    other controllers elect the removed node, follow it until the removal is committed, and take over.
    """
    cluster.start(later=[tested])
    cluster.add(tested)
    cluster.await_caught_up(tested.id)
    before = resign_if_leader(cluster, tested)
    leader = cluster.nodes[before.leader]
    others = [node for node in cluster.nodes.values() if node not in (leader, tested)]
    remaining = sorted(node.id for node in (leader, *others))
    remove_unnoticed(cluster, tested, leader, others)

    # They need three of their four voters, and the tested node grants no vote to their shorter logs.
    for node in others:
        node.start()
    for node in others:
        node.await_started()
    after = cluster.await_quorum("a controller of Kafka's leads", lambda quorum: quorum.leader != tested.id)
    report.check("a controller of Kafka's leads without the tested node", sorted(after.voters) == remaining, after)
    same_log(report, cluster, tested, "the removed node")
    check_status(report, tested, "it is removed", lambda own: own.voters == remaining)
    successor = cluster.nodes[after.leader]
    leaders = dump(*sorted(successor.metadata.glob("*.log"))).leaders
    later = leaders[len(leaders) - leaders[::-1].index(leader.id) :]
    report.check("Kafka's controllers have elected and followed the removed node", later[0] == tested.id, leaders)
    report.check("and one of them has taken over", later[-1] != tested.id, leaders)
    cluster.stop()


def remove_unnoticed(cluster: Cluster, tested: ExampleController, leader: Node, others: list[Node]) -> None:
    """Leaves Kafka's controllers dead, and the tested node with a removal that `others` lack."""
    admin = cluster.another_admin()
    admin.quorum()
    # The leader refuses a change until it has committed a record.
    cluster.write()
    for node in others:
        node.kill()
    admin.begin_remove(tested.identity)
    wait("the tested node fetches its removal", lambda: tested.id not in tested.status().voters)
    admin.kill()
    leader.kill()
