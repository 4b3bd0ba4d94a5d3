"""A plain TCP transfer, as a reference for what a link can carry.

Usage: tcp.py server|client ADDRESS upload|download CONNECTIONS BYTES
"""

import socket
import sys
from concurrent.futures import ThreadPoolExecutor

PORT = 7500
BLOCK_BYTES = 1 << 18
TIMEOUT_S = 60


def send(connection: socket.socket, size: int) -> None:
    """Returns once the receiver has read everything and closed the connection."""
    block = bytes(BLOCK_BYTES)
    for offset in range(0, size, BLOCK_BYTES):
        connection.sendall(block[: size - offset])
    connection.recv(1)


def receive(connection: socket.socket, size: int) -> None:
    while size > 0:
        block = connection.recv(BLOCK_BYTES)
        if not block:
            raise ConnectionError(f"the sender closed the connection with {size} bytes left")
        size -= len(block)


def main(role: str, address: str, direction: str, connections: int, size: int) -> None:
    socket.setdefaulttimeout(TIMEOUT_S)
    listener = socket.create_server((address, PORT)) if role == "server" else None
    move = send if (role == "client") == (direction == "upload") else receive
    print("ready", flush=True)

    def transfer() -> None:
        with listener.accept()[0] if listener else socket.create_connection((address, PORT)) as peer:
            move(peer, size // connections)

    with ThreadPoolExecutor(connections) as pool:
        for future in [pool.submit(transfer) for _ in range(connections)]:
            future.result()


if __name__ == "__main__":
    main(*sys.argv[1:4], *map(int, sys.argv[4:]))
