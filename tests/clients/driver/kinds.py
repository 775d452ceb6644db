"""The client libraries: how each is installed at its pinned version, and how it uses fetch sessions."""

import shutil
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from programs import Missing, run

HERE = Path(__file__).resolve().parents[1]
WORK = HERE / ".work"
JARS, CLASSES = WORK / "java" / "jars", WORK / "java" / "classes"

# JVM options for programs that exit too soon to gain from the C2 compiler.
SHORT_LIVED = ("-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")

_run = partial(run, directory=HERE)


@dataclass(frozen=True)
class Kind:
    name: str
    # The client's software name in ApiVersions.
    software: str
    # How the client's fetch sessions identify topics: "id", "name", or "" for a client without sessions.
    sessions: str
    # Whether the client closes its session when its consumer is closed.
    closes_session: bool
    # Whether sessions leak when the application unassigns a topic while a fetch is in flight.
    leaks_sessions: bool
    # Installs the client and returns the command that starts its program.
    install: Callable[[], list]


def java(program, *arguments, options=SHORT_LIVED, jars=JARS):
    """Returns the command that runs this Java main class, either Kafka's or one in ../java."""
    # Kafka logs that it has started at the info level.
    levels = {"defaultLogLevel": "warn", "log.kafka.server.KafkaRaftServer": "info"}
    logging = (f"-Dorg.slf4j.simpleLogger.{name}={level}" for name, level in levels.items())
    return ["java", *options, *logging, "-cp", f"{jars}/*:{CLASSES}", program, *map(str, arguments)]


def sibling(command: list[str], role: str) -> list[str]:
    """Returns a client's command, with `client` replaced by the role in the program name."""
    *start, last = command
    path = Path(last)
    return [*start, str(path.with_name(path.name.replace("client", role).replace("Client", role.title())))]


@cache
def _java():
    _run("mvn", "-B", "-q", "-f", "java/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
    sources = map(str, sorted((HERE / "java").glob("*.java")))
    _run("javac", "-Xlint:all,-processing", "-Werror", "-cp", f"{JARS}/*", "-d", str(CLASSES), *sources)
    return java("Client")


def _old_java(version: str) -> list[str]:
    """Returns the command for the same Java program, with an older kafka-clients on its class path."""
    _java()
    jars = JARS.with_name(f"jars-{version}")
    goal = "dependency:copy-dependencies"
    _run("mvn", "-B", "-q", "-f", "java/old/pom.xml", goal, f"-Dkafka.version={version}", f"-DoutputDirectory={jars}")
    return java("Client", jars=jars)


def _node(package: str, program: str) -> list[str]:
    directory = WORK / "node"
    _run("npm", "install", "--prefix", str(directory), "--ignore-scripts", "--no-audit", "--no-fund", package)
    return ["env", f"NODE_PATH={directory / 'node_modules'}", "node", str(HERE / "node" / program)]


def _kcat() -> list[str]:
    """Unpacks kcat's Debian packages under WORK, which needs no root and installs nothing."""
    root = WORK / "kcat"
    kcat = root / "usr" / "bin" / "kcat"
    if not kcat.exists():
        shutil.rmtree(root, ignore_errors=True)
        (root / "lists" / "partial").mkdir(parents=True)
        download = "download", "librdkafka1", "libsasl2-2", "libyajl2", "kcat"
        try:
            run("apt-get", *download, directory=root)
        except Missing:
            # The system's package lists are absent or stale.
            apt = "apt-get", "-o", f"Dir::State::Lists={root / 'lists'}", "-o", f"Dir::Cache={root}"
            run(*apt, "update")
            run(*apt, *download, directory=root)
        for package in root.glob("*.deb"):
            run("dpkg-deb", "-x", str(package), str(root))
    libraries = ":".join(map(str, (root / "usr" / "lib").glob("*-linux-*")))
    program = HERE / "python" / "kcat_client.py"
    return ["env", f"LD_LIBRARY_PATH={libraries}", sys.executable, "-B", str(program), str(kcat)]


# The binary of franz-go's own test suite.
OWN_TESTS = WORK / "go" / "kgo.test"


@cache
def _go_applications() -> Path:
    """Builds one program for the three clients in Go."""
    program = WORK / "go" / "application"
    run("go", "build", "-mod=readonly", "-o", str(program), "./application", directory=HERE / "go")
    return program


def _go_library(name: str) -> list[str]:
    return ["env", f"LIBRARY={name}", str(_go_applications())]


def _go():
    program = WORK / "go" / "client"
    run("go", "build", "-mod=readonly", "-o", str(program), ".", directory=HERE / "go")
    run("go", "build", "-mod=readonly", "-o", str(program.with_name("member")), "./member", directory=HERE / "go")
    run(
        "go",
        "test",
        "-mod=readonly",
        "-c",
        "-o",
        str(OWN_TESTS),
        "github.com/twmb/franz-go/pkg/kgo",
        directory=HERE / "go",
    )
    *environment, _ = _go_library("franz-go")
    return [*environment, str(program)]


@cache
def _python_environment() -> Path:
    environment = WORK / "python"
    python = environment / "bin" / "python"
    if not python.exists():
        _run(sys.executable, "-m", "venv", str(environment))
    _run(str(python), "-m", "pip", "install", "-q", "-r", "python/requirements.txt")
    return python


def _python(program):
    return [str(_python_environment()), "-B", str(HERE / "python" / program)]


def old_kafka_python(version: str) -> list[str]:
    """Returns the command for a Python that has this version of kafka-python in place of the pinned one."""
    python, directory = str(_python_environment()), WORK / f"kafka-python-{version}"
    _run(python, "-m", "pip", "install", "-q", "--upgrade", "--target", str(directory), f"kafka-python=={version}")
    return ["env", f"PYTHONPATH={directory}", python, "-B"]


JAVA = Kind("kafka-clients", "apache-kafka-java", "id", True, False, _java)
FRANZ_GO = Kind("franz-go", "kgo", "id", True, True, _go)
KAFKA_PYTHON = Kind("kafka-python", "kafka-python", "name", False, False, lambda: _python("kafka_python_client.py"))
CONFLUENT = Kind("confluent-kafka", "confluent-kafka-python", "", False, False, lambda: _python("confluent_client.py"))
KINDS = [JAVA, FRANZ_GO, KAFKA_PYTHON, CONFLUENT]

# These clients run the scenario `compatibility`, and few others.
JAVA_2_8 = Kind("kafka-clients-2.8", JAVA.software, "name", True, False, partial(_old_java, "2.8.2"))
JAVA_3_7 = Kind("kafka-clients-3.7", JAVA.software, "id", True, False, partial(_old_java, "3.7.2"))
KCAT = Kind("kcat", "librdkafka", "", False, False, _kcat)
KAFKAJS = Kind("kafkajs", "", "", False, False, partial(_node, "kafkajs@2.2.4", "client.js"))
OLD_KINDS = [JAVA_2_8, JAVA_3_7, KCAT, KAFKAJS]

# These clients run only the situations, and sarama `expired-producer` too.
SARAMA = Kind("sarama", "sarama", "", False, False, partial(_go_library, "sarama"))
KAFKA_GO = Kind("kafka-go", "", "", False, False, partial(_go_library, "kafka-go"))
AIOKAFKA = Kind("aiokafka", "aiokafka", "", False, False, partial(_python, "aiokafka_application.py"))

# It runs only `expired-producer`, `concurrent-sends` and `steady-sends`.
_platformatic = partial(_node, "@platformatic/kafka@2.20.0", "platformatic_application.js")
PLATFORMATIC = Kind("platformatic", "", "", False, False, _platformatic)
ALL_KINDS = [*KINDS, *OLD_KINDS, SARAMA, KAFKA_GO, AIOKAFKA, PLATFORMATIC]
