"""The backup programs of the local section. Each encrypts, and uses zstd at its default level."""

import hashlib
import json
import os
import timeit
from pathlib import Path

import beside_restic

from .measure import Sample, measure
from .up import Up

PASSPHRASE = "benchmark"


class Tool:
    """A program with a new repository and cache in `directory`. The commands are restic's."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary, self.env = binary, dict(os.environ)
        self.initialize(directory / "repository", directory / "cache")

    def initialize(self, repository: Path, cache: Path) -> None:
        raise NotImplementedError

    def backup(self, source: Path) -> Sample:
        return self.run("backup", "-q", source)

    def restore(self, target: Path) -> Sample:
        return self.run("restore", "-q", "latest", "--target", target)

    def check(self) -> Sample:
        return self.run("check", "--read-data")

    def run(self, *arguments: str | Path, cwd: Path | None = None) -> Sample:
        return measure([self.binary, *arguments], self.env, cwd)

    def close(self) -> None:
        """Stops the tool's servers, if it has any."""


class Farshore(Tool):
    def initialize(self, repository: Path, cache: Path) -> None:
        self.cluster = beside_restic.Farshore(self.binary, repository)
        self.env = self.cluster.env | {"FARSHORE_CACHE_DIR": str(cache)}

    def run(self, *arguments: str | Path, cwd: Path | None = None) -> Sample:
        cpu_before, bytes_before = self.cluster.nodes_cpu(), loopback_bytes()
        sample = super().run(*arguments, cwd=cwd)
        nodes_cpu_s = self.cluster.nodes_cpu() - cpu_before
        return sample._replace(nodes_cpu_s=nodes_cpu_s, sent_bytes=loopback_bytes() - bytes_before)

    def close(self) -> None:
        self.cluster.end()


class FarshoreUp(Farshore):
    def initialize(self, repository: Path, cache: Path) -> None:
        self.cluster = Up(self.binary, repository)
        self.env = self.cluster.env | {"FARSHORE_CACHE_DIR": str(cache)}
        self.run("init")


class Restic(Tool):
    def initialize(self, repository: Path, cache: Path) -> None:
        self.env = beside_restic.Restic(self.binary, repository).env
        self.env["RESTIC_CACHE_DIR"] = str(cache)


class Rustic(Tool):
    def initialize(self, repository: Path, cache: Path) -> None:
        self.env |= {"RUSTIC_REPOSITORY": str(repository), "RUSTIC_CACHE_DIR": str(cache)}
        self.env |= {"RUSTIC_PASSWORD": PASSPHRASE, "RUSTIC_NO_PROGRESS": "true"}
        self.run("init")

    def backup(self, source: Path) -> Sample:
        return self.run("backup", source)

    def restore(self, target: Path) -> Sample:
        return self.run("restore", "latest", target)


class Borg(Tool):
    def initialize(self, repository: Path, cache: Path) -> None:
        self.env |= {"BORG_REPO": str(repository), "BORG_BASE_DIR": str(cache)}
        self.env |= {"BORG_PASSPHRASE": PASSPHRASE}
        self.archives = 0
        self.run("init", "--encryption", fastest_borg_encryption())

    def backup(self, source: Path) -> Sample:
        self.archives += 1
        return self.run("create", "--compression", "zstd", f"::{self.archives}", source)

    def restore(self, target: Path) -> Sample:
        return self.run("extract", f"::{self.archives}", cwd=target)

    def check(self) -> Sample:
        return self.run("check", "--verify-data")


class Vykar(Tool):
    def initialize(self, repository: Path, cache: Path) -> None:
        config = repository.with_name("vykar.yaml")
        places = {"repositories": [{"url": str(repository)}], "cache_dir": str(cache)}
        config.write_text(json.dumps(places | {"compression": {"algorithm": "zstd", "zstd_level": 3}}))
        self.env |= {"VYKAR_CONFIG": str(config), "VYKAR_PASSPHRASE": PASSPHRASE}
        self.run("init")

    def backup(self, source: Path) -> Sample:
        self.source = source
        return self.run("backup", source)

    def restore(self, target: Path) -> Sample:
        return self.run("restore", "latest", f"{target}{self.source}")

    def check(self) -> Sample:
        return self.run("check", "--verify-data")


PEERS = {"restic": Restic, "rustic": Rustic, "borg": Borg, "vykar": Vykar}


def fastest_borg_encryption() -> str:
    """The modes differ only in their hash. SHA-256 wins on processors with SHA extensions."""
    block, hashes = bytes(1 << 20), {"repokey": hashlib.sha256, "repokey-blake2": hashlib.blake2b}
    return min(hashes, key=lambda mode: min(timeit.repeat(lambda: hashes[mode](block), number=4)))


def loopback_bytes() -> int:
    lines = [line.split(":") for line in Path("/proc/net/dev").read_text().splitlines()]
    return next(int(line[1].split()[0]) for line in lines if line[0].strip() == "lo")
