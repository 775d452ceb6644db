"""The clients: how each is installed at its pinned version, and what it does with fetch sessions."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from programs import run

HERE = Path(__file__).resolve().parents[1]
WORK = HERE / ".work"
JARS, CLASSES = WORK / "java" / "jars", WORK / "java" / "classes"

# Options of the JVM for programs that do not live long enough to gain from the second compiler.
SHORT_LIVED = ("-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")

_run = partial(run, directory=HERE)


@dataclass(frozen=True)
class Kind:
    name: str
    # What the client calls itself in ApiVersions.
    software: str
    # How the broker keys the client's sessions: "id", "name", or "" for a client that has none.
    sessions: str
    # Whether the client closes its session when its consumer is closed.
    closes: bool
    # Whether sessions stay behind when an application has the client let go of a topic while a fetch is in flight.
    abandons: bool
    # Installs the client and returns the command that starts its program.
    install: Callable[[], list]


def java(program, *arguments, options=SHORT_LIVED):
    """The command that runs a Java program, Kafka's or one of ours, by the name of its class."""
    # Kafka says that it serves where it says what else it does.
    levels = {"defaultLogLevel": "warn", "log.kafka.server.KafkaRaftServer": "info"}
    logging = (f"-Dorg.slf4j.simpleLogger.{name}={level}" for name, level in levels.items())
    return ["java", *options, *logging, "-cp", f"{JARS}/*:{CLASSES}", program, *map(str, arguments)]


def _java():
    _run("mvn", "-B", "-q", "-f", "java/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
    sources = map(str, sorted((HERE / "java").glob("*.java")))
    _run("javac", "-Xlint:all,-processing", "-Werror", "-cp", f"{JARS}/*", "-d", str(CLASSES), *sources)
    return java("Client")


# The tests that franz-go is tested with.
OWN_TESTS = WORK / "go" / "kgo.test"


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
    return [str(program)]


def _python(program):
    environment = WORK / "python"
    python = environment / "bin" / "python"
    if not python.exists():
        _run(sys.executable, "-m", "venv", str(environment))
    _run(str(python), "-m", "pip", "install", "-q", "-r", "python/requirements.txt")
    return [str(python), "-B", str(HERE / "python" / program)]


JAVA = Kind("kafka-clients", "apache-kafka-java", "id", True, False, _java)
FRANZ_GO = Kind("franz-go", "kgo", "id", True, True, _go)
KAFKA_PYTHON = Kind("kafka-python", "kafka-python", "name", False, False, lambda: _python("kafka_python_client.py"))
CONFLUENT = Kind("confluent-kafka", "confluent-kafka-python", "", False, False, lambda: _python("confluent_client.py"))
KINDS = [JAVA, FRANZ_GO, KAFKA_PYTHON, CONFLUENT]
