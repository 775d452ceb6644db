"""A suite of `suites.toml`, and the small crate in which its mutants are built.

The time of a build grows with all the code in the crate. So the crate has only the modules that the suite needs, and
its test programs are modules of the library: one compilation and one link.
"""

import json
import os
import re
import shutil
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
OUTPUT = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "mutants"
DEV_DEPENDENCIES = ["allocation-counter", "crc32c", "proptest", "rand_pcg", "serde_json"]
ATTRIBUTES = r"^(?: *(?:#\[\w+\(\n(?:    .*\n)+\)\]|#\[.*|///.*)\n)*"


@dataclass(frozen=True)
class Mutant:
    file: str
    # As cargo-mutants prints it, with its line and column.
    name: str
    # The same without them, as the files in survivors/ list it.
    change: str
    # Stays the same while its function does.
    key: str
    # All that cargo-mutants lists of it.
    entry: dict[str, Any] = field(compare=False)


@dataclass(frozen=True)
class Suite:
    """`suites.toml` explains the fields."""

    name: str
    mutate: list[str]
    programs: list[str]
    modules: dict[str, str]
    functions: dict[str, str] = field(default_factory=dict)
    skip: list[str] = field(default_factory=list)
    features: list[str] = field(default_factory=list)
    dependencies: list[str] = field(default_factory=list)
    cases: int | None = None
    seeds: int | None = None

    @property
    def directory(self) -> Path:
        return OUTPUT / self.name

    @property
    def crate(self) -> Path:
        return self.directory / "crate"

    @property
    def cargo_options(self) -> list[str]:
        return ["--lib", "--features=" + ",".join(["serde", *self.features]), "--config=profile.dev.opt-level=1"]

    @property
    def environment(self) -> dict[str, str]:
        return {
            **({"PROPTEST_CASES": str(self.cases)} if self.cases else {}),
            **({"STORAGE_SEEDS": str(self.seeds)} if self.seeds else {}),
            # Without a seed, the tests run only a part of their cases.
            "PROPTEST_RNG_SEED": "0",
            **os.environ,
            "CARGO_INCREMENTAL": "1",
            "CARGO_TARGET_DIR": str(self.directory / "target"),
            "CARGO_TARGET_TMPDIR": str(self.directory / "target/tmp"),
            # Huge pages save the compiler a sixth of its time.
            "MALLOC_CONF": "thp:always,metadata_thp:always",
            "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
            "PROPTEST_RNG_ALGORITHM": "xs",
            # For `--fail-fast`, for selector.rs, and for panics without a line: a mutant moves the lines below it.
            "RUSTC_BOOTSTRAP": "1",
            "RUSTFLAGS": "--cap-lints=allow -Zlocation-detail=file -Zub-checks=no",
            "RUST_BACKTRACE": "0",
        }

    def takes_over(self, entry: dict[str, Any]) -> bool:
        """Whether `functions` has this mutant of cargo-mutants."""
        if entry["file"] not in self.functions or entry["function"] is None:
            return False
        return bool(re.fullmatch(self.functions[entry["file"]], entry["function"]["function_name"].split("::")[-1]))

    def load(self, name: str) -> dict[str, str]:
        path = self.directory / f"{name}.json"
        return json.loads(path.read_text()) if path.exists() else {}

    def save(self, name: str, by_key: dict[str, str]) -> None:
        # An interrupted run must leave a whole file.
        partial = self.directory / f"{name}.partial"
        partial.write_text(json.dumps(by_key))
        partial.replace(self.directory / f"{name}.json")

    def write_crate(self) -> None:
        shutil.rmtree(self.crate, ignore_errors=True)
        shutil.copytree(ROOT / "src", self.crate / "src", copy_function=shutil.copy)
        shutil.copy(ROOT / "Cargo.lock", self.crate)
        # The vectors and their pins.
        (self.crate / "tests").symlink_to(ROOT / "tests")
        # The diagrams that the docs include.
        (self.crate / "docs").symlink_to(ROOT / "docs")
        (self.crate / "Cargo.toml").write_text(manifest(DEV_DEPENDENCIES + self.dependencies))
        shutil.copy(HERE / "selector.rs", self.crate / "src")
        declarations = "mod selector;\n#[cfg(test)]\nextern crate self as kafka_coordination;\n"
        for program in self.programs:
            declarations += self._copy_program(program)
        for file, pattern in self.modules.items():
            if file.startswith("tests/"):
                keep_modules(self.crate / "programs" / file.split("/")[1] / file, pattern)
            else:
                keep_modules(self.crate / file, pattern)
        library = self.crate / "src/lib.rs"
        features = "#![feature(const_eval_select, core_intrinsics)]"
        library.write_text(library.read_text().replace("#![no_std]", features) + declarations)

    def _copy_program(self, program: str) -> str:
        """Copies a test program with the shared support code, and returns its declaration as a module."""
        copy = self.crate / "programs" / program / "tests"
        for folder in program, "support":
            shutil.copytree(ROOT / "tests" / folder, copy / folder, copy_function=shutil.copy)
        for file in copy.rglob("*.rs"):
            file.write_text(re.sub(r"\bcrate::", f"crate::{program}_tests::", file.read_text()))
        # A test may include an example, a source file, or a page that prints its code.
        for folder in "crates", "docs", "examples", "src":
            (copy.parent / folder).symlink_to(ROOT / folder)
        # A test may also include a file of another test program.
        for other in (ROOT / "tests").iterdir():
            if not (copy / other.name).exists():
                (copy / other.name).symlink_to(other)
        root = next(it for it in (copy / program / "main.rs", copy / program / "lib.rs") if it.exists())
        return f'#[cfg(test)]\n#[path = "{root}"]\nmod {program}_tests;\n'


def load_suites() -> dict[str, Suite]:
    tables = tomllib.loads((HERE / "suites.toml").read_text())
    return {name: Suite(name, **table) for name, table in tables.items()}


def manifest(dev_dependencies: list[str]) -> str:
    """The library's manifest, without the other packages and targets."""
    text = (ROOT / "Cargo.toml").read_text()
    declared = re.search(r"^\[dev-dependencies\]\n((?:.+\n)*)", text, flags=re.MULTILINE)[1].splitlines()
    lines = {it.split()[0]: it for it in declared}
    text = re.sub(r"^(default-)?members = \[[^\]]*\]\n", "", text, flags=re.MULTILINE)
    text = re.sub(r"^(\[\[\w+\]\]|\[dev-dependencies\])\n(.+\n)*", "", text, flags=re.MULTILINE)
    text = text.replace("[package]\n", "[package]\nautotests = false\n")
    needed = [lines.get(it, f"{it}.workspace = true") for it in dev_dependencies]
    return "\n".join([text, "[dev-dependencies]", *needed, ""])


def keep_modules(file: Path, pattern: str) -> None:
    """Removes the modules of a file whose names do not match, with their imports, aliases and lines in a list."""
    text = file.read_text()
    declared = re.findall(r"^(?:pub(?:\(crate\))? )?mod (\w+)(?:;| \{)$", text, flags=re.MULTILINE)
    removed = "|".join(it for it in declared if not re.fullmatch(pattern, it))
    if not removed:
        sys.exit(f"suites.toml: {pattern} keeps all modules of {file}")
    visibility = r"(?:pub(?:\(crate\))? )?"
    imported = re.findall(r"\w+", " ".join(re.findall(rf"use (?:{removed})::([^;]*);", text)))
    items = [
        rf"{visibility}mod (?:{removed});",
        rf"{visibility}mod (?:{removed}) \{{\n(?:.*\n)*?\}}",
        rf"{visibility}use (?:{removed})::[^;]*;",
        rf"{visibility}type \w+ = (?:{'|'.join(imported)});",
        rf"    (?:{removed}),",
    ]
    # The lines keep their numbers, for the compiler's messages.
    blank = re.sub(
        rf"{ATTRIBUTES}(?:{'|'.join(items)})$", lambda it: "\n" * it[0].count("\n"), text, flags=re.MULTILINE
    )
    file.write_text(blank)
