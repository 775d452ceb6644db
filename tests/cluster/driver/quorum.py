"""The faults of a quorum of three controllers. Each ends with three voters that have caught up."""

import random
import signal
import time
from dataclasses import dataclass

import java
import wire
from cluster import Cluster
from nodes import Broker, Configs, Controller, wait, write_properties
from process import Died

# A request meets an election, or a change that is not committed yet. One that is repeated finds its own result.
RETRIED = "TimeoutException", "NotLeaderOrFollowerException", "VoterNotFoundException", "DuplicateVoterException"


@dataclass(frozen=True)
class Voter:
    directory: str
    end_offset: int
    is_leader: bool


def tool(cluster: Cluster, *arguments: object, configs: Configs | None = None) -> str:
    """Runs `kafka-metadata-quorum` through the brokers. The output is empty if the caller has to try again."""
    file = write_properties(cluster.site.directory / "quorum.properties", cluster.admin_configs() | (configs or {}))
    connection = "--bootstrap-server", cluster.servers, "--command-config", file
    try:
        return cluster.tools("metadata-quorum", *connection, *arguments)
    except java.Failed as error:
        if not any(it in str(error) for it in RETRIED):
            raise
        print(f"     retrying {arguments[0]} after {next(it for it in RETRIED if it in str(error))}", flush=True)
        return ""


def voters(cluster: Cluster) -> dict[int, Voter]:
    table = wait("the quorum is described", lambda: tool(cluster, "describe", "--replication"))
    rows = (row for row in map(str.split, table.splitlines()) if row[-1] in ("Leader", "Follower"))
    return {int(row[0]): Voter(row[1], int(row[2]), row[-1] == "Leader") for row in rows}


def active(cluster: Cluster) -> Controller:
    described = voters(cluster)
    return next(it for it in cluster.controllers if described[it.id].is_leader)


def await_caught_up(cluster: Cluster) -> None:
    end = max(it.end_offset for it in voters(cluster).values())
    wait("all voters have caught up", lambda: all(it.end_offset >= end for it in voters(cluster).values()))


def await_service(cluster: Cluster, rng: random.Random) -> None:
    """An example broker forwards a request to the active controller, and the clients go on."""
    # A tool might choose Kafka's broker, which waits 30 s for a hung controller. The example broker must not wait.
    broker, retention = rng.choice([it for it in cluster.brokers if not it.is_kafka]), rng.randrange(10**9, 10**10)
    if error := wire.set_topic_config(cluster.connect(broker), "numbers", "retention.ms", retention, seconds=28):
        raise Died(f"broker {broker.id} responds to a forwarded request with the error {error}")
    # Either kind of broker may ask a hung controller for the new leader until its session has expired. Nothing shows
    # that before the broker is fenced, and the move fails if that happens during it. A controller checks the sessions
    # eight times in each timeout, so by then it has fenced each late broker, and `await_in_sync` waits for those.
    time.sleep(1.25 * cluster.controllers[0].session_seconds)
    # Each broker learns of this move only if it follows the metadata log of that controller.
    leader = cluster.await_in_sync().partitions["numbers", 0].leader
    cluster.move_leadership(rng.choice([it for it in cluster.brokers if it.id != leader]), "numbers")
    cluster.await_progress("producer", "copier")


def kill_controller(cluster: Cluster, _: Broker, rng: random.Random) -> None:
    controller = active(cluster)
    controller.process.kill()
    await_service(cluster, rng)
    controller.start()
    controller.wait_started()
    await_caught_up(cluster)


def pause_controller(cluster: Cluster, _: Broker, rng: random.Random) -> None:
    """Suspends the active controller until there is another, so that it resumes as a stale leader."""
    controller = active(cluster)
    controller.process.signal(signal.SIGSTOP)
    await_service(cluster, rng)
    controller.process.signal(signal.SIGCONT)
    await_caught_up(cluster)


def change_voters(cluster: Cluster, _: Broker, rng: random.Random) -> None:
    """Removes the active controller from the voters, and adds it again when another one leads."""
    controller = active(cluster)
    directory = voters(cluster)[controller.id].directory
    # The tool reads the new voter's id, directory and endpoint from its own configs.
    own: Configs = {
        "process.roles": "controller",
        "node.id": controller.id,
        "log.dirs": controller.data,
        "controller.listener.names": "CONTROLLER",
        "listeners": f"CONTROLLER://{controller.address}",
    }

    def is_removed() -> bool:
        tool(cluster, "remove-controller", "--controller-id", controller.id, "--controller-directory-id", directory)
        return controller.id not in voters(cluster)

    def is_added() -> bool:
        tool(cluster, "add-controller", configs=own)
        return controller.id in voters(cluster)

    wait(f"{controller.id} is no voter", is_removed)
    await_service(cluster, rng)
    wait(f"{controller.id} is a voter again", is_added)
    await_caught_up(cluster)
