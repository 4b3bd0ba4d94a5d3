#!/usr/bin/env python3
"""Shows a cluster and the snapshots of its repositories, by gRPC alone. README.md beside it says how to run it."""

import sys
import tomllib
from datetime import datetime, timezone

import grpc

from farshore.v1 import admin_pb2, admin_pb2_grpc, catalogue_pb2, catalogue_pb2_grpc, common_pb2

ANSWER_S = 10
# What a node may answer in one message; gRPC's own limit is lower.
MESSAGE_BYTES_MAX = 8 << 20


def connect(profile):
    """A channel to the first node of the profile that answers."""
    identity = grpc.ssl_channel_credentials(*(profile[name].encode() for name in ["ca_cert", "key", "cert"]))
    # Certificates name the cluster and not the address: any node of it will do.
    options = [
        ("grpc.ssl_target_name_override", f"node.{profile['cluster']}.farshore"),
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ]
    for endpoint in profile["endpoints"]:
        channel = grpc.secure_channel(endpoint, identity, options)
        try:
            grpc.channel_ready_future(channel).result(timeout=ANSWER_S)
            return channel
        except grpc.FutureTimeoutError:
            channel.close()
    sys.exit(f"none of {profile['endpoints']} answers")


def time(unix_ms):
    return datetime.fromtimestamp(unix_ms / 1000, timezone.utc).isoformat(sep=" ", timespec="seconds")


def show_cluster(channel):
    status = admin_pb2_grpc.AdminStub(channel).Status(admin_pb2.StatusRequest(), timeout=ANSWER_S)
    print(f"cluster {status.cluster.hex()} at {time(status.catalogue_ms)}: {status.packs} packs, {status.under_target} below full strength")
    for seen in status.nodes:
        node, leads = seen.node, ", leads" if seen.node.id == status.leader else ""
        print(f"  {node.name:<12} {node.id:016x}  {node.region:<20} {node.state}{leads}, {seen.shards} shards, {seen.used} bytes")


def is_backup(label):
    """A checkpoint restores nothing, and a departure, whose tag is of kind 11, has only deleted files."""
    return not label.partial and all(tag.to_bytes(8, "little")[:3] != b"\0\0\x0b" for tag in label.tags)


def snapshots(catalogue, repository):
    """All backups, page by page."""
    after = b""
    while True:
        page = catalogue.ListSnapshots(catalogue_pb2.ListSnapshotsRequest(repo=repository, after=after), timeout=ANSWER_S)
        yield from (snapshot for snapshot in page.snapshots if is_backup(snapshot.label))
        if not page.more:
            return
        after = page.snapshots[-1].id


def show_repository(channel, name):
    catalogue = catalogue_pb2_grpc.CatalogueStub(channel)
    repository = catalogue.GetRepository(catalogue_pb2.GetRepositoryRequest(name=name), timeout=ANSWER_S)
    survives = repository.policy
    losses = f"{survives.providers} providers, {survives.regions} regions and {survives.nodes} nodes"
    print(f"repository {name} {repository.id.hex()}: survives {losses}")
    for snapshot in snapshots(catalogue, repository.id):
        # Host, paths and labels are in `sealed`, which only a key of the repository opens.
        print(f"  {snapshot.id.hex()}  {time(snapshot.committed_ms)}  {snapshot.kind:<12} {snapshot.label.bytes} bytes")


def reason(error):
    """What a node says of a call that failed: a stable word, and a sentence."""
    for name, value in error.trailing_metadata() or []:
        if name == "farshore-error-bin":
            return f"{common_pb2.ErrorDetail.FromString(value).code}: {error.details()}"
    return f"{error.code().name}: {error.details()}"


def main(path, *repositories):
    with open(path, "rb") as file:
        profile = tomllib.load(file)
    with connect(profile) as channel:
        try:
            show_cluster(channel)
            for name in repositories:
                show_repository(channel, name)
        except grpc.RpcError as error:
            sys.exit(reason(error))


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 1 else sys.exit("usage: overview.py PROFILE [REPOSITORY...]")
