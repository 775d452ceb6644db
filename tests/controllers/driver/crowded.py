"""Clients take all connections of the example's nodes, and then the quorum loses its majority."""

import socket
from contextlib import ExitStack
from struct import pack

from cluster import Cluster, wait
from example import ExampleController
from report import Report

CONNECTIONS = 20
# More than the limit and the spare connections together.
CLIENTS = 100
API_VERSIONS, DESCRIBE_CLUSTER = 18, 60
NO_PROGRESS = "warning: this node neither leads nor fetches"


class SmallController(ExampleController):
    flags = [*ExampleController.flags, "--connections", CONNECTIONS]


def is_served(client: socket.socket, api: int, body: bytes = b"") -> bool:
    """Whether a request of version 0 gets a response. Otherwise the node has closed the connection."""
    request = pack(">hhih", api, 0, 0, -1) + body
    try:
        client.sendall(pack(">i", len(request)) + request)
        return bool(client.recv(1 << 16))
    except ConnectionError:
        return False


def crowded(report: Report, cluster: Cluster) -> None:
    """Idle clients take all connections of two followers of the example, which still elect a leader. Then that one dies
    too, and the last node keeps warning.
    """
    leader = cluster.nodes[cluster.start().leader]
    followers = [node for node in cluster.nodes.values() if node is not leader]
    # A restart closes the connections of the first election, as their idle timeout would.
    for node in followers:
        node.stop()
        cluster.restart(node.id)
    cluster.admin.quit()
    with ExitStack() as stack:

        def connect(node: ExampleController) -> socket.socket:
            return stack.enter_context(socket.create_connection(("127.0.0.1", node.identity.port), timeout=30))

        first, *_ = [connect(node) for node in followers for _ in range(CLIENTS)]
        leader.kill()
        ids = [node.id for node in followers]
        elected = wait("a follower is elected", lambda: (it := followers[0].status().leader) in ids and it)
        report.check("the first client keeps its connection", is_served(first, API_VERSIONS))
        extra = connect(followers[0])
        served = is_served(extra, API_VERSIONS), is_served(extra, DESCRIBE_CLUSTER, bytes(3))
        report.check("a further one is served only Raft requests", served == (True, False), served)
        report.check("the node names its limit", "(--connections, ulimit -n)" in followers[0].log.read_text())

    last = cluster.other(leader.id, elected)
    before = last.log.read_text().count(NO_PROGRESS)
    cluster.nodes[elected].kill()
    warns = wait("the last node warns twice", lambda: last.log.read_text().count(NO_PROGRESS) >= before + 2, 60)
    report.check("a node without a majority says so, and says it again", warns)
