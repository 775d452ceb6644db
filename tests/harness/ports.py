"""Ports of the loopback address for programs that are started more than once, and many connections to one."""

import random
import resource
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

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


@contextmanager
def connections(port: int) -> Iterator[Callable[[], socket.socket]]:
    """Yields a function that opens a connection. All stay open to the end, also beyond the usual 1,024 files."""
    limits = _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        yield lambda: stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))


def exchange(connection: socket.socket, request: bytes) -> bytes:
    """Sends a frame, and returns that of the response. Raises `ConnectionError` if the connection is closed."""
    connection.sendall(len(request).to_bytes(4, "big") + request)
    with connection.makefile("rb") as stream:
        length = int.from_bytes(stream.read(4), "big")
        response = stream.read(length)
    if not response or len(response) < length:
        raise ConnectionError("the server has closed the connection")
    return response


def responds(connection: socket.socket) -> bool:
    """Whether an ApiVersions request gets a response, rather than a closed connection."""
    try:
        return bool(exchange(connection, b"\0\x12\0\0\0\0\0\0\xff\xff"))
    except ConnectionError:
        return False
