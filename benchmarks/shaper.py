"""A TCP proxy on loopback that stands for one line, and counts what crosses it."""

import asyncio
import contextlib
import re
import socket
import threading
import time
from collections import Counter

REQUEST = re.compile(rb"[A-Z]{3,6} /\S* HTTP/1")
# How much the line's router buffers.
QUEUE_S = 0.03
# A new connection takes these round trips, for TCP and TLS.
HANDSHAKE_ROUND_TRIPS = 2


class Shaper:
    """All connections share one rate in each direction. Without a rate, it only counts."""

    def __init__(self, server_port: int) -> None:
        self.server_port, self.counts = server_port, Counter()
        self.relays: set[asyncio.Future[tuple[None, None]]] = set()
        self.shape(None, 0)
        listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        threading.Thread(target=asyncio.run, args=[self.serve(listener)], daemon=True).start()

    def shape(self, mbit: int | None, round_trip_ms: int) -> None:
        self.bytes_per_s, self.round_trip_s = (mbit or 1e6) * 125_000, round_trip_ms / 1000
        self.free_at = {"up": 0.0, "down": 0.0}

    async def serve(self, listener: socket.socket) -> None:
        server = await asyncio.start_server(self.relay, sock=listener, limit=1 << 18)
        await server.serve_forever()

    async def relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        to_client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.sleep(HANDSHAKE_ROUND_TRIPS * self.round_trip_s)
        from_server, to_server = await asyncio.open_connection("127.0.0.1", self.server_port)
        both = asyncio.gather(self.carry(from_client, to_server, "up"), self.carry(from_server, to_client, "down"))
        # The event loop does not keep a waiting task alive.
        self.relays.add(both)
        both.add_done_callback(self.relays.discard)
        await both

    async def carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, direction: str) -> None:
        loop, arrival = asyncio.get_running_loop(), 0.0
        with contextlib.suppress(OSError):
            while not sink.is_closing() and (data := await source.read(max(8192, int(self.bytes_per_s / 200)))):
                self.counts.update({direction: len(data), "requests": bool(REQUEST.match(data))})
                start = max(self.free_at[direction], time.monotonic())
                self.free_at[direction] = sent = start + len(data) / self.bytes_per_s
                arrival = sent + self.round_trip_s / 2
                loop.call_at(arrival, lambda data=data: sink.is_closing() or sink.write(data))
                await asyncio.sleep(sent - QUEUE_S - time.monotonic())
                await sink.drain()
        loop.call_at(arrival + 0.001, sink.close)
