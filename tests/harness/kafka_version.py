"""Controllers and brokers of another release of Kafka. The tools and clients stay those of the driver's release."""

import argparse
import re
from pathlib import Path

from programs import ROOT, run

# A node does not start on a directory that a later release has formatted.
STORAGE_TOOL = "kafka.tools.StorageTool"
POM = Path(__file__).with_suffix(".xml")

_installed: str | None = None


def add_option(parser: argparse.ArgumentParser) -> None:
    def version(text: str) -> str:
        # The drivers format dynamic quorums.
        if not re.fullmatch(r"\d+\.\d+\.\d+", text) or _numbers(text) < (3, 9):
            raise argparse.ArgumentTypeError(f"{text} is not a version from 3.9.0 on")
        return text

    parser.add_argument("--kafka-version", type=version, metavar="X.Y.Z", help="of Kafka's controllers and brokers")


def install(version: str | None) -> None:
    """Fetches this release, which all nodes of Kafka's run from now on."""
    global _installed
    if version:
        properties = f"-Dkafka.version={version}", f"-Dmdep.outputFile={_classpath_file(version)}"
        run("mvn", "-B", "-q", "-f", str(POM), "dependency:build-classpath", *properties)
    _installed = version


def classpath(main_class: str) -> str | None:
    """The class path of a program, unless it comes from the driver's release."""
    if _installed and main_class in ("kafka.Kafka", STORAGE_TOOL):
        return _classpath_file(_installed).read_text()
    return None


def at_least(major: int, minor: int) -> bool:
    return _installed is None or _numbers(_installed) >= (major, minor)


def _classpath_file(version: str) -> Path:
    return ROOT / "target" / f"kafka-{version}.classpath"


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))
