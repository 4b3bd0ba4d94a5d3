"""Sequential round trips, derived from how much longer a command takes far from the nodes."""

from pathlib import Path

from wan import say

from . import data, remote
from .markdown import print_table
from .measure import Command, median
from .options import Options

ROUND_TRIP_MS = 200
CAPTION = (
    f"The client is {ROUND_TRIP_MS} ms (round trip) from every node, with no rate limit and no "
    f"delay between the nodes. Round trips are the wall time at {ROUND_TRIP_MS} ms, less that at "
    f"0 ms, divided by {ROUND_TRIP_MS} ms. They include the TCP and TLS handshakes and slow start."
)


def report(options: Options) -> None:
    source, builds = data.source(options, "distant"), options.builds()
    counts = {name: measure_build(options, binary, source) for name, binary in builds.items()}
    rows = [
        {"command": title, "cache": mode} | {n: f"{counts[n][title, mode]:.1f}" for n in builds}
        for title in commands(source)
        for mode in remote.CACHE_MODES
    ]
    print_table("Round trips", CAPTION, rows)


def commands(source: Path) -> dict[str, Command]:
    return {
        "unchanged backup of 50,000 small files": ["backup", source],
        "`snapshots`": ["snapshots"],
        "`dump` of one small file": ["dump", "latest", source / "25/25"],
    }


def measure_build(options: Options, binary: Path, source: Path) -> dict[tuple[str, str], float]:
    counts = {}
    with remote.Cluster(binary, remote.settings(options.wansw)) as cluster:
        cluster.run("backup", source)
        for title, arguments in commands(source).items():
            say(f"distant: {binary}: {title}")
            remote.set_round_trip(cluster.net, 0)
            cluster.run(*arguments)  # Warms the cache.
            for mode, flags in remote.CACHE_MODES.items():
                counts[title, mode] = count_round_trips(cluster, [*flags, *arguments], options.runs)
    return counts


def count_round_trips(cluster: remote.Cluster, arguments: Command, runs: int) -> float:
    near_s, far_s = (wall_s(cluster, arguments, runs, ms) for ms in (0, ROUND_TRIP_MS))
    return (far_s - near_s) * 1000 / ROUND_TRIP_MS


def wall_s(cluster: remote.Cluster, arguments: Command, runs: int, round_trip_ms: int) -> float:
    remote.set_round_trip(cluster.net, round_trip_ms)
    return median(cluster.run(*arguments) for _ in range(runs)).wall_s
