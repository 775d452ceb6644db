"""Ports of the loopback address for programs that are started more than once."""

import random
import socket

# A port that was returned may not be bound yet, or its node may be down.
_returned: set[int] = set()


def free_ports(count):
    """Returns free ports below the ephemeral range, so that a node can bind its port again after a crash."""
    found = []
    while len(found) < count:
        port = random.randrange(20_000, 32_000)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in _returned:
            _returned.add(port)
            found.append(port)
    return found
