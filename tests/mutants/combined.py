"""Builds many mutants into one optimised program, for a suite whose crate is too large for a build of each.

A function gets a copy of its body for each of its mutants, and the variable MUTANT selects one when the tests run.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from itertools import groupby
from typing import Any

from suite import Mutant, Suite

SELECTOR = """
fn selected_mutant() -> usize {
    static SELECTED: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    *SELECTED.get_or_init(|| std::env::var("MUTANT").map_or(usize::MAX, |it| it.parse().unwrap()))
}

enum Either<A, B> { Mutant(A), Others(B) }

impl<A: Iterator, B: Iterator<Item = A::Item>> Iterator for Either<A, B> {
    type Item = A::Item;

    fn next(&mut self) -> Option<A::Item> {
        match self { Self::Mutant(it) => it.next(), Self::Others(it) => it.next() }
    }
}
"""
# The line before each copy of a body, with the number of its mutant if it has one.
LABEL = re.compile(r"// mutant (\d*)$")


def can_combine(mutant: Mutant) -> bool:
    """A constant has no body. A leaked item is a mutable reference, and so differs from those of the other copies."""
    return mutant.entry["function"] is not None and not re.search(r"iter::once.*Box::leak", mutant.entry["replacement"])


def to_range(source: str, span: dict[str, dict[str, int]]) -> tuple[int, int]:
    lines = source.splitlines(keepends=True)
    start, end = (sum(map(len, lines[: it["line"] - 1])) + it["column"] - 1 for it in (span["start"], span["end"]))
    return start, end


def combine_file(source: str, mutants: dict[int, Mutant]) -> str:
    def function_of(number: int) -> tuple[int, int]:
        return to_range(source, mutants[number].entry["function"]["span"])

    combined, position = "", 0
    for (start, end), numbers in groupby(sorted(mutants, key=function_of), function_of):
        if start < position:
            sys.exit(f"a nested function cannot be combined:\n{source[start:end]}")
        body = start + re.search(r"^[^/\n]*\bfn [^{]*", source[start:end], flags=re.MULTILINE).end()
        # Each copy of such a function returns another type.
        is_iterator = "-> impl Iterator" in source[start:body]
        selected, others = ("crate::Either::Mutant", "crate::Either::Others") if is_iterator else ("", "")
        copies = f"\n// mutant \n{source[body:end]}"
        for number in numbers:
            entry = mutants[number].entry
            left, right = to_range(source, entry["span"])
            mutated = f"{selected}({source[body:left]}{entry['replacement']} {source[right:end]})"
            condition = f"crate::selected_mutant() == {number}"
            copies = f"\n// mutant {number}\nif {condition} {{ {mutated} }} else {{ {others}({copies}) }}"
        combined += f"{source[position:body]}{{{copies}}}"
        position = end
    # The selector is no `const fn`, and so neither are its callers.
    return (combined + source[position:]).replace("const fn ", "fn ")


def write_combined(suite: Suite, files: set[str], mutants: dict[int, Mutant]) -> None:
    suite.write_crate()
    for file in files:
        path = suite.crate / file
        of_file = {number: it for number, it in mutants.items() if it.file == file}
        path.write_text(combine_file(path.read_text(), of_file))
    with (suite.crate / "src/lib.rs").open("a") as library:
        library.write(SELECTOR)


def mutants_at(suite: Suite, span: dict[str, Any]) -> Iterator[int]:
    """The mutant in whose copy the compiler's span is, or the call of its macro."""
    if span["file_name"].startswith("src/"):
        lines = (suite.crate / span["file_name"]).read_text().splitlines()[: span["line_start"]]
        label = next(filter(None, map(LABEL.match, reversed(lines))), None)
        if label and label[1]:
            yield int(label[1])
    if span["expansion"]:
        yield from mutants_at(suite, span["expansion"]["span"])


def find_unviable(suite: Suite) -> set[int]:
    """Some of the mutants that do not compile: one error can hide another."""
    command = ["cargo", "check", *suite.cargo_options, "--quiet", "--message-format=json"]
    check = subprocess.run(command, cwd=suite.crate, env=suite.environment, stdout=subprocess.PIPE)
    messages = (it["message"] for it in map(json.loads, check.stdout.splitlines()) if "message" in it)
    errors = [it for it in messages if it["level"] == "error"]
    spans = (span for error in errors for span in error["spans"] if span["is_primary"])
    unviable = {number for span in spans for number in mutants_at(suite, span)}
    if check.returncode != 0 and not unviable:
        sys.exit("".join(it["rendered"] for it in errors) + f"{suite.name}: an error is in no mutant")
    return unviable


def combine(suite: Suite, files: set[str], mutants: list[Mutant]) -> dict[int, Mutant]:
    """Writes the suite's crate with those of the mutants that compile, and returns them by their values of MUTANT."""
    viable = dict(enumerate(mutants))
    while True:
        write_combined(suite, files, viable)
        unviable = find_unviable(suite)
        if not unviable:
            return viable
        viable = {number: it for number, it in viable.items() if number not in unviable}
