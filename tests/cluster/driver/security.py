"""A cluster with ACLs, SASL over TLS between all nodes, and a second listener with mutual TLS."""

import re
import secrets
import socket
import ssl
import struct
from functools import cached_property
from pathlib import Path

import java
import wire
from cluster import Cluster, new_uuid
from nodes import Broker, Configs, Controller, ExampleBroker, KafkaBroker, Site, wait
from ports import free_ports
from programs import run

# The super user, as which the nodes and the tools log in.
ADMIN = "admin"
# The client of the listener with mutual TLS. It has a certificate and no password.
CERTIFIED = "CN=certified,O=tests"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


class Secrets:
    """A new certificate authority, the certificates of the nodes and of one client, and new passwords."""

    def __init__(self, directory: Path, users: tuple[str, ...]) -> None:
        self.directory = directory
        self.passwords = {user: secrets.token_hex(16) for user in (ADMIN, *users)}
        self._certify("authority", "/CN=authority")
        self.authority = directory / "authority.crt"
        issuer = "-CA", str(self.authority), "-CAkey", str(directory / "authority.key")
        issued = *issuer, "-addext", "basicConstraints=critical,CA:FALSE"
        self.node = self._certify("node", "/CN=node", *issued, "-addext", "subjectAltName=IP:127.0.0.1")
        self.client = self._certify("client", "/O=tests/CN=certified", *issued)

    def _certify(self, name: str, subject: str, *options: str) -> Path:
        """Returns a file with a new key and its certificate."""
        key, certificate, both = (self.directory / f"{name}.{suffix}" for suffix in ("key", "crt", "pem"))
        new_key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(key)
        run("openssl", "req", "-x509", *new_key, "-days", "30", "-subj", subject, "-out", str(certificate), *options)
        both.write_text(key.read_text() + certificate.read_text())
        return both

    def _login(self, module: str, user: str, more: str = "") -> str:
        return f'{module} username="{user}" password="{self.passwords[user]}"{more};'

    def _stores(self, keystore: Path | None) -> Configs:
        trust: Configs = {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.authority}
        return trust | ({"ssl.keystore.type": "PEM", "ssl.keystore.location": keystore} if keystore else {})

    def node_configs(self) -> Configs:
        """Brokers log in to each other with SCRAM, and to the controller with PLAIN."""
        users = "".join(f' user_{user}="{password}"' for user, password in self.passwords.items())
        return self._stores(self.node) | {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:{ADMIN}",
            "listener.security.protocol.map": "CONTROLLER:SASL_SSL,INTERNAL:SASL_SSL,MUTUAL:SSL",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": self._login(PLAIN, ADMIN, users),
            "inter.broker.listener.name": "INTERNAL",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "listener.name.internal.plain.sasl.jaas.config": self._login(PLAIN, ADMIN, users),
            "listener.name.internal.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "listener.name.internal.scram-sha-512.sasl.jaas.config": self._login(SCRAM, ADMIN),
            "listener.name.mutual.ssl.client.auth": "required",
        }

    def client_configs(self, user: str) -> Configs:
        """The configs of a Java client."""
        if user == CERTIFIED:
            return self._stores(self.client) | {"security.protocol": "SSL"}
        sasl = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": self._login(SCRAM, user)}
        return self._stores(None) | {"security.protocol": "SASL_SSL"} | sasl


class SecuredController(Controller):
    def format_with(self, passwords: dict[str, str]) -> None:
        credentials = [("SCRAM-SHA-256", user) for user in passwords] + [("SCRAM-SHA-512", ADMIN)]
        scram = (f"--add-scram={mechanism}=[name={user},password={passwords[user]}]" for mechanism, user in credentials)
        arguments = "-t", self.site.cluster_id, "-c", self._properties(), "--standalone", *scram
        run(*java.command("kafka.tools.StorageTool", "format", *arguments))


class SecuredBroker(Broker):
    """Both kinds of broker get the same properties."""

    @cached_property
    def mutual_port(self) -> int:
        return free_ports(1)[0]

    def _kafka(self, role: str, listener: str, configs: Configs) -> Path:
        mutual = f"MUTUAL://127.0.0.1:{self.mutual_port}"
        listeners = {
            "listeners": f"INTERNAL://127.0.0.1:{self.port},{mutual}",
            "advertised.listeners": f"INTERNAL://{self.address},{mutual}",
        }
        return super()._kafka(role, listener, configs | listeners)


class SecuredKafkaBroker(SecuredBroker, KafkaBroker):
    pass


class SecuredExampleBroker(SecuredBroker, ExampleBroker):
    def command(self) -> list[str]:
        properties = self._kafka("broker", "INTERNAL", {"broker.rack": self.rack, **self.site.configs})
        # The broker would warn that it ignores this config.
        properties.write_text(re.sub("log.cleaner.dedupe.*\n", "", properties.read_text()))
        options = f"--config-file={properties}", f"--cluster-id={self.site.cluster_id}"
        return [str(self._program), *options, f"--metrics={self.metrics_port}", *self.options]


class SecuredCluster(Cluster):
    def __init__(
        self,
        directory: Path,
        program: Path,
        configs: Configs,
        users: tuple[str, ...],
        controller: Configs | None = None,
    ) -> None:
        """Starts a controller with the configs `controller`. Brokers get `configs`, and each of `users` a password."""
        self.secrets = Secrets(directory, users)
        security = self.secrets.node_configs()
        self.site, self.program = Site(new_uuid(), directory, configs | security), program
        own = {"listener.name.controller.sasl.enabled.mechanisms": "PLAIN", "auto.leader.rebalance.enable": "false"}
        node = SecuredController(self.site, 1, security | own | (controller or {}))
        self.controllers, self.brokers = [node], []
        self.site.controllers = node.address
        node.format_with(self.secrets.passwords)
        node.start()
        node.wait_started()

    def add(self, kafka: tuple[int, ...] = (), ours: tuple[int, ...] = ()) -> list[Broker]:
        added: list[Broker] = [SecuredKafkaBroker(self.site, node_id) for node_id in kafka]
        added += [SecuredExampleBroker(self.site, node_id, self.program) for node_id in ours]
        return self.start(added)

    def connect(self, broker: Broker, user: str = ADMIN) -> socket.socket:
        """Opens a connection, and authenticates with PLAIN or with the certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.secrets.authority)
        if user == CERTIFIED:
            context.load_cert_chain(self.secrets.client)
        plain = socket.create_connection(("127.0.0.1", self._port(broker, user)), 60)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = context.wrap_socket(plain, server_hostname="127.0.0.1")
        if user != CERTIFIED:
            token = f"\0{user}\0{self.secrets.passwords[user]}".encode()
            for key, body in (17, wire.encoded("PLAIN")), (36, struct.pack(">i", len(token)) + token):
                if wire.exchange(connection, wire.request(key, 1, body))[4:6] != bytes(2):
                    raise PermissionError(f"{user} cannot log in to node {broker.id}")
        return connection

    @staticmethod
    def _port(broker: Broker, user: str) -> int:
        return broker.mutual_port if user == CERTIFIED else broker.port

    def client_file(self, user: str) -> Path:
        """Writes the properties of a Java client."""
        servers = ",".join(f"127.0.0.1:{self._port(broker, user)}" for broker in self.brokers)
        configs = self.secrets.client_configs(user) | {"bootstrap.servers": servers}
        file = self.site.directory / f"client-{'certified' if user == CERTIFIED else user}.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in configs.items()))
        return file

    def tool(self, name: str, *arguments: object, via: Broker | None = None) -> str:
        return super().tool(name, *arguments, "--command-config", self.client_file(ADMIN), via=via)

    def metadata_of(self, broker: Broker) -> wire.Metadata:
        return wire.metadata(self.connect(broker))

    def allow(self, acls: dict[str, list[str]]) -> None:
        """Adds the ACLs of each user, which are options of `kafka-acls`, and waits for those of the last."""
        for user, options in acls.items():
            for acl in options:
                self.tool("acls", "--add", "--allow-principal", f"User:{user}", *acl.split())
        self.await_acl(f"User:{user}")

    def await_acl(self, text: str, exists: bool = True) -> None:
        """Waits until every broker has an ACL with this principal or name, or has none."""
        any_acl = struct.pack(">bhbhhbb", 1, -1, 1, -1, -1, 1, 1)

        def has(broker: Broker) -> bool:
            return wire.encoded(text) in wire.call(self.connect(broker), 29, 1, any_acl)

        wait(f"the ACLs of {text} are applied", lambda: all(has(broker) == exists for broker in self.brokers))
