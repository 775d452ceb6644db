"""A proxy in front of each node, which can stall the connections that one broker makes to it."""

import asyncio
import re
import threading

# The client ids with which Kafka's brokers and example brokers connect to each other, and fetch the metadata log.
SENDER = re.compile(r"(?:broker|raft-client|AddPartitionsManager-client)-(\d+)")


class Network:
    def __init__(self) -> None:
        # The (sender id, receiver id) pairs with a network partition. Their bytes are delayed, as if packets were lost.
        self.cut: set[tuple[int, int]] = set()
        # An admin client picks any broker. If this id is set, all other nodes close admin connections.
        self.admin_target: int | None = None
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
            client_id = await reader.readexactly(max(int.from_bytes(header[12:], "big", signed=True), 0))
            if client_id.startswith(b"adminclient") and self.admin_target not in (None, node):
                return
            sender = SENDER.match(client_id.decode(errors="replace"))
            link = (int(sender[1]) if sender else -1, node)
            inner_writer.write(header + client_id)
            await asyncio.gather(self._copy(link, reader, inner_writer), self._copy(link, inner_reader, writer))
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            for it in writers:
                it.close()

    async def _copy(self, link: tuple[int, int], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(1 << 16):
                while link in self.cut:
                    await asyncio.sleep(0.05)
                writer.write(data)
                await writer.drain()
        except OSError:
            pass
        finally:
            writer.close()
