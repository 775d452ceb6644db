"""Starts a local cluster: a controller and a broker of Apache Kafka, and two example brokers."""

import argparse
import os
import signal
import sys
import tempfile
from pathlib import Path

import java
from cluster import Cluster, new_uuid, small_internal_topics
from nodes import Broker, Site
from process import Died, kill_all
from programs import Missing, build, limit

SUGGESTIONS = """
Broker {kafka.id} at {kafka.address} is Apache Kafka's.
Brokers {first.id} at {first.address} and {second.id} at {second.address} are example brokers.
The topic demo has three replicas, and each broker leads one partition. In another terminal, try:

  export PATH={directory}/bin:$PATH
  kafka-topics.sh --bootstrap-server {first.address} --describe
  seq 1000 | kafka-console-producer.sh --bootstrap-server {first.address} --topic demo
  kill {first.process.pid}    # a controlled shutdown of broker {first.id}
  kafka-console-consumer.sh --bootstrap-server {kafka.address} --topic demo --from-beginning --max-messages 1000
  broker-{first.id}    # starts it again
  curl http://127.0.0.1:{second.metrics_port}/metrics

The logs are in {directory}. Ctrl-C stops the cluster and removes it.
"""


def restart(broker: Broker) -> None:
    """Restarts the broker as a child of this process, so that it ends with the cluster."""
    if broker.process.running():
        print(f"Broker {broker.id} is still running, as process {broker.process.pid}", flush=True)
    else:
        broker.start()
        print(f"Broker {broker.id} is starting, as process {broker.process.pid}", flush=True)


def run(directory: Path, program: Path) -> None:
    print("Starting the cluster", flush=True)
    configs = {"default.replication.factor": 3, "min.insync.replicas": 2}
    cluster = Cluster(Site(new_uuid(), directory, configs | small_internal_topics(3)), program, 1, configs)
    kafka, first, second = cluster.add(kafka=(11,), ours=(21, 22))
    cluster.create("demo")
    java.write_tool_scripts(directory / "bin")
    signal.signal(signal.SIGUSR1, lambda *_: restart(first))
    java.write_script(directory / "bin" / f"broker-{first.id}", ["sh", "-c", f"kill -USR1 {os.getpid()}"])
    print(SUGGESTIONS.format(directory=directory, kafka=kafka, first=first, second=second), flush=True)
    while True:
        signal.pause()


def main() -> None:
    parser = argparse.ArgumentParser(prog="examples/cluster", description=__doc__)
    parser.add_argument("--program", type=Path, metavar="PATH", help="an example broker that is built already")
    options = parser.parse_args()
    limit(0)
    with tempfile.TemporaryDirectory(prefix="kafka-cluster-") as directory:
        try:
            print("Fetching Kafka's jars, and building the broker", flush=True)
            java.install()
            run(Path(directory), (options.program or build("broker")).resolve())
        except KeyboardInterrupt:
            pass
        except (Died, Missing, java.Failed) as error:
            sys.exit(f"error: {error}")
        finally:
            kill_all()


main()
