"""A proxy in front of each node, which can stall the connections that one broker makes to it."""

import asyncio
import os
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

# The client ids with which Kafka's brokers and example brokers connect to each other, and fetch the metadata log.
SENDER = re.compile(r"(?:broker|raft-client|AddPartitionsManager-client)-(\d+)")
# The first byte of a TLS connection.
HANDSHAKE = 0x16


class Network:
    def __init__(self) -> None:
        # The (sender id, receiver id) pairs with a network partition. Their bytes are delayed, as if packets were lost.
        self.cut: set[tuple[int, int]] = set()
        # An admin client picks any broker. If this id is set, all other nodes close admin connections.
        self.admin_target: int | None = None
        # The process id of each node. TLS hides the client id, so the sender is the process that has the socket.
        self.pids: dict[int, int] = {}
        self._loop = asyncio.new_event_loop()
        self._servers: list[asyncio.Server] = []
        self._relays: set[asyncio.Task[None]] = set()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def expose(self, node: int, outer: int, inner: int) -> None:
        """Forwards the loopback port `outer` to the port `inner`, on which the node listens."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            relay = self._loop.create_task(self._relay(node, inner, reader, writer))
            self._relays.add(relay)
            relay.add_done_callback(self._relays.discard)

        server = asyncio.start_server(accept, "127.0.0.1", outer)
        self._servers.append(asyncio.run_coroutine_threadsafe(server, self._loop).result())

    async def _relay(self, node: int, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers = [writer]
        try:
            inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
            writers.append(inner_writer)
            # The length, API key, version, correlation id and client id of the first request.
            header = await reader.readexactly(14)
            is_tls = header[0] == HANDSHAKE
            length = 0 if is_tls else max(int.from_bytes(header[12:], "big", signed=True), 0)
            client_id = await reader.readexactly(length)
            if client_id.startswith(b"adminclient") and self.admin_target not in (None, node):
                return
            named = SENDER.match(client_id.decode(errors="replace"))
            ports = writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1]
            sender = cache(partial(self._owner, *ports)) if is_tls else lambda: int(named[1]) if named else None

            def is_cut() -> bool:
                return bool(self.cut) and (sender(), node) in self.cut

            inner_writer.write(header + client_id)
            await asyncio.gather(self._copy(is_cut, reader, inner_writer), self._copy(is_cut, inner_reader, writer))
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            for it in writers:
                it.close()

    def _owner(self, source: int, destination: int) -> int | None:
        """The node that has connected from the first port to the second."""
        # Java connects from an IPv6 socket.
        tables = (file for file in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")) if file.exists())
        rows = (line.split() for file in tables for line in file.read_text().splitlines())
        ends = f"{source:04X}", f"{destination:04X}"
        sockets = {f"socket:[{row[9]}]" for row in rows if (row[1][-4:], row[2][-4:]) == ends}
        if not sockets:
            # The tables can skip a row while they change. The sender then connects again.
            raise ConnectionResetError
        for node, pid in list(self.pids.items()):
            for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
                with suppress(FileNotFoundError):
                    if os.readlink(descriptor) in sockets:
                        return node
        return None

    @staticmethod
    async def _copy(is_cut: Callable[[], bool], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(1 << 16):
                while is_cut():
                    await asyncio.sleep(0.05)
                writer.write(data)
                await writer.drain()
        except OSError:
            pass
        finally:
            writer.close()
