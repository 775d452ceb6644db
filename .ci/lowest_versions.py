#!/usr/bin/env python3
"""Reads `cargo metadata`, and prints the manifest of a package that uses the library with all its features.

That package pins each dependency of the library to the lowest version that the library allows.
"""

import json
import re
import sys
from pathlib import Path

LIBRARY = "kafka-coordination"


def lowest(requirement: str) -> str:
    """Returns 1.2.0 for ^1.2."""
    if not re.fullmatch(r"\^\d+(\.\d+){0,2}", requirement):
        sys.exit(f"the lowest version of the requirement {requirement} is not known")
    numbers = [*requirement.removeprefix("^").split("."), "0", "0"]
    return ".".join(numbers[:3])


def main() -> None:
    library = next(it for it in json.load(sys.stdin)["packages"] if it["name"] == LIBRARY)
    path = json.dumps(str(Path(library["manifest_path"]).parent))
    features = json.dumps(list(library["features"]))
    print('[package]\nname = "lowest-versions"\nedition = "2024"\n\n[dependencies]')
    print(f"{LIBRARY} = {{ path = {path}, features = {features} }}")
    for dependency in library["dependencies"]:
        # Development and build dependencies have a kind.
        if dependency["kind"] is None:
            print(f'{dependency["name"]} = {{ version = "={lowest(dependency["req"])}", default-features = false }}')


if __name__ == "__main__":
    main()
