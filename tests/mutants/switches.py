"""Rewrites a source file so that it has all its mutants, each behind a call of `is_selected` in `selector.rs`.

`a < b` becomes `(if !is_selected(7) { a < b } else { a <= b })`. These are known as mutant schemata.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

from suite import Mutant

PARSER = Parser(Language(tree_sitter_rust.language()))
# The compiler evaluates what is inside these nodes, so a switch there would never be on.
CONSTANT = {"const_item", "static_item", "const_block", "array_type", "enum_variant", "negative_literal"}
LOGICAL = {"&&", "||"}


@dataclass(frozen=True)
class Switch:
    """Text to insert around the bytes from `start` to `end`: `before`, those bytes, `between`, `mutated`, `after`."""

    start: int
    end: int
    before: str = ""
    between: str = ""
    mutated: str = ""
    after: str = ""


@dataclass(frozen=True)
class Place:
    """Where a switch is in the rewritten file, in bytes."""

    whole: range
    mutated: range


def ancestors(node: Node) -> Iterator[Node]:
    while node := node.parent:
        yield node


def expression_of(operator: Node) -> Node:
    """Includes the neighbouring operators, since the mutant's operator may have another precedence."""
    node = operator.parent
    while node.type == node.parent.type == "binary_expression":
        if operator.type not in LOGICAL and node.parent.child_by_field_name("operator").type in LOGICAL:
            break
        node = node.parent
    return node


def is_constant(node: Node) -> bool:
    return any(it.type in CONSTANT or is_array_length(it) for it in ancestors(node))


def is_array_length(node: Node) -> bool:
    return node.parent is not None and node.parent.child_by_field_name("length") == node


def switch_body(mutant: Mutant, start: int, end: int, selected: str) -> Switch | None:
    returned = mutant.entry["function"]["return_type"]
    value = mutant.entry["replacement"]
    if "impl " not in returned:
        return Switch(start, start, before=f"if {selected} {{ ", mutated=f"return {value}", after="; } ")
    if not returned.startswith("-> impl "):
        return None
    if not re.search(r"\bmut\b", returned):
        # `Either` prevents the coercion to a shared reference.
        value = re.sub(r"\w+::leak", r"&*\g<0>", value)
    either = "crate::selector::Either"
    before = f"if !{selected} {{ {either}::Original({{ "
    return Switch(start, end, before, " }) } else { ", f"{either}::mutant({value})", " }")


class Source:
    def __init__(self, text: bytes) -> None:
        self.text = text
        self._lines = text.splitlines(keepends=True)
        self._root = PARSER.parse(text).root_node

    def _offset(self, position: dict[str, int]) -> int:
        *earlier, line = self._lines[: position["line"]]
        return sum(map(len, earlier)) + len(line.decode()[: position["column"] - 1].encode())

    def _span(self, mutant: Mutant) -> tuple[int, int]:
        return self._offset(mutant.entry["span"]["start"]), self._offset(mutant.entry["span"]["end"])

    def mutated(self, mutant: Mutant, left: int = 0, right: int | None = None) -> str:
        """The file, or a part of it, with only this mutant."""
        start, end = self._span(mutant)
        return f"{self.text[left:start].decode()}{mutant.entry['replacement']} {self.text[end:right].decode()}"

    def switch(self, mutant: Mutant, number: int) -> Switch | None:
        """Returns `None` if the mutant needs a build of its own."""
        start, end = self._span(mutant)
        token = self._root.descendant_for_byte_range(start, start + 1)
        selected = f"crate::selector::is_selected({number})"
        match mutant.entry["genre"]:
            case "FnValue":
                return switch_body(mutant, start, end, selected)
            case "MatchArm":
                arm = next(it for it in ancestors(token) if it.type == "match_arm")
                patterns = (it.child_by_field_name("pattern") for it in arm.parent.children if it.type == "match_arm")
                # cargo-mutants takes `_ if` for a wildcard too. With a further guard the match would not be exhaustive.
                if all(it.text != b"_" for it in patterns):
                    start, end = arm.parent.parent.byte_range
                    mutated = self.mutated(mutant, start, end)
                    return Switch(start, end, f"{{ if !{selected} {{ ", " } else { ", mutated, " } }")
                end = arm.child_by_field_name("pattern").end_byte
                return Switch(end, end, before=f" if !{selected}")
            case _ if is_constant(token):
                return None
            case "StructField":
                start, end = next(it for it in ancestors(token) if it.type == "struct_expression").byte_range
            case "BinaryOperator" | "UnaryOperator":
                expression = expression_of(token)
                if token.type == "&&" and "let_chain" in (expression.type, expression.parent.type):
                    return Switch(end, end, mutated=' compile_error!("a chain with `let` has no `||`") &&')
                start, end = expression.byte_range
        return Switch(start, end, f"(if !{selected} {{ ", " } else { ", self.mutated(mutant, start, end), " })")

    def rewrite(self, switches: dict[Mutant, Switch]) -> tuple[bytes, dict[Mutant, Place]]:
        output = bytearray()
        places: dict[Mutant, Place] = {}

        def outer_first(mutant: Mutant) -> tuple[int, bool, int]:
            return switches[mutant].start, mutant.entry["genre"] != "FnValue", -switches[mutant].end

        pending = sorted(switches, key=outer_first, reverse=True)

        def copy(start: int, end: int) -> None:
            while pending and switches[pending[-1]].start < end:
                mutant = pending.pop()
                switch = switches[mutant]
                output.extend(self.text[start : switch.start])
                first = len(output)
                output.extend(switch.before.encode())
                copy(switch.start, switch.end)
                output.extend(switch.between.encode())
                mutated = range(len(output), len(output) + len(switch.mutated.encode()))
                output.extend((switch.mutated + switch.after).encode())
                places[mutant] = Place(range(first, len(output)), mutated)
                start = switch.end
            output.extend(self.text[start:end])

        copy(0, len(self.text))
        return bytes(output), places
