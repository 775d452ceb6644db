"""Scenarios that take turns, so that one run of CI needs only a part of them."""

import argparse
from itertools import count

TURNS = 3


def add_turn_option(parser: argparse.ArgumentParser) -> None:
    def natural(text: str) -> int:
        if not text.isdecimal():
            raise argparse.ArgumentTypeError(f"{text} is not a non-negative integer")
        return int(text)

    what = f"the main scenarios with faults, and a share of the others that N modulo {TURNS} chooses (all)"
    parser.add_argument("--turn", type=natural, metavar="N", help=what)


class Turns:
    """Deals scenarios out to the turns, in the order in which a driver comes to them."""

    def __init__(self, turn: int | None) -> None:
        self._turn, self._dealt = turn, count()

    def takes_next(self) -> bool:
        """Whether the next scenario belongs to this turn. Without a turn, each does."""
        return self._turn is None or next(self._dealt) % TURNS == self._turn % TURNS
