"""Scripted peers that stop a backup at a chosen point, so that no check depends on timing."""

import contextlib
import json
import re
import socket
import socketserver
import threading

from harness.runner import wait_for

NBD_REQUEST_MAGIC = bytes.fromhex("25609513")


class Peer(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, path):
        super().__init__(str(path), None)
        self.path, self.holding, self.released = path, threading.Event(), threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        self.released.set()
        self.shutdown()
        self.server_close()
        self.path.unlink()

    def finish_request(self, request, _):
        with contextlib.suppress(OSError):
            self.serve(request)

    def hold(self):
        self.holding.set()
        self.released.wait()

    def wait_until_holding(self, backup):
        wait_for("the backup is held", lambda: self.holding.is_set() or backup.poll() is not None)
        assert self.holding.is_set(), backup.communicate()


class Relay(Peer):
    """Relays to an NBD server and counts its bytes. Holds all requests but the first `passing`."""

    def __init__(self, upstream, passing=float("inf")):
        self.upstream, self.passing, self.reply_bytes = upstream, passing, 0
        super().__init__(upstream.with_name("relay"))

    def serve(self, client):
        with socket.socket(socket.AF_UNIX) as server:
            server.connect(str(self.upstream))
            threading.Thread(target=self.relay_replies, args=[server, client], daemon=True).start()
            try:
                while data := client.recv(1 << 16):
                    self.passing -= data.count(NBD_REQUEST_MAGIC)
                    if self.passing < 0:
                        self.hold()
                    server.sendall(data)
            finally:
                server.shutdown(socket.SHUT_RDWR)

    def relay_replies(self, server, client):
        with contextlib.suppress(OSError):
            while data := server.recv(1 << 20):
                self.reply_bytes += len(data)
                client.sendall(data)
        for stream in [client, server]:
            with contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)


class OldMonitor(Relay):
    """Relays to a monitor, and presents its QEMU as version 7."""

    def relay_replies(self, server, client):
        with contextlib.suppress(OSError):
            for line in server.makefile("rb"):
                client.sendall(re.sub(rb'"major": \d+', b'"major": 7', line))


class GuestAgent(Peer):
    """Like qemu-ga, serves one client at a time. A hook runs before its reply, and may replace it."""

    def __init__(self, path, **hooks):
        self.hooks, self.state, self.lock = hooks, "thawed", threading.Lock()
        super().__init__(path)

    def serve(self, client):
        with self.lock:
            for line in client.makefile("rb"):
                if text := line.split(b"\xff")[-1].strip():
                    request = json.loads(text)
                    echo = {"id": request["id"]} if "id" in request else {}
                    client.sendall(json.dumps(self.answer(request) | echo).encode() + b"\n")

    def answer(self, request):
        verb = request["execute"].split("-")[-1]
        self.state = {"freeze": "frozen", "thaw": "thawed"}.get(verb, self.state)
        values = {"sync": request.get("arguments", {}).get("id"), "status": self.state, "freeze": 1, "thaw": 1}
        return (verb in self.hooks and self.hooks[verb]()) or {"return": values[verb]}
