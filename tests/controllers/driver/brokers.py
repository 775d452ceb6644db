"""The tested node leads a cluster with a broker of Kafka's, which recovers when a controller of Kafka's leads again."""

import signal

from cluster import Cluster, wait
from example import ExampleController
from kafka import BROKER_SECONDS, STARTED, KafkaBroker
from node import Node
from report import Report

WARNING = "this node cannot be an active controller"


def brokers(report: Report, cluster: Cluster, tested: ExampleController) -> None:
    """The tested node leads beside a broker of Kafka's, and warns. It stays up as an observer, and the broker's
    heartbeats reach the next leader.
    """
    (kafka,) = cluster.nodes.values()
    cluster.start()
    cluster.join(tested)
    broker = KafkaBroker(cluster, 11)
    broker.await_logged(STARTED)

    replace_only_voter(cluster, kafka, tested)
    has_warned = wait("the broker sends a heartbeat", lambda: WARNING in tested.log.read_text(), BROKER_SECONDS)
    report.check("the tested node warns that it cannot serve the broker", has_warned)

    # The tested node keeps running: its exit would make any broker look for another leader.
    replace_only_voter(cluster, tested, kafka)
    # Only the response to a heartbeat ends a controlled shutdown. A broker is unfenced for a while even without one.
    broker.process.signal(signal.SIGTERM)
    broker.await_logged("The controller has asked us to exit controlled shutdown")
    report.check("the broker's heartbeats reach the next leader", True)
    broker.process.kill()
    cluster.stop()


def replace_only_voter(cluster: Cluster, voter: Node, successor: Node) -> None:
    cluster.await_caught_up(successor.id)
    cluster.admin.add(successor.identity)
    cluster.admin.remove(voter.identity)
    cluster.await_quorum(f"node {successor.id} leads", lambda quorum: quorum.leader == successor.id)
