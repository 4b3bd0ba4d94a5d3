"""Restore Farshore backups from their stores, without Farshore. Nothing is written to the stores.

    python3 -m venv ./reader; ./reader/bin/pip install argon2-cffi blake3 cryptography zstandard
    ./reader/bin/python3 -I farshore_reader.py --store DIR --store DIR COMMAND
    COMMAND: repositories | exports | snapshots | ls SNAPSHOT[:PATH] | restore SNAPSHOT[:PATH] --target DIR

SNAPSHOT is `latest` or the start of an id. The sections below are the steps of "From stores to files".
Exit codes: 0 done, 1 failed, 2 wrong command line, 3 not all is restored or whole, 12 wrong or no secret."""
import sys

# This file may lie in a store, where others could put a module that takes the place of a real one.
if __name__ == "__main__" and not (sys.flags.isolated or getattr(sys.flags, "safe_path", False)):
    del sys.path[0]  # Only `sys` is built in: even `os` may be searched for.
import os

sys.path[:] = [p for p in sys.path if os.path.realpath(p) != os.path.dirname(os.path.realpath(__file__))]

import argparse
import errno
import getpass
import glob
import re
import signal
import sqlite3
import stat
import struct
import tempfile
import termios
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, lru_cache, partial

try:
    from argon2.exceptions import HashingError
    from argon2.low_level import Type, hash_secret_raw
    from blake3 import blake3
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.asymmetric import x25519
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from zstandard import ZstdDecompressor, ZstdError
except ImportError as missing:
    sys.exit(f"{missing}; run: python3 -m venv ./reader; ./reader/bin/pip install argon2-cffi blake3 "
             f"cryptography zstandard\nthen start again with: ./reader/bin/python3 -I {sys.argv[0]} ...")

FORMAT = "e3566e647b2ec4f2"  # checksum of the types and test vectors that this file follows
LEVEL_MAX = 16
CONFIG_MAX = 4
BLOCK, PAGE, CHUNK_MAX, DATA, TREE, INLINE, LIST, SLICE = 65536, 4096, 8 << 20, 1, 2, 0, 1, 2
SOURCE, PATCH_HINT, SOURCES_MAX = 1 << 31, 1 << 30, 16
PASSPHRASE, KEY_FILE, RECOVERY_KEY, PUT_ONLY = 1, 2, 3, 16
FILE, DIRECTORY, SYMLINK = stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK
NODE_TYPES = (FILE, DIRECTORY, SYMLINK, stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK)
RESULTS = {b"\0\0failed": "failed", b"\0\0unconf": "unconfirmed", b"\0\0incomp": "incomplete",
           b"\0\0\0crypt": "looks encrypted by ransomware"}
SLOT_KINDS = [bytes([2, kind]) for kind in (1, 2, 3, 17, 18, 19)]  # Version and kind of those with a form.
CROCKFORD, LOOKALIKES = "0123456789ABCDEFGHJKMNPQRSTVWXYZ", str.maketrans("OIL", "011")
NAME, ACLS = rb"[^/\0]{1,4096}", (b"system.posix_acl_access", b"system.posix_acl_default")
Stripe = tuple["Shard", ...]  # The files that were found of one stripe, in any order.
TOO_FEW = "the stores given are too few, out of date or damaged; give more with --store"
OPEN_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW

# Errors and notation
class WrongSecret(Exception):
    """The secret does not open the repository."""

class Damage(Exception):
    """Something is missing or fails a check. Another copy may be intact."""

def check(condition: object, problem: str) -> None:
    if not condition:
        raise Damage(problem)

def known(condition: bool, what: str) -> None:
    if not condition:
        sys.exit(printable(f"error: unknown format: {what}; use the reader of a later release"))

def printable(text: str) -> str:
    return "".join(c if c.isprintable() else repr(c.encode(errors="surrogateescape"))[2:-1] for c in text)

def warn(message: str) -> None:
    print("warning:", printable(message), file=sys.stderr)

def parts(*items: bytes) -> bytes:
    return blake3(b"".join(struct.pack("<Q", len(item)) + item for item in items)).digest()

def derive(context: str, *items: bytes) -> bytes:
    return blake3(b"".join(items), derive_key_context="farshore 2026 " + context).digest()

class Cursor:
    """Reads fixed fields and postcard values in order."""
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0
    def more(self) -> bool:
        return self.at < len(self.data)
    def take(self, length: int, skip: int = 0) -> bytes:
        self.at += skip + length
        check(length <= self.at <= len(self.data), "a record is cut short, or a range is outside it")
        return self.data[self.at - length : self.at]
    def number(self, width: int) -> int:
        return int.from_bytes(self.take(width), "little")
    def varint(self) -> int:
        value = 0
        for shift in range(0, 64, 7):
            value |= ((byte := self.take(1)[0]) & 127) << shift
            if byte < 128:
                return value
        raise Damage("a number is too long")
    def variant(self, count: int, what: str) -> int:
        known((number := self.varint()) < count, f"variant {number} of {what}")
        return number
    def blob(self) -> bytes:
        return self.take(self.varint())
    def optional(self, length: int) -> bytes:
        return self.take(length) if self.variant(2, "an optional value") else b""
    def items(self) -> range:
        return range(self.varint())
    def signed(self) -> int:
        return ((zigzag := self.varint()) >> 1) ^ -(zigzag & 1)
    def time_ns(self) -> int:
        return self.signed() * 10**9 + self.varint()

# 1. Find the shards
class Shard:
    def __init__(self, path: str) -> None:
        self.path, self.reported = path, False
        header = self.read(0, 176)
        check(derive("shard header", header[:160])[:16] == header[160:], "its header is damaged")
        known(header[:13] == b"FSSHARD\0\1\0\xb0\0\1", f"the version or codec of {path}")
        (self.k, m, self.cluster, self.repo, self.pack, self.pack_length, self.length, self.stripe,
         self.index, self.hash) = struct.unpack("<13xBBx16s16s32sQQ16sB15x32s16x", header)
        stripe = derive("stripe id", self.repo, self.pack, bytes([self.k, m, 1]))[:16]
        check(stripe == self.stripe and self.k and self.index < self.k + m <= 256, "its header is invalid")
        check(self.length == -(-self.pack_length // (64 * self.k)) * 64, "its length is invalid")
    def read(self, offset: int, length: int) -> bytes:
        with open(self.path, "rb", buffering=0) as file:
            return os.pread(file.fileno(), length, offset)

def find_stripes(stores: list[str]) -> list[Stripe]:
    stripes: dict[bytes, list[Shard]] = {}
    for store in stores:
        paths = [p for node in ("", "/*") for p in glob.glob(f"{glob.escape(store)}{node}/shards/??/*.shard")]
        if not paths:
            warn(f"{store} has no shards; give the store's own directory, not its parent, with no LABEL= "
                 "prefix; fetch a bucket with rclone first; check permissions, and that the disk is mounted")
        for path in sorted(filter(os.path.isfile, paths)):
            try:
                stripes.setdefault((shard := Shard(path)).stripe, []).append(shard)
            except (Damage, OSError) as error:
                warn(f"skipping the shard {path}: {error}")
    check(clusters := {shard.cluster for each in stripes.values() for shard in each}, "no shards were found")
    check(len(clusters) == 1, "the stores belong to different clusters; give only those of one")
    return [tuple(shards) for shards in stripes.values()]

# 2. Read a stripe
def gf_multiply(a: int, b: int, polynomial: int = 0x11D) -> int:
    product = 0
    for bit in reversed(range(8)):
        product = min(product << 1, product << 1 ^ polynomial)  # Doubles, and reduces if that overflows.
        product ^= a if b >> bit & 1 else 0
    return product

@cache
def times(factor: int) -> bytes:
    return bytes(gf_multiply(factor, value) for value in range(256))

def decode(blocks: dict[int, bytes], wanted: int) -> bytes:
    """Lagrange interpolation: with this matrix, shard r holds the value of one polynomial at r."""
    total = 0
    for index, block in blocks.items():
        factor = 1
        for other in blocks.keys() - {index}:
            factor = times(factor)[times(index ^ other).index(wanted ^ other)]
        total ^= int.from_bytes(block.translate(times(factor)), "little")
    return total.to_bytes(len(block), "little")

@lru_cache(maxsize=256)
def block_hashes(shard: Shard) -> bytes:
    hashes = shard.read(176 + shard.length, -(-shard.length // BLOCK) * 32)
    root = derive("shard root", shard.stripe, struct.pack("<BQ", shard.index, shard.length), hashes)
    check(root == shard.hash, "it is truncated, or its block hashes are wrong")
    return hashes

@lru_cache(maxsize=512)
def read_block(stripe: Stripe, index: int, number: int) -> bytes:
    blocks: dict[int, bytes] = {}
    for shard in sorted(stripe, key=lambda shard: (shard.index != index, shard.index)):
        try:
            expected = block_hashes(shard)[32 * number : 32 * number + 32]
            block = shard.read(176 + number * BLOCK, min(BLOCK, shard.length - number * BLOCK))
            check(blake3(block).digest() == expected, f"block {number} is wrong")
        except (Damage, OSError) as error:
            if not shard.reported:
                warn(f"the shard {shard.path} is damaged: {error}")
            shard.reported = True
            continue
        blocks[shard.index] = block
        if shard.index == index or len(blocks) == shard.k:
            return block if shard.index == index else decode(blocks, index)
    raise Damage(TOO_FEW)

def read_range(stripe: Stripe, start: int, length: int) -> bytes:
    check(0 <= start <= stripe[0].pack_length - length, "a range is outside its pack")
    data = bytearray()
    while len(data) < length:
        index, offset = divmod(start + len(data), stripe[0].length)
        number, skip = divmod(offset, BLOCK)
        data += read_block(stripe, index, number)[skip : skip + length - len(data)]
    return bytes(data)

# 3. Choose the exports
def read_part(stripe: Stripe) -> bytes:
    part = read_range(stripe, 0, stripe[0].pack_length)
    check(blake3(part).digest() == stripe[0].pack and len(part) >= 144, "its hash is wrong")
    check(parts(b"farshore catalogue export part", part[:-16])[:16] == part[-16:], "its checksum is wrong")
    known(part[:10] == b"FSEXPRT\0\1\0" and part[10] < 4, "the version or flags of an export")
    return part[:-16]

class Export:
    def __init__(self, part: bytes) -> None:
        (flags, self.id, self.before, self.last, self.time, self.snapshot_count, self.era,
         self.predecessor) = struct.unpack_from("<10xB21x16sQQQ16xQ16xI12s", part)
        self.base, self.end, self.part_count = bool(flags & 1), (self.era, self.last), 0
        self.parts: dict[int, Stripe] = {}
    def complete(self) -> bool:
        return self.part_count > 0 and all(number in self.parts for number in range(self.part_count))
    def records(self) -> Iterator[Cursor]:
        for number in range(self.part_count):
            records = Cursor(read_part(self.parts[number])[128:])
            while records.more():
                yield Cursor(records.take(records.number(4)))

def find_exports(stripes: list[Stripe]) -> list[Export]:
    exports: dict[bytes, Export] = {}
    problems = []
    for stripe in (stripe for stripe in stripes if stripe[0].repo == b"\xff" * 16):
        try:
            part = read_part(stripe)
            export, number = exports.setdefault(part[32:48], Export(part)), Cursor(part[12:16]).number(4)
            export.parts[number] = stripe
            export.part_count = number + 1 if part[10] & 2 else export.part_count
        except Damage as error:
            problems.append(str(error))
    if problems:
        warn(f"unreadable export parts: {len(problems)}, so new snapshots may be missing; {problems[0]}")
    return sorted(exports.values(), key=lambda export: (export.end, export.base, export.time), reverse=True)

def predecessors(export: Export, exports: list[Export]) -> list[Export]:
    named = [e.end for e in exports if e.id[:12] == export.predecessor]
    found = [e for e in exports if e.era == export.era and export.before <= e.last < export.last]
    found += [e for e in exports if e.era < export.era and export.before == e.last and e.end in named]
    return sorted(found, key=lambda e: e.id[:12] != export.predecessor)

def choose_chain(exports: list[Export], prefix: str) -> list[Export]:
    ends = [export for export in exports if export.id.hex().startswith(prefix)]
    check(not prefix or len(ends) == 1, f"{len(ends)} exports start with {prefix}; see the command `exports`")
    stack, tried = [[export] for export in reversed(ends)], set()
    while stack:
        chain = stack.pop()
        if chain[0].complete() and chain[0] not in tried:
            if chain[0].base:
                return chain
            tried.add(chain[0])
            stack += [[export, *chain] for export in reversed(predecessors(chain[0], exports))]
    raise Damage(f"there is no complete copy of the catalogue: {TOO_FEW}")

# 4. Read the base, and 5. Follow the log
class Snapshot:
    def __init__(self, record: Cursor) -> None:
        self.id, self.repo, _kind = record.take(32), record.take(16), record.variant(3, "SnapshotKind")
        _parent, _group, self.committed = record.optional(32), record.take(16), record.varint()
        _time, _utc_offset, _bytes = record.varint(), record.varint() and record.varint(), record.varint()
        self.tags, self.partial = [record.take(8) for _ in record.items()], record.varint()
        self.descriptions, _live = [record.blob()], record.blob()
        self.given_date, self.forgotten, self.forgotten_earlier = 2**64, False, False
    def is_departure(self) -> bool:
        return any(tag.startswith(b"\0\0\x0b") for tag in self.tags)
    def order(self) -> tuple[int, int]:
        return min(self.committed, self.given_date), self.committed

class Repository:
    def __init__(self, record: Cursor) -> None:
        self.id, self.name, _policy = record.take(16), record.blob(), record.take(4)
        self.configs, self.slot_lists = [record.blob()], [[record.blob() for _ in record.items()]]
        self.snapshots: dict[bytes, Snapshot] = {}
    def report_job(self, request: Cursor) -> None:
        _job, saved = request.blob(), request.variant(6, "JobReport") == 1
        if saved and (snapshot := self.snapshots.get(request.take(32, skip=16))):  # The run's id is first.
            snapshot.tags = [tag for tag in snapshot.tags if tag != b"\0\0unconf"]
    def change(self, request: Cursor) -> None:
        if (change := request.variant(14, "RepoChange")) in (0, 1):  # Forget, Undelete
            for snapshot in filter(None, [self.snapshots.get(request.take(32)) for _ in request.items()]):
                snapshot.forgotten = change == 0
                snapshot.forgotten_earlier &= change == 0
        elif change == 9:  # SetKeySlots
            _expected, slots = request.take(32), [request.blob() for _ in request.items()]
            self.slot_lists.append(slots)
        elif change == 10 and (described := self.snapshots.get(request.take(32))):  # Describe
            _expected, sealed = request.take(32), request.blob()
            described.descriptions.append(sealed)
            described.tags = [request.take(8) for _ in request.items()]
        elif change == 12:  # SetConfig
            self.configs.append(request.blob())
    def commit(self, new: Snapshot, request: Cursor, timestamp: int, revision: bool) -> None:
        checkpoint = self.snapshots.get(request.optional(32))
        in_place = revision and request.variant(2, "Revision") == 1
        if checkpoint and checkpoint.partial and (in_place or new.id not in self.snapshots):
            del self.snapshots[checkpoint.id]
        if new.id in self.snapshots:
            self.snapshots[new.id].descriptions += new.descriptions
        elif not in_place:
            new.committed = max([timestamp] + [other.committed + 1 for other in self.snapshots.values()])
            new.given_date = request.varint() if revision else new.committed
            if revision and (original := self.snapshots.get(request.optional(32))):
                original.forgotten = True
            self.snapshots[new.id] = new

class Catalogue:
    def __init__(self, chain: list[Export]) -> None:
        self.repos: dict[bytes, Repository] = {}
        self.index = chain[0].last
        for record in chain[0].records():
            self.read_row(record)
        for before, increment in enumerate(chain[1:]):
            self.read_increment(increment, increment.snapshot_count - chain[before].snapshot_count)
    def snapshots(self) -> list[Snapshot]:
        return [snapshot for repo in self.repos.values() for snapshot in repo.snapshots.values()]
    def read_increment(self, increment: Export, change: int) -> None:
        expected = sum(not snapshot.forgotten for snapshot in self.snapshots()) + change
        for snapshot in self.snapshots():
            snapshot.forgotten_earlier = snapshot.forgotten
        for record in increment.records():
            self.read_entry(record)
        if (surplus := sum(not snapshot.forgotten for snapshot in self.snapshots()) - expected) > 0:
            warn("a listed snapshot may never have been accepted; --export shows an earlier state")
        for snapshot in (s for s in self.snapshots() if surplus < 0 and s.forgotten > s.forgotten_earlier):
            warn(f"a request to forget was refused, as by a lock, so {snapshot.id.hex()[:8]} was kept")
            snapshot.forgotten = False
    def read_row(self, row: Cursor) -> None:
        table, key, version = row.number(1), row.take(row.number(2)), row.number(1)
        needed = table in (3, 12, 37, 61) or (table, key) == (1, b"\1")
        known(version == 1 or not needed, f"version {version} of table {table}")
        if table == 1 and needed:
            _cluster, level = row.optional(16), row.varint()
            known(level <= LEVEL_MAX, f"feature level {level}")
        elif table == 3:
            self.repos[key] = Repository(row)
        elif table in (12, 37) and (repo := self.repos.get(key[:16])):
            snapshot = repo.snapshots[key[16:]] = Snapshot(row)
            snapshot.forgotten = table == 37
        elif table == 61 and (repo := self.repos.get(key[:16])) and key[16:] in repo.snapshots:
            repo.snapshots[key[16:]].given_date = row.varint()
    def read_entry(self, entry: Cursor) -> None:
        known(entry.number(1) == 1, "the version of a log entry")
        _term, _node, index = entry.varint(), entry.varint(), entry.varint()
        check(index <= self.index + 1, "the catalogue's log has a gap; choose an earlier one with --export")
        if index > self.index and entry.variant(3, "EntryPayload") == 1:
            self.read_request(Cursor(entry.blob()))
        self.index = max(self.index, index)
    def read_request(self, request: Cursor) -> None:
        known((version := request.number(1)) in (1, 2), f"version {version} of a request")
        timestamp = request.varint()
        _actor = request.blob() if request.variant(2, "Actor") else request.varint()
        number = request.variant(32, "Command") if version == 1 else request.variant(11, "Operation")
        if number == 7:  # CommitSnapshot, CommitRevision
            _session, snapshot = request.take(16), Snapshot(request)
            if snapshot.repo in self.repos:
                self.repos[snapshot.repo].commit(snapshot, request, timestamp, revision=version == 2)
        elif (version, number) == (1, 3):  # CreateRepository
            self.repos.setdefault((created := Repository(request)).id, created)
        elif (version, number) == (1, 16) and (repo := self.repos.get(request.take(16))):  # ChangeRepository
            repo.change(request)
        elif (version, number) == (1, 23):  # RaiseLevel
            known(request.varint() <= LEVEL_MAX, f"a feature level above {LEVEL_MAX}")
        elif (version, number) == (1, 30) and (repo := self.repos.get(request.take(16))):  # ReportJob
            repo.report_job(request)

# 6. Open the keys
def nonblank_lines(data: bytes) -> list[str]:
    encoding = "utf-16-be" if data[:1] in (b"\0", b"\xfe") else "utf-16-le"
    wide = data[:2] in (b"\xff\xfe", b"\xfe\xff") or b"\0" in data[:2]
    text = data.decode(encoding, "replace") if wide else data.decode(errors="surrogateescape")
    return [line for line in re.split("\r?\n", text.removeprefix("\ufeff")) if line.strip()]

def key_words(data: bytes) -> list[str]:
    lines = [re.findall(r"[^\s-]+", line.upper()) for line in nonblank_lines(data) if line.strip()[0] != "#"]
    # The sentences that are printed around a key have several short words.
    return [word for line in lines if sum(len(word) < 4 for word in line) < 2 for word in line]

def parse_recovery_key(data: bytes) -> bytes:
    value, groups = 0, words if len(words := key_words(data)) == 13 else re.findall(".{1,5}", "".join(words))
    for number, group in enumerate(groups[:13]):
        symbols, checksum = [CROCKFORD.find(symbol) for symbol in group.translate(LOOKALIKES)], number
        for power, symbol in enumerate(symbols[:4], 1):
            checksum ^= gf_multiply(symbol % 32, 2**power, 0b100101)
            value = value * 32 + symbol
        if -1 in symbols or symbols[4:] != [checksum]:
            raise WrongSecret(f"group {number + 1} of the recovery key is mistyped or misplaced; correct it")
    if len(groups) != 13 or value >> 256:
        raise WrongSecret(f"this is no recovery key, which has 13 groups of 5 symbols; found {len(groups)}")
    return value.to_bytes(32, "big")

def read_secret_file(path: str, prompt: str, symbols: int = 0) -> bytes:
    if path == "-" and sys.stdin.isatty():
        vars(termios)["TCSAFLUSH"] = termios.TCSANOW  # Or getpass discards the later lines of a pasted key.
        data = line = os.fsencode(getpass.getpass(prompt))
        while line.strip() and len("".join(key_words(data))) < symbols:
            data += b"\n" + (line := os.fsencode(getpass.getpass("Next line (empty to end): ")))
        termios.tcflush(0, termios.TCIFLUSH)  # Nothing that was pasted may reach the shell.
    else:
        with sys.stdin.buffer if path == "-" else open(path, "rb") as file:
            data = file.read(BLOCK)
    if not data.strip():
        raise WrongSecret("no secret was given; set FARSHORE_PASSWORD, or use --password-file, --key-file "
                          "or --recovery-key-file")
    return data

def read_secret(args: argparse.Namespace) -> tuple[int, list[bytes]]:
    if args.key_file:
        if len(key := read_secret_file(args.key_file, "Key: ")) < 32 or key[32:].strip():
            raise WrongSecret(f"{args.key_file} is no key file, which has 32 bytes; check the option")
        return KEY_FILE, [key[:32]]
    if file := args.recovery_key_file:
        return RECOVERY_KEY, [parse_recovery_key(read_secret_file(file, "Recovery key: ", 65))]
    if not args.password_file and (variable := os.environb.get(b"FARSHORE_PASSWORD")):
        return PASSPHRASE, [variable, variable.strip()]
    lines = nonblank_lines(read_secret_file(args.password_file or "-", "Passphrase: "))
    return PASSPHRASE, [s.encode(errors="surrogateescape") for one in lines[:1] for s in (one.strip(), one)]

def unseal(key: bytes, seal: bytes, bound: bytes, chunk_id: bytes = b"") -> bytes:
    """Returns nothing if the seal does not open. No plaintext is empty."""
    with suppress(InvalidTag):
        return AESGCM(blake3(chunk_id + seal[:16], key=key).digest()).decrypt(bytes(12), seal[16:], bound)
    return b""

@lru_cache(maxsize=64)
def exchanged_key(secret: bytes, sender: bytes, binding: bytes) -> bytes:
    private = x25519.X25519PrivateKey.from_private_bytes(secret)
    with suppress(ValueError):
        shared = private.exchange(x25519.X25519PublicKey.from_public_bytes(sender))
        return derive("exchanged key", shared, sender, private.public_key().public_bytes_raw(), binding)
    return os.urandom(32)  # An invalid sender or a zero shared value must open nothing.

def is_known_slot(slot: bytes) -> bool:
    return slot[:2] in (b"\1\1", b"\2\0") or (slot[:2] in SLOT_KINDS and slot[62:63] in (b"", b"\1", b"\3"))

class Keys:
    def __init__(self, repo: Repository, kind: int, spellings: list[bytes]) -> None:
        self.repo, self.slot_key = repo, cache(self.stretch)
        self.epochs: dict[int, set[bytes]] = {}
        for secret in spellings:
            self.budget = 16 << 20  # In KiB, like the memory of a slot.
            for slots in reversed(repo.slot_lists):
                self.open_list(slots, kind, secret)
            if self.epochs:
                self.id_keys = [derive("chunk id key", first) for first in self.epochs[0]]
                return
        put_only = {s for slots in repo.slot_lists for s in slots if s[1:2] == bytes([kind + PUT_ONLY])}
        if any(self.open_slot(slot, secret) for slot in put_only for secret in spellings):
            raise WrongSecret("this is a put-only key, which cannot read; use another key or passphrase")
        known(all(is_known_slot(slot) for slots in repo.slot_lists for slot in slots),
              "the version, kind or form of a key slot, and the secret opens no other; check the secret")
        raise WrongSecret("the secret does not open this repository; check it, and the repository (-r)")
    def stretch(self, header: bytes, secret: bytes) -> bytes:
        kind, memory, passes, lanes, salt = struct.unpack("<xBIII16s", header)
        if kind % PUT_ONLY != PASSPHRASE:
            return derive("key file" if kind % PUT_ONLY == KEY_FILE else "recovery key", secret, salt)
        if memory <= 1 << 20 and max(passes, lanes) <= 16 and memory * passes <= min(4 << 20, self.budget):
            self.budget -= memory * passes
            with suppress(HashingError):
                return hash_secret_raw(secret, salt, passes, memory, lanes, 32, Type.ID)
        warn("skipping a key slot that is invalid, or needs too much memory or time")
        return b""
    def open_slot(self, slot: bytes, secret: bytes) -> bytes:
        if len(slot) < 94 or not is_known_slot(slot) or not (key := self.slot_key(slot[:30], secret)):
            return b""
        if slot[0] == 1:
            return unseal(key, slot[30:], slot[:30])
        rest, wrapping = Cursor(slot[63:]), derive("key slot wrap", key)
        with suppress(Damage):
            if slot[62] == 3:
                private, binding = derive("key slot exchange", key), derive("key slot vouch", key)
                wrapping = exchanged_key(private, rest.take(32), binding)
            wrapped = rest.take(rest.number(2) if slot[1] & PUT_ONLY else 64)
            return unseal(wrapping, wrapped, self.repo.id + b"key slot" + slot[:62])
        return b""
    def open_list(self, slots: list[bytes], kind: int, secret: bytes) -> None:
        roots = (self.open_slot(slot, secret) for slot in slots if slot[1:2] == bytes([kind]))
        if not (root := next(filter(None, roots), b"")):
            return
        ring = b"\1" + root
        for seal in (slot[2:] for slot in slots if slot[:2] == b"\2\0"):
            ring = unseal(derive("key ring", root), seal, self.repo.id + b"key ring\2\0")
        known(ring[:1] in (b"", b"\1"), "the version of a key ring")
        for epoch in range(len(ring) // 32):
            self.epochs.setdefault(epoch, set()).add(ring[1 + 32 * epoch : 33 + 32 * epoch])
    def open(self, context: str, seal: bytes, purpose: bytes, chunk_id: bytes = b"") -> bytes:
        marker, secrets = seal[12:14], self.epochs.get(int.from_bytes(seal[14:16], "little"), set())
        attempts = [(secret, seal, b"") for secret in secrets if marker == b"\xe9\x0c"]
        if marker == b"\xe9\x0d" and purpose != b"config":  # A put-only key may not seal a configuration.
            body, sender = seal[:-32], seal[-32:]
            attempts = [(exchanged_key(derive("put-only exchange", secret), sender, key), body, sender)
                        for secret in secrets for key in self.id_keys]
        for secret, body, suffix in attempts + [(secret, seal, b"") for secret in self.epochs[0]]:
            if plaintext := unseal(derive(context, secret), body, self.repo.id + purpose + suffix, chunk_id):
                return plaintext
        return b""

# 7. Open a snapshot
class Description:
    def __init__(self, snapshot: Snapshot, keys: Keys) -> None:
        seals, purpose = reversed(snapshot.descriptions), b"snapshot" + snapshot.id
        info = Cursor(next(filter(None, (keys.open("description seal key", s, purpose) for s in seals)), b""))
        check(info.more(), f"snapshot {snapshot.id.hex()[:8]} does not open; try a newer secret")
        known(info.number(1) == 1, "the version of a snapshot's description")
        _time, _utc_offset = info.varint(), info.varint() and info.varint()
        self.host, _user = os.fsdecode(info.blob()), info.blob()
        self.paths, self.tags = ([os.fsdecode(info.blob()) for _ in info.items()] for _list in range(2))
        self.root, _kind = info.take(32), info.variant(3, "SnapshotKind")
        _parent, _base, _program = info.optional(32), info.optional(32), info.blob()
        _scan_times_and_stats = [info.varint() for _ in range(2 + 18)]
        self.unreadable = [(os.fsdecode(info.blob()), os.fsdecode(info.blob())) for _ in info.items()]

# 8. Find the chunks
def pack_table(stripe: Stripe) -> Iterator[tuple[bytes, int, int]]:
    trailer = read_range(stripe, stripe[0].pack_length - 40, 40)
    length = Cursor(trailer[12:]).number(4) * 40
    table = read_range(stripe, stripe[0].pack_length - 40 - length, length)
    check(blake3(table + trailer[:24]).digest()[:16] == trailer[24:], "a pack's checksum is wrong")
    known(trailer[:9] == b"FarPack\0\1" and trailer[9] in (DATA, TREE), "the version or kind of a pack")
    return struct.iter_unpack("<32sII", table)

def decompress(plaintext: bytes) -> bytes:
    flag, body = plaintext[0], plaintext[1:]
    known(flag in (0, 1, 128, 129), f"flag {flag} of a chunk")
    body = Cursor(body[4:]).take(Cursor(body).number(4)) if flag & 128 else body
    if flag & 1:
        check((length := Cursor(body).number(4)) <= CHUNK_MAX, "a chunk is longer than 8 MiB")
        body = ZstdDecompressor().stream_reader(body[4:]).read(length)
    return body

class Chunks:
    def __init__(self, stripes: list[Stripe], keys: Keys) -> None:
        self.keys, self.packs = keys, [stripe for stripe in stripes if stripe[0].repo == keys.repo.id]
        self.get = lru_cache(maxsize=SOURCES_MAX + 4)(self.read)  # The next chunk may share all sources.
        self.index = sqlite3.connect("")  # A temporary file.
        self.index.execute("CREATE TABLE chunks (id, start, length, pack, UNIQUE (id, pack, start))")
        for pack, stripe in enumerate(self.packs):
            with suppress(Damage):
                self.index.executemany(f"REPLACE INTO chunks VALUES (?, ?, ?, {pack})", pack_table(stripe))
    def read(self, chunk_id: bytes, kind: int) -> bytes:
        problem = TOO_FEW
        for _, start, length, pack in self.index.execute("SELECT * FROM chunks WHERE id = ?", [chunk_id]):
            try:
                seal = read_range(self.packs[pack], start, length)
                plaintext = self.keys.open("chunk seal key", seal, chunk_id + bytes([kind]), chunk_id)
                check(plaintext, "a chunk does not open with this secret")
                return self.verified(chunk_id, decompress(plaintext), kind)
            except (Damage, ZstdError) as error:
                problem = str(error)
        raise Damage(problem if problem == TOO_FEW else f"{problem}; try more stores or another snapshot")
    def data(self, chunk_id: bytes, length: int) -> bytes:
        check(len(data := self.get(chunk_id, DATA)) == length, "a chunk has the wrong length")
        return data
    def verified(self, chunk_id: bytes, data: bytes, kind: int = DATA) -> bytes:
        ids = (blake3(bytes([kind]) + data, key=key).digest() for key in self.keys.id_keys)
        check(chunk_id in ids, "a chunk's id is bad")
        return data

# 9. Write the files
class Entry:
    def __init__(self, item: Cursor) -> None:
        self.name, self.type = item.blob(), NODE_TYPES[item.variant(7, "Node")]
        self.size, form = (item.varint(), item.variant(3, "Content")) if self.type == FILE else (0, -1)
        count = item.varint() if form == INLINE else 1 if form == SLICE else 0
        self.chunks = [(item.take(32), item.varint()) for _ in range(count)]
        self.bundle = (item.take(32), item.varint(), item.varint()) if form == SLICE else (b"", 0, 0)
        self.root = item.take(32) if self.type == DIRECTORY or form == LIST else b""
        self.target = item.blob() if self.type == SYMLINK else b""
        self.rdev = item.varint() if self.type in (stat.S_IFCHR, stat.S_IFBLK) else 0
        self.mode, self.uid, self.gid = item.varint() & 0o7777, item.varint(), item.varint()
        _user, _group, self.mtime, _ctime = item.blob(), item.blob(), item.time_ns(), item.time_ns()
        self.atime = item.time_ns() if item.varint() else self.mtime
        self.ino, self.dev, self.nlink = item.varint(), item.varint(), item.varint()
        self.xattrs, self.inconsistent = [(item.blob(), item.blob()) for _ in item.items()], item.varint()
    def hard_link_key(self) -> str:
        fields = (self.dev, self.ino, self.type, self.size, self.chunks, self.root, self.target, self.rdev,
                  self.mode, self.uid, self.gid, self.mtime, self.xattrs)
        return blake3(repr(fields).encode()).hexdigest()

def leaf_items(chunks: Chunks, node_id: bytes, form: int, lost: Callable[[Damage], None],
               expected_level: int = -1) -> Iterator[Cursor]:
    """Yields a cursor at each item, which the caller must read. A tree has at most 256 levels."""
    try:
        version, found_form, level = (node := Cursor(chunks.get(node_id, TREE))).take(3)
        known(version == 1 and found_form in (1, 2), "the version or form of a tree")
        check(found_form == form and expected_level in (-1, level), "a tree has the wrong form or level")
        while node.more():
            if level == 0:
                yield node
            else:
                _first, _weight, child = node.blob(), node.varint(), node.take(32)
                yield from leaf_items(chunks, child, form, lost, level - 1)
    except Damage as error:
        lost(error)

def give_up(error: Damage) -> None:
    raise error

def entries(chunks: Chunks, root: bytes, lost: Callable[[Damage], None]) -> Iterator[Entry]:
    previous = b""
    for entry in map(Entry, leaf_items(chunks, root, 1, lost)):
        if entry.name > previous and entry.name not in (b".", b"..") and re.fullmatch(NAME, entry.name):
            previous = entry.name
            yield entry
        else:
            lost(Damage(f"the name {entry.name!r} is invalid or out of order"))

def apply_patch(sources: list[bytes], size: int) -> bytes:
    patch, table_length = sources[0][:-4], Cursor(sources[0][-4:]).number(4)
    table = Cursor(Cursor(patch).take(table_length, skip=len(patch) - table_length))
    numbers, lengths = table.blob(), [table.varint() for _ in table.items()]
    skips = [table.signed() for _ in table.items()]
    check(len(numbers) == len(lengths) == len(skips) and not table.more(), "a patch's table is invalid")
    check(max(numbers, default=0) <= len(sources), "a patch needs a source that is not listed")
    check(sum(lengths) == size <= CHUNK_MAX, "a patched chunk has the wrong length")
    data, cursors = bytearray(), [Cursor(source) for source in sources]
    for number, length, skip in zip(numbers, lengths, skips):
        data += cursors[number - 1].take(length, skip) if number else bytes(length)
    return bytes(data)

def patched_data(chunks: Chunks, chunk_id: bytes, length: int, sources: list[tuple[bytes, int]]) -> bytes:
    try:
        return chunks.verified(chunk_id, apply_patch([chunks.data(*source) for source in sources], length))
    except Damage as damage:
        try:  # Another backup may have stored it whole.
            return chunks.data(chunk_id, length)
        except Damage:
            raise damage from None

def listed_data(chunks: Chunks, items: list[tuple[bytes, int]]) -> Iterator[bytes]:
    """Yields the file's chunks in an inline list, or in one leaf."""
    sources: list[tuple[bytes, int]] = []
    for chunk_id, length in items:
        if length & SOURCE:
            check(len(sources) < SOURCES_MAX, "a chunk has too many sources")
            sources.append((chunk_id, length & ~(SOURCE | PATCH_HINT)))
        elif sources:
            yield patched_data(chunks, chunk_id, length, sources)
            sources = []
        else:
            yield chunks.data(chunk_id, length)
    check(not sources, "a list of chunks ends with a source")

def file_data(chunks: Chunks, entry: Entry) -> Iterator[bytes]:
    bundle_id, bundle_length, offset = entry.bundle
    if bundle_id:
        chunk_id, length = entry.chunks[0]
        yield chunks.verified(chunk_id, Cursor(chunks.data(bundle_id, bundle_length)).take(length, offset))
    elif entry.root:
        for leaf in leaf_items(chunks, entry.root, 2, give_up):
            yield from listed_data(chunks, [(leaf.take(32), leaf.varint()) for _ in iter(leaf.more, False)])
    else:
        yield from listed_data(chunks, entry.chunks)

def create(name: str, chunks: Chunks, entry: Entry) -> None:
    with suppress(FileNotFoundError):
        os.unlink(name)  # It is left over from a file that has failed.
    if entry.type == SYMLINK:
        return os.symlink(entry.target, name)
    if entry.type != FILE:
        return os.mknod(name, entry.type | 0o600, entry.rdev)
    with open(name, "xb", buffering=BLOCK) as file:
        for data in file_data(chunks, entry):
            for page in (data[start : start + PAGE] for start in range(0, len(data), PAGE)):
                if page == bytes(PAGE):
                    file.seek(PAGE, os.SEEK_CUR)  # Leaves a hole.
                else:
                    file.write(page)
        check(file.truncate() == entry.size, "the file has the wrong size")

class Walk:
    """Visits entries depth first, without recursion. By itself, it prints their paths."""
    def __init__(self, chunks: Chunks, path: list[bytes], is_accepted: bool) -> None:
        self.chunks, self.path, self.failures, self.restored = chunks, path, 0, 0
        self.is_accepted = is_accepted  # Whether the user has accepted all gaps and torn files.
    def report(self, problem: object, failure: bool = True) -> None:
        self.failures += failure
        warn(f"/{os.fsdecode(b'/'.join(self.path))}: {problem}")
    def lost(self, error: Exception) -> None:
        self.report(f"not {'restored' if isinstance(self, Restore) else 'listed'}: {error}")
    def run(self, top: Iterator[Entry]) -> None:
        stack: list[tuple[Entry, Iterator[Entry]]] = []
        while (entry := next(stack[-1][1] if stack else top, None)) or stack:
            if entry:
                self.path.append(entry.name)
                if self.visit(entry) and entry.type == DIRECTORY:
                    stack.append((entry, entries(self.chunks, entry.root, self.lost)))
                    continue
            else:
                self.leave(stack.pop()[0])
            self.path.pop()
    def visit(self, entry: Entry) -> bool:
        print(printable("/" + os.fsdecode(b"/".join(self.path))))
        return True
    def leave(self, entry: Entry) -> None:
        """Follows the contents of a directory."""

class Restore(Walk):
    """Builds each file in a private working directory, and moves it into the one open directory, `fd`."""
    def into(self, target: str, top: Iterator[Entry], target_entries: list[Entry]) -> None:
        os.makedirs(target, exist_ok=True)
        os.umask(0o077)
        self.fd = os.open(target, OPEN_DIRECTORY)
        self.parents: list[os.stat_result] = []
        with tempfile.TemporaryDirectory(prefix=".farshore-", dir=target) as private:
            os.chdir(private)
            self.run(top)
        for entry in target_entries:
            self.set_attributes(self.fd, entry)
    def visit(self, entry: Entry) -> bool:
        try:
            check(not os.access(entry.name, os.F_OK, dir_fd=self.fd, follow_symlinks=False), "it exists")
            (self.enter if entry.type == DIRECTORY else self.place)(entry)
            self.restored += 1
            return True
        except (Damage, OSError, OverflowError, ValueError) as error:
            if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise
            self.lost(error)
            return False
    def enter(self, entry: Entry) -> None:
        os.mkdir(entry.name, 0o700, dir_fd=self.fd)
        parent, self.fd = self.fd, os.open(entry.name, OPEN_DIRECTORY, dir_fd=self.fd)
        self.parents.append(os.fstat(parent))
        os.close(parent)
    def leave(self, entry: Entry) -> None:
        child, self.fd = self.fd, os.open("..", OPEN_DIRECTORY, dir_fd=self.fd)
        check(os.path.samestat(os.fstat(self.fd), self.parents.pop()), "the target was moved; start again")
        self.set_attributes(child, entry)
        os.close(child)
    def place(self, entry: Entry) -> None:
        name = entry.hard_link_key() if entry.nlink > 1 else "single"
        if name == "single" or not os.path.lexists(name):
            create("partial", self.chunks, entry)
            self.set_attributes("partial", entry)
            os.rename("partial", name)
        if entry.inconsistent:
            self.report("it changed while it was backed up", failure=not self.is_accepted)
        try:
            if entry.nlink > 1:  # The private name stays, for the file's other links.
                return os.link(name, entry.name, dst_dir_fd=self.fd, follow_symlinks=False)
        except OSError as error:
            self.report(f"cannot make hard links: {error.strerror}")
        os.rename(name, entry.name, dst_dir_fd=self.fd)
    def set_attributes(self, file: "int | str", entry: Entry) -> None:
        follow = entry.type != SYMLINK
        for owner in ((-1, entry.gid), (entry.uid, -1)):
            with suppress(OSError, OverflowError):
                os.chown(file, *owner, follow_symlinks=follow)
        now = os.stat(file, follow_symlinks=follow)
        dropped = stat.S_ISUID * (now.st_uid != entry.uid) | stat.S_ISGID * (now.st_gid != entry.gid)
        if dropped and os.geteuid() == 0:
            self.report("its owner is not restored")
        for name in ACLS:
            with suppress(OSError):
                os.removexattr(file, name, follow_symlinks=follow)  # It may be inherited from the target.
        # An ACL comes last, because it can take away the permission to set other attributes.
        steps = [partial(os.setxattr, file, *x) for x in sorted(entry.xattrs, key=lambda x: x[0] in ACLS)]
        steps += [partial(os.chmod, file, entry.mode & ~dropped)] if follow else []
        for step in [*steps, partial(os.utime, file, ns=(entry.atime, entry.mtime))]:
            try:
                step(follow_symlinks=follow)
            except (OSError, OverflowError, ValueError) as error:
                self.report(f"{step.func.__name__} failed, so an attribute is not restored: {error}")

# The command line
def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", choices=["repositories", "exports", "snapshots", "ls", "restore"])
    parser.add_argument("snapshot", nargs="?", default="", metavar="SNAPSHOT[:PATH]")
    parser.add_argument("--store", action="append", required=True, metavar="DIR", help="once for each store")
    parser.add_argument("--target", metavar="DIR", type=os.path.realpath, help="an empty or new directory")
    parser.add_argument("-r", "--repository", default=os.environ.get("FARSHORE_REPOSITORY"), metavar="NAME")
    parser.add_argument("--export", default="", metavar="ID", help="read the catalogue as of this export")
    for option in ("--key-file", "--recovery-key-file", "--password-file"):
        parser.add_argument(option, metavar="FILE", help="the secret; - is standard input, or a prompt")
    args = parser.parse_intermixed_args()
    needed = (args.command in ("ls", "restore"), args.command == "restore")
    if (bool(args.snapshot), bool(args.target)) != needed:
        parser.error("ls needs SNAPSHOT, restore needs SNAPSHOT and --target, and the others take neither")
    return args

def date(milliseconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(min(milliseconds // 1000, 2**40)))

def summary(snapshot: Snapshot, keys: Keys) -> str:
    states = ["forgotten"] * snapshot.forgotten + [RESULTS[tag] for tag in snapshot.tags if tag in RESULTS]
    states = ["deleted files" if state == "failed" and snapshot.is_departure() else state for state in states]
    try:
        info = Description(snapshot, keys)
        states += ["incomplete"] if info.unreadable and "incomplete" not in states else []
        details = f"{info.host}  {', '.join(states) or 'ok'}  [{','.join(info.tags)}]  {' '.join(info.paths)}"
    except Damage as error:
        details = ", ".join([*states, str(error)])
    return f"{snapshot.id.hex()[:8]}  {date(snapshot.order()[0])}  {details}"

def has_other_source(snapshot: Snapshot, info: Description, keys: Keys) -> bool:
    with suppress(Damage, SystemExit):  # One that cannot be read must not stop the restore of another.
        return ((other := Description(snapshot, keys)).host, {*other.paths}) != (info.host, {*info.paths})
    return False

def read_snapshot(args: argparse.Namespace, snapshots: list[Snapshot], chunks: Chunks) -> int:
    name, _, path = args.snapshot.partition(":")
    listed = [snapshot for snapshot in snapshots if not snapshot.forgotten and not snapshot.is_departure()]
    found = [snapshot for snapshot in snapshots if name and snapshot.id.hex().startswith(name.lower())]
    succeeded = [s for s in listed if {"failed", "unconfirmed"}.isdisjoint(map(RESULTS.get, s.tags))]
    found = succeeded[-1:] if name == "latest" else found
    check(len(found) == 1, f"{len(found)} snapshots match '{name}'; see the command `snapshots`")
    info = Description(found[0], chunks.keys)
    if args.target and name == "latest" and any(has_other_source(s, info, chunks.keys) for s in listed):
        warn(f"restoring only {found[0].id.hex()[:8]}, of {info.host}: {' '.join(info.paths)}; "
             "other snapshots have other paths or hosts; see the command `snapshots`")
    if name == "latest" and found[0] is not listed[-1]:
        warn(f"passing over a run that has not succeeded: {summary(listed[-1], chunks.keys)}")
    if found[0].forgotten or RESULTS.keys() & found[0].tags:
        warn(f"note the state of this snapshot: {summary(found[0], chunks.keys)}")
    for lacking, why in info.unreadable:
        warn(f"the snapshot lacks {lacking}: {why}")
    names, chosen, root = [n for n in os.fsencode(path).split(b"/") if n not in (b"", b".")], [], info.root
    chunks.get(root, TREE)  # Without the top node the command fails, and leaves no target.
    for wanted in names:
        chosen = [entry for entry in entries(chunks, root, give_up) if entry.name == wanted] if root else []
        check(chosen, f"the snapshot has no {path}; PATH is a full path, as the command `ls` prints it")
        root = chosen[0].root if chosen[0].type == DIRECTORY else b""
    is_accepted = "farshore:accepted" in info.tags
    walk = (Restore if args.target else Walk)(chunks, names if root else names[:-1], is_accepted)
    asked = os.fsdecode(b"/".join([b"", *names, b""]))
    has_gap = any(f"{gap}/".startswith(asked) or asked.startswith(f"{gap}/") for gap, _ in info.unreadable)
    is_suspect = "failed" in map(RESULTS.get, found[0].tags) or has_gap and not is_accepted
    top = entries(chunks, root, walk.lost) if root else iter(chosen)
    if isinstance(walk, Restore):
        walk.into(args.target, top, chosen if root else [])
        failures = f", failures: {walk.failures}" if walk.failures else ""
        print(f"entries restored: {walk.restored}{failures}, target: {printable(args.target)}")
    else:
        walk.run(top)
    return 3 if walk.failures or args.target and is_suspect else 0

def run(args: argparse.Namespace) -> int:
    exports = find_exports(stripes := find_stripes(sorted(set(map(os.path.realpath, args.store)))))
    if args.command == "exports":
        for e in reversed(exports):
            kind = ("" if e.complete() else "incomplete ") + ("base" if e.base else "increment")
            print(f"{e.id.hex()}  {date(e.time)}  end {e.era}:{e.last}  {e.snapshot_count} snapshots  {kind}")
        return 0
    last = (chain := choose_chain(exports, args.export.lower()))[-1]
    if any(e.end > last.end or e.time > last.time or e.era != last.era for e in exports if e not in chain):
        warn("other exports are newer or of another era, and may have more snapshots; see `exports`")
    repos = {os.fsdecode(repo.name): repo for repo in reversed(Catalogue(chain).repos.values())}
    if args.command == "repositories":
        sys.stdout.writelines(f"{printable(name)}  {repos[name].id.hex()}\n" for name in sorted(repos))
        return 0
    name = args.repository or (next(iter(repos)) if len(repos) == 1 else "main")
    check(name in repos, f"there is no repository {name}; choose with -r among: {', '.join(sorted(repos))}")
    if not args.repository and (others := sorted(repos.keys() - {name})):
        warn(f"using the repository {name}; choose another with -r: {', '.join(others)}")
    if args.target:
        roots = {*args.store, *(os.path.dirname(os.path.dirname(s.path)) for each in stripes for s in each)}
        inside = any(f"{args.target}/".startswith(os.path.realpath(root) + "/") for root in roots)
        check(not inside, "the target is inside a store; choose another")
        check(not os.path.exists(args.target) or not os.listdir(args.target), "give an empty or new target")
    keys = Keys(repos[name], *read_secret(args))
    for config in filter(None, (keys.open("description seal key", s, b"config") for s in keys.repo.configs)):
        known(1 <= config[0] <= CONFIG_MAX, f"version {config[0]} of the repository's configuration")
    snapshots = sorted((s for s in repos[name].snapshots.values() if not s.partial), key=Snapshot.order)
    if args.command == "snapshots":
        packs = (stripe for stripe in stripes if stripe[0].repo == repos[name].id)
        if snapshots and not any(len({shard.index for shard in pack}) >= pack[0].k for pack in packs):
            warn(f"these snapshots cannot be restored: {TOO_FEW}")
        sys.stdout.writelines(printable(summary(snapshot, keys)) + "\n" for snapshot in snapshots)
        return 0
    return read_snapshot(args, snapshots, Chunks(stripes, keys))

def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    args = parse_arguments()
    try:
        code = run(args)
        sys.stdout.flush()
        return code
    except (Damage, WrongSecret) as error:
        code, message = 12 if isinstance(error, WrongSecret) else 1, str(error)
    except BrokenPipeError:
        os._exit(1)  # Silently, and without Python's last flush.
    except (OSError, sqlite3.Error, MemoryError, UnicodeError) as error:
        code, message = 1, f"{error}; check the paths, permissions and free space (also in TMPDIR), and retry"
    except (KeyboardInterrupt, EOFError):
        code, message = 1, "interrupted" + ("; start again with an empty target" if args.target else "")
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Python's last flush would fail on a full disk.
    print("error:", printable(message), file=sys.stderr)
    return code

if __name__ == "__main__":
    sys.exit(main())
