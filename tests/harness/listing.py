"""The option `--list`, which prints what each scenario of a driver does and checks."""

import argparse
import inspect
import textwrap
from collections.abc import Callable, Mapping

# The description of each scenario, by its name: a text, or a function whose docstring is that text.
Descriptions = Mapping[str, str | Callable[..., object]]


def add_list_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--list", action="store_true", help="describe the selected scenarios, and run none")


def print_list(descriptions: Descriptions, is_selected: Callable[[str], bool]) -> int:
    """Returns the exit status, which is 1 if no scenario is selected."""
    names = list(filter(is_selected, descriptions))
    for name in names:
        source = descriptions[name]
        text = textwrap.fill(source, 116, break_on_hyphens=False) if isinstance(source, str) else inspect.getdoc(source)
        print(f"{name}\n{textwrap.indent(text, '    ')}\n")
    if not names:
        print("no scenario has that name")
    return 0 if names else 1
