"""One broker starts on each `server.properties` of `../shapes` in turn. `../README.md` says where they are from.

The driver fills in each `{{NAME}}`, and reads these comments, which may be repeated:

#> client: PORT PROTOCOL CREDENTIAL...   This client writes and reads. A credential is a SASL mechanism or a PEM file.
#> refused: PATTERN                      The broker exits with 2, and its output matches.
#> environment: NAME=VALUE               The broker gets this variable.
#> override: KEY=VALUE                   The broker gets this `--override`.
#> newline: CRLF                         The file is saved as on Windows.
"""

import re
import secrets
from functools import cached_property
from pathlib import Path

import java
import wire
from cluster import Cluster, new_uuid
from nodes import Configs, Controller, EitherBroker, Site, write_properties
from ports import free_ports
from process import Died
from programs import run
from report import Report
from security import ADMIN, PLAIN, SCRAM, Secrets

SHAPES = Path(__file__).parents[1] / "shapes"
USER, TOPIC = "alice", "orders"
# One controller serves all shapes, so it has a listener for each protocol. The second name is Strimzi's.
CONTROLLER_LISTENERS = {
    "PLAINTEXT": "CONTROLLER",
    "SSL": "CONTROLPLANE-9090",
    "SASL_PLAINTEXT": "CONTROLLER_SASL",
    "SASL_SSL": "CONTROLLER_SASL_SSL",
}


def directives(shape: str, name: str) -> list[str]:
    return re.findall(rf"^#> {name}: (.*)$", shape, re.M)


class ShapesCluster(Cluster):
    """A controller, the files that the shapes name, and a broker that is not running."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.site, self.program, self.brokers = Site(new_uuid(), directory, {}), program, []
        self.secrets = Secrets(directory, (USER,))
        self.broker = EitherBroker(self.site, 11, program)
        self.written = 0
        self.controller_addresses = {it: f"127.0.0.1:{free_ports(1)[0]}" for it in CONTROLLER_LISTENERS}
        self.site.controllers = self.controller_addresses["PLAINTEXT"]
        controller = Controller(self.site, 1, self._controller_configs())
        self.controllers = [controller]
        controller.format("--standalone", *self.secrets.scram_options(sha_512=(ADMIN, USER)))
        controller.start()

        self.passwords = self.secrets.passwords | {"store": self.secrets.store_password, "key": secrets.token_hex(16)}
        run(str(SHAPES / "make-stores"), self.passwords["store"], self.passwords["key"], directory=directory)
        self._values: Configs = {"dir": directory, "data": self.broker.data, "port": self.broker.port}
        self._values |= dict(zip(("port2", "port3"), free_ports(2), strict=True))
        self._values |= {f"password.{name}": it for name, it in self.passwords.items()}
        self._values |= {f"controller.{name}": it for name, it in self.controller_addresses.items()}
        for name in ("authority.crt", "node.crt", "encrypted.key"):
            self._values[name] = " \\\n    ".join((directory / name).read_text().splitlines())
        for file in SHAPES.glob("*.conf"):
            (directory / file.name).write_text(self.filled(file))
        self.configure(self.filled(SHAPES / "kafka-config.properties"))
        self.broker.format()
        controller.wait_started()

    def _controller_configs(self) -> Configs:
        names = CONTROLLER_LISTENERS
        listeners = ",".join(f"{names[protocol]}://{it}" for protocol, it in self.controller_addresses.items())
        return self.secrets.stores(self.secrets.node) | {
            "listeners": listeners,
            "advertised.listeners": listeners,
            "controller.listener.names": ",".join(names.values()),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for protocol, name in names.items()),
            "ssl.client.auth": "required",
            "listener.name.controller_sasl_ssl.ssl.client.auth": "none",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller_sasl.plain.sasl.jaas.config": self.secrets.plain_server(),
            "listener.name.controller_sasl_ssl.plain.sasl.jaas.config": self.secrets.plain_server(),
        }

    @cached_property
    def clients(self) -> java.Clients:
        return java.Clients(self.site.directory)

    def filled(self, file: Path) -> str:
        return re.sub(r"\{\{([\w.]+)\}\}", lambda it: str(self._values[it[1]]), file.read_text())

    def configure(self, shape: str) -> None:
        newline = "\r\n" if directives(shape, "newline") == ["CRLF"] else "\n"
        self.broker.properties.write_text(shape, newline=newline)
        self.broker.environment = dict(it.split("=", 1) for it in directives(shape, "environment"))
        self.broker.overrides = directives(shape, "override")

    def stop_broker(self) -> None:
        """Also ends its session, whose expiry the next start would wait for."""
        self.broker.stop()
        self.tools("cluster", "unregister", "--bootstrap-controller", self.site.controllers, "--id", self.broker.id)

    def client_file(self, port: int, protocol: str, *credentials: str, user: str = USER) -> Path:
        """Writes the properties of a Java client. A credential is a PEM file, or a SASL mechanism."""
        configs = self.secrets.stores(None) | {"bootstrap.servers": f"127.0.0.1:{port}", "security.protocol": protocol}
        for credential in credentials:
            if credential.endswith(".pem"):
                configs |= self.secrets.stores(self.site.directory / credential)
            else:
                login = self.secrets.login(PLAIN if credential == "PLAIN" else SCRAM, user)
                configs |= {"sasl.mechanism": credential, "sasl.jaas.config": login}
        return write_properties(self.site.directory / f"{user}.properties", configs)

    def serves(self, client: Path) -> bool:
        """Whether the client writes a record, and then reads those of all clients so far."""
        if not self.written:
            server = "--bootstrap-server", self.broker.address, "--command-config", client
            self.tools("topics", *server, "--create", "--if-not-exists", "--topic", TOPIC)
        try:
            self.clients("produce", client, TOPIC, 1, 10)
            self.written += 1
            return self.clients("read", client, TOPIC, self.written) == str(self.written)
        except Died:
            del self.clients
            raise


def serves_anonymous(cluster: ShapesCluster, port: int, protocol: str) -> bool:
    try:
        wire.metadata(cluster.secrets.connect(port) if protocol.endswith("SSL") else port)
    except OSError:
        return False
    return True


def check_served(report: Report, cluster: ShapesCluster, name: str, shape: str) -> None:
    broker = cluster.broker
    # Kafka's own parser accepts the file.
    broker.format("--ignore-formatted")
    broker.start()
    broker.wait_started()
    try:
        for port, protocol, *credentials in map(str.split, directives(shape, "client")):
            is_served = cluster.serves(cluster.client_file(int(port), protocol, *credentials))
            found = is_served, serves_anonymous(cluster, int(port), protocol)
            what = f"{protocol} with {' and '.join(credentials)}, and not without" if credentials else protocol
            report.check(f"{name}: it serves {what}", found == (True, not credentials), found)
    finally:
        cluster.stop_broker()


def shapes(report: Report, cluster: ShapesCluster, is_kafka: bool) -> None:
    """Each of 23 shapes of `server.properties` passes `--check`, starts the broker, and serves a Java client, but none
    without the credentials that it requires. Seven more are refused, by `--check` and by a start. `--check` changes no
    file, and no password is printed.
    """
    broker, outputs = cluster.broker, []
    broker.is_kafka = is_kafka

    def files() -> dict[Path, int]:
        return {it: it.stat().st_mtime_ns for it in (broker.data, *broker.data.rglob("*"))}

    def exits(what: str, options: list[str], code: int, messages: list[str]) -> bool:
        before = files()
        actual, output = broker.run_example(*options)
        outputs.append(output)
        holds = actual == code and all(re.search(it, output) for it in messages) and files() == before
        return report.check(f"{what}, and changes no file", holds, f"{actual}, {output}")

    for file in sorted(SHAPES.glob("*.properties")):
        name, shape = file.stem, cluster.filled(file)
        cluster.configure(shape)
        try:
            if messages := directives(shape, "refused"):
                if not is_kafka and exits(f"{name}: --check names each problem and its fix", ["--check"], 2, messages):
                    exits(f"{name}: so does a start", [], 2, messages)
            elif not directives(shape, "client"):
                report.fail(name, "the file names neither a client nor a refusal")
            elif is_kafka or exits(f"{name}: --check passes", ["--check"], 0, []):
                check_served(report, cluster, name, shape)
        except (Died, java.Failed) as error:
            report.fail(name, error)
    printed = "".join(outputs) + broker.logged()
    report.check("no password is printed", not any(it in printed for it in cluster.passwords.values()))
