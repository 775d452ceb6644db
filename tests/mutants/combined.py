"""Builds the mutants of a suite into one optimised program, and finds those that do not compile."""

import json
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

from suite import Mutant, Suite
from switches import Place, Source

# The length of `REACHED` in selector.rs.
NUMBERS = 1 << 16


def number_mutants(mutants: list[Mutant]) -> dict[Mutant, int]:
    """A number seldom changes with another function, so the next build is incremental."""
    taken: dict[int, Mutant] = {}
    for mutant in mutants:
        number = int(mutant.key, 16) % NUMBERS
        while number in taken:
            number = (number + 1) % NUMBERS
        taken[number] = mutant
    return {mutant: number for number, mutant in taken.items()}


def primary_spans(error: dict[str, Any]) -> Iterator[tuple[str, range]]:
    """The files and bytes of an error. For one inside a macro, those of the macro's call."""
    for span in filter(lambda it: it["is_primary"], error["spans"]):
        while span["expansion"]:
            span = span["expansion"]["span"]
        yield span["file_name"], range(span["byte_start"], span["byte_end"])


def contains(outer: range, inner: range) -> bool:
    return outer.start <= inner.start and inner.stop <= outer.stop


def blame(errors: list[dict[str, Any]], places: dict[Mutant, Place]) -> dict[str, str]:
    """Returns the new forms of the mutants that have caused these errors."""
    unviable: dict[str, str] = {}
    alone: dict[str, str] = {}
    for file, span in (it for error in errors for it in primary_spans(error)):
        of_file = {mutant.key: place for mutant, place in places.items() if mutant.file == file}
        if keys := [key for key, it in of_file.items() if contains(it.mutated, span)]:
            unviable.update(dict.fromkeys(keys, "unviable"))
        else:
            # The switch itself is the cause: it shortens the life of a temporary, for example.
            keys = [key for key, it in of_file.items() if contains(it.whole, span) or contains(span, it.whole)]
            alone.update(dict.fromkeys(keys, "alone"))
    return unviable | alone


class Combined:
    """The suite's crate with its mutants. The form of each is "switched", "alone" or "unviable"."""

    def __init__(self, suite: Suite, mutants: list[Mutant]) -> None:
        self._suite = suite
        self._sources = {it: Source((suite.crate / it).read_bytes()) for it in {it.file for it in mutants}}
        self.numbers = number_mutants(mutants)
        self._switches = {it: self._sources[it.file].switch(it, number) for it, number in self.numbers.items()}
        known = suite.load("forms")
        self.forms = {it.key: known.get(it.key, "switched" if self._switches[it] else "alone") for it in mutants}
        if self.forms.keys() - known.keys():
            # Without the tests, a round of errors takes less time.
            self._compile("check")

    def _write(self) -> dict[Mutant, Place]:
        places: dict[Mutant, Place] = {}
        switched = [it for it in self._switches if self.forms[it.key] == "switched"]
        for file, source in self._sources.items():
            text, of_file = source.rewrite({it: self._switches[it] for it in switched if it.file == file})
            (self._suite.crate / file).write_bytes(text)
            places.update(of_file)
        return places

    def _cargo(self, *arguments: str) -> tuple[str | None, list[dict[str, Any]]]:
        """Returns the program, if one was built, and the compiler's errors in the code."""
        suite = self._suite
        command = ["cargo", *arguments, *suite.cargo_options, "--quiet", "--message-format=json"]
        run = subprocess.run(command, cwd=suite.crate, env=suite.environment, capture_output=True, text=True)
        lines = [json.loads(it) for it in run.stdout.splitlines()]
        errors = [it["message"] for it in lines if it.get("message", {}).get("level") == "error"]
        # A compiler or a linker that has crashed says nothing about a mutant.
        if run.returncode != 0 and not any(it["spans"] for it in errors):
            self._fail(errors, run.stderr)
        return next((it["executable"] for it in lines if it.get("executable")), None), errors

    def _fail(self, errors: list[dict[str, Any]], reason: str) -> None:
        sys.exit("".join(it["rendered"] for it in errors) + f"{self._suite.name}: {reason}")

    def _compile(self, *arguments: str) -> str | None:
        """Removes switches until the crate compiles. That takes several rounds, since one error can hide another."""
        while True:
            places = self._write()
            program, errors = self._cargo(*arguments)
            if not errors:
                self._suite.save("forms", self.forms)
                return program
            blamed = blame(errors, places)
            if not blamed:
                self._fail(errors, "the crate or its tests do not compile")
            self.forms.update(blamed)

    def build(self) -> str:
        """Returns the test program with all mutants that are switched."""
        return self._compile("test", "--no-run")

    def build_alone(self, mutant: Mutant | None) -> str | None:
        """Returns the program with at most this mutant, if it compiles. Optimising would cost more than it saves."""
        for file, source in self._sources.items():
            text = source.mutated(mutant).encode() if mutant and file == mutant.file else source.text
            (self._suite.crate / file).write_bytes(text)
        return self._cargo("test", "--no-run", "--config=profile.dev.package.kafka-coordination.opt-level=0")[0]
