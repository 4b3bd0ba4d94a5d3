"""A cluster in network namespaces, and a client behind a line of its own."""

import os
from argparse import Namespace
from pathlib import Path

import wan

from .measure import Command, Sample, measure

NODES = 6
CACHE_MODES = {"warm cache": [], "`--no-cache`": ["--no-cache"]}


def settings(wansw: Path, region_delay_ms: float = 0, line_mbit: float = 0) -> Namespace:
    """What `wan.Network` expects. The delay is one way; a rate of 0 is unlimited."""
    return Namespace(wansw=wansw, delay=region_delay_ms, line=line_mbit, link=0)


def set_round_trip(network: wan.Network, round_trip_ms: float) -> None:
    """Sets the distance between the client and every region."""
    network.each_link(wan.CLIENT, f"link {{}} {{}} {round_trip_ms / 2} 0 0 0")


def measure_client(network: wan.Network, command: Command, env: dict[str, str]) -> Sample:
    """Runs a command in the client's namespace and counts the bytes on its line."""
    sent_before, received_before = network.line_bytes()
    sample = measure(wan.inside(wan.CLIENT, command), env)
    sent, received = network.line_bytes()
    return sample._replace(sent_bytes=sent - sent_before, received_bytes=received - received_before)


class Cluster(wan.Cluster):
    """The nodes' disks and the client's cache are in memory, and are removed with the cluster."""

    def __init__(self, binary: Path, network: Namespace, nodes: int = NODES) -> None:
        super().__init__(Namespace(farshore=binary, **vars(network)), nodes)

    def run(self, *arguments: str | Path, client: Path | None = None) -> Sample:
        """Runs a client command, by default with the same build as the nodes."""
        env = os.environ | {
            "FARSHORE_PROFILE": str(self.dir / "profile.toml"),
            "FARSHORE_REPOSITORY": "wan",
            "FARSHORE_PASSWORD": "wan",
            "FARSHORE_CACHE_DIR": str(wan.WORK / "cache"),
        }
        return measure_client(self.net, [client or self.args.farshore, *arguments], env)
