"""A cluster with ACLs, SASL over TLS between all nodes, and a second listener with mutual TLS."""

import re
import secrets
import socket
import ssl
import struct
from functools import cached_property
from pathlib import Path

import wire
from cluster import Cluster, new_uuid
from nodes import Broker, Configs, ExampleBroker, KafkaBroker, Site, wait, write_properties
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
        self._issued = *issuer, "-addext", "basicConstraints=critical,CA:FALSE"
        self.node = self.certify_node("node")
        self.client = self._certify("client", "/O=tests/CN=certified", *self._issued)
        self.store_password = secrets.token_hex(16)

    def certify_node(self, name: str) -> Path:
        return self._certify(name, "/CN=node", *self._issued, "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost")

    def pkcs12(self, pem: Path) -> Path:
        """Returns a key store with the key and the certificate of this file."""
        store, password = pem.with_suffix(".p12"), f"pass:{self.store_password}"
        run("openssl", "pkcs12", "-export", "-in", str(pem), "-out", str(store), "-passout", password)
        return store

    def connect(self, port: int, is_certified: bool = False) -> ssl.SSLSocket:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.authority)
        if is_certified:
            context.load_cert_chain(self.client)
        plain = socket.create_connection(("127.0.0.1", port), 60)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return context.wrap_socket(plain, server_hostname="127.0.0.1")

    def is_served(self, store: Path, port: int) -> bool:
        """Whether the listener presents the certificate of a key store that was made here."""
        certificate = ssl.PEM_cert_to_DER_cert(store.with_suffix(".crt").read_text())
        with self.connect(port, is_certified=True) as connection:
            return connection.getpeercert(binary_form=True) == certificate

    def _certify(self, name: str, subject: str, *options: str) -> Path:
        """Returns a file with a new key and its certificate."""
        key, certificate, both = (self.directory / f"{name}.{suffix}" for suffix in ("key", "crt", "pem"))
        new_key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(key)
        run("openssl", "req", "-x509", *new_key, "-days", "30", "-subj", subject, "-out", str(certificate), *options)
        both.write_text(key.read_text() + certificate.read_text())
        return both

    def login(self, module: str, user: str, more: str = "") -> str:
        return f'{module} username="{user}" password="{self.passwords[user]}"{more};'

    def plain_server(self) -> str:
        """The login of a node that also knows the password of each user."""
        return self.login(PLAIN, ADMIN, "".join(f' user_{user}="{it}"' for user, it in self.passwords.items()))

    def scram_options(self, sha_512: tuple[str, ...] = (ADMIN,)) -> list[str]:
        """The options of `kafka-storage` that give all users SCRAM-SHA-256, and these users SCRAM-SHA-512 too."""
        pairs = [(256, user) for user in self.passwords] + [(512, user) for user in sha_512]
        return [f"--add-scram=SCRAM-SHA-{bits}=[name={user},password={self.passwords[user]}]" for bits, user in pairs]

    def stores(self, keystore: Path | None) -> Configs:
        trust: Configs = {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.authority}
        return trust | ({"ssl.keystore.type": "PEM", "ssl.keystore.location": keystore} if keystore else {})

    def node_configs(self) -> Configs:
        """Brokers log in to each other with SCRAM, and to the controller with PLAIN."""
        return self.stores(self.node) | {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:{ADMIN}",
            "listener.security.protocol.map": "CONTROLLER:SASL_SSL,INTERNAL:SASL_SSL,MUTUAL:SSL",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": self.plain_server(),
            "inter.broker.listener.name": "INTERNAL",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "listener.name.internal.plain.sasl.jaas.config": self.plain_server(),
            "listener.name.internal.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "listener.name.internal.scram-sha-512.sasl.jaas.config": self.login(SCRAM, ADMIN),
            "listener.name.mutual.ssl.client.auth": "required",
        }

    def client_configs(self, user: str) -> Configs:
        """The configs of a Java client."""
        if user == CERTIFIED:
            return self.stores(self.client) | {"security.protocol": "SSL"}
        sasl = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": self.login(SCRAM, user)}
        return self.stores(None) | {"security.protocol": "SASL_SSL"} | sasl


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
        controllers: int = 1,
    ) -> None:
        """Starts controllers with the configs `controller`. Brokers get `configs`, and each of `users` a password."""
        self.secrets = Secrets(directory, users)
        security = self.secrets.node_configs()
        site = Site(new_uuid(), directory, configs | security)
        own = {"listener.name.controller.sasl.enabled.mechanisms": "PLAIN", "auto.leader.rebalance.enable": "false"}
        super().__init__(site, program, controllers, security | own | (controller or {}))

    def _format_options(self) -> list[str]:
        return self.secrets.scram_options()

    def add(self, kafka: tuple[int, ...] = (), ours: tuple[int, ...] = ()) -> list[Broker]:
        added: list[Broker] = [SecuredKafkaBroker(self.site, node_id) for node_id in kafka]
        added += [SecuredExampleBroker(self.site, node_id, self.program) for node_id in ours]
        return self.start(added)

    def connect(self, broker: Broker, user: str = ADMIN) -> socket.socket:
        """Opens a connection, and authenticates with PLAIN or with the certificate."""
        connection = self.secrets.connect(self._port(broker, user), is_certified=user == CERTIFIED)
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
        return write_properties(file, configs)

    def tool(self, name: str, *arguments: object, via: Broker | None = None) -> str:
        return super().tool(name, *arguments, "--command-config", self.client_file(ADMIN), via=via)

    def admin_configs(self) -> Configs:
        return self.secrets.client_configs(ADMIN)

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
