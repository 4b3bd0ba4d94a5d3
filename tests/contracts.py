#!/usr/bin/env python3
"""Runs commands against a development cluster and compares what they print with what docs/json promises.

    tests/contracts.py target/debug/farshore          # farshore-sim has to lie beside it

Every line of JSON must fit the schema of its command, on standard output and on standard error, and every kind of line that a
schema knows must have been seen. Then the Python client of client/examples/python is run against the same cluster, and the HTTP
interface of a node is asked what its description allows. What it
needs from PyPI is installed below target/contracts.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path

from harness.account import Account

ROOT = Path(__file__).resolve().parent.parent
HOME = ROOT / "target" / "contracts"
SCHEMAS = ROOT / "docs" / "json"
EXAMPLE = ROOT / "client" / "examples" / "python"
NEEDS = ["jsonschema==4.26.0", "schemathesis==4.32.5", "-r", str(EXAMPLE / "requirements.txt")]
START_S = 60

# They take a disaster: a lost catalogue, and a check that finds something.
UNSEEN = ["cluster-rebuild-catalogue summary", "cluster-history history", "stderr error 3", "http "]
# They take restic; tests/restic/imports.py checks them.
UNSEEN += ["import-restic status", "import-restic imported", "import-restic summary"]
# They take a loss, and are the same types as the lines of rewrite.
UNSEEN += ["repair-snapshots removed", "repair-snapshots changed"]
# It takes QEMU; tests/vm/ runs it.
UNSEEN += ["restore-image summary"]
# It takes a versioned bucket; tests/ransomware/ runs it.
UNSEEN += ["timeline object"]


def install():
    """Once for each list of versions; then goes on in that environment."""
    wanted = "\n".join(NEEDS) + (EXAMPLE / "requirements.txt").read_text()
    mark, python = HOME / "installed", HOME / "python/bin/python"
    if not mark.exists() or mark.read_text() != wanted:
        shutil.rmtree(HOME, ignore_errors=True)
        subprocess.run([sys.executable, "-m", "venv", HOME / "python"], check=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *NEEDS], check=True)
        mark.write_text(wanted)
    if Path(sys.prefix) != HOME / "python":
        os.execv(python, [str(python), *sys.argv])


def parts(schema):
    """A schema and all that it is made of."""
    yield schema
    inner = [*schema.get("properties", {}).values(), *schema.get("$defs", {}).values()]
    inner += [part for word in ["oneOf", "anyOf"] for part in schema.get(word, [])]
    inner += [schema[word] for word in ["items", "additionalProperties"] if isinstance(schema.get(word), dict)]
    for part in inner:
        yield from parts(part)


class Contract:
    """All schemas, and which of their lines have been seen."""

    def __init__(self):
        from jsonschema import Draft202012Validator
        from referencing import Registry, Resource

        files = {path.name: json.loads(path.read_text()) for path in sorted(SCHEMAS.glob("*.schema.json"))}
        registry = Registry().with_resources((name, Resource.from_contents(schema)) for name, schema in files.items())
        self.lines, self.seen, self.wrong = {}, set(), []
        for name, schema in files.items():
            Draft202012Validator.check_schema(schema)
            self.check_style(name, schema)
            lines = {}
            for number, line in enumerate(schema.get("oneOf", [schema])):
                if "$ref" in line and "properties" not in line:
                    target, _, inner = line["$ref"].partition("#/")
                    known = files[target]
                    for step in filter(None, inner.split("/")):
                        known = known[int(step) if isinstance(known, list) else step]
                    known = known.get("properties", {})
                else:
                    known = line.get("properties", {})
                # Kinds of the same name differ by one word, or else by their fields.
                kind = known.get("message_type", {}).get("const", "") or line.get("type", "")
                kind = " ".join([kind, *known.get("state", {}).get("enum", [])]) if "state" in known else kind
                kind = f"{kind} {number}" if kind in lines else kind
                place = f"#/oneOf/{number}" if "oneOf" in schema else ""
                lines[kind] = Draft202012Validator({"$ref": name + place}, registry=registry)
            self.lines[name.removesuffix(".schema.json")] = lines
        del self.lines["common"]

    def check_style(self, name, schema):
        """Objects are closed and described. What others build on is closed by them."""
        open_ones = [part for name, part in schema.get("$defs", {}).items() if name.endswith("_fields")]
        for part in parts(schema):
            for field, about in part.get("properties", {}).items():
                if not about.get("description"):
                    self.wrong.append(f"{name}: {field} is not described")
            closed = False in (part.get("additionalProperties"), part.get("unevaluatedProperties"))
            if "properties" in part and not closed and part not in open_ones:
                self.wrong.append(f"{name}: an object with {list(part['properties'])[:3]} is open")

    def check(self, name, value, command):
        """One line, or one document."""
        fits = [kind for kind, validator in self.lines[name].items() if validator.is_valid(value)]
        if len(fits) == 1:
            return self.seen.add(f"{name} {fits[0]}")
        said = json.dumps(value)[:300]
        if fits:
            return self.wrong.append(f"{command}: {said} is several things: {fits}")
        told = isinstance(value, dict) and value.get("message_type", "")
        for kind, validator in self.lines[name].items():
            if not told or kind.startswith(told):
                errors = [f"{'/'.join(map(str, e.absolute_path))}: {reason(e)}" for e in validator.iter_errors(value)]
                self.wrong.append(f"{command}: {said}\n    as {name} {kind}: " + "\n    ".join(errors[:5]))

    def unseen(self):
        for name, lines in self.lines.items():
            for kind in lines:
                if f"{name} {kind}" not in self.seen and f"{name} {kind}" not in UNSEEN:
                    yield f"{name}: no command printed {kind or 'it'}"


def reason(error):
    """The innermost one: of `anyOf` that which came furthest."""
    while error.context:
        error = max(error.context, key=lambda inner: len(inner.absolute_path))
    return error.message[:300]


class Cluster:
    """A `farshore dev`, and commands against it."""

    def __init__(self, program, home, contract):
        self.program, self.home, self.contract = program, home, contract
        self.log = open(home / "dev.log", "wb")
        command = [program, "dev", "--dir", home / "dev", "--regions", "4", "--grace", "10s"]
        self.process = subprocess.Popen(command, stdout=self.log, stderr=self.log, stdin=subprocess.DEVNULL)
        deadline = time.monotonic() + START_S
        while not (home / "dev/cluster.json").exists():
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"no cluster: {(home / 'dev.log').read_text()}")
            time.sleep(0.1)
        exports = re.findall(r"^export (\w+)='?(.*?)'?$", (home / "dev/env").read_text(), re.M)
        clean = {name: value for name, value in os.environ.items() if not name.startswith(("FARSHORE_", "XDG_"))}
        clean["HOME"] = str(home)
        self.env = {**clean, **dict(exports), "FARSHORE_LOG": "off", "FARSHORE_CACHE_DIR": str(home / "cache")}

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait()

    def __call__(self, name, *arguments, code=0, env=None):
        """Runs a command and checks every line; what it printed, parsed."""
        words = name.split()
        arguments = [str(argument) for argument in [*words, *arguments]]
        command = [self.program, *arguments, "--json"]
        done = subprocess.run(command, env={**self.env, **(env or {})}, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        shown = " ".join(arguments)
        if done.returncode != code:
            self.contract.wrong.append(f"{shown}: ended with {done.returncode}, not {code}: {done.stderr[-500:]}")
        schema = schema_of(words)
        # `cat` writes for people too, over several lines.
        out = [done.stdout] if words[0] == "cat" and done.stdout else done.stdout.splitlines()
        said = []
        for schema, lines in [(schema, out), ("stderr", done.stderr.splitlines())]:
            for line in lines:
                try:
                    said.append(json.loads(line))
                except ValueError:
                    self.contract.wrong.append(f"{shown}: {line[:200]!r} is no JSON")
                    continue
                self.contract.check(schema, said[-1], shown)
        return said


class OnDemand(Cluster):
    """Commands against the cluster of `farshore setup`, which they start themselves."""

    def __init__(self, user, contract):
        self.program, self.env, self.contract = user.program, {**user.env, "FARSHORE_LOG": "off"}, contract


def schema_of(words):
    """Whose lines a command prints."""
    name = "-".join(word.lstrip("-") for word in words)
    same = {"cluster-remove": "cluster-drain", "key-add": "key", "key-passwd": "key", "key-remove": "key", "key-rotate": "key"}
    return same.get(name, name)


def of_type(lines, kind):
    return next((line for line in lines if line.get("message_type") == kind), {})


@contextlib.contextmanager
def away(run, region):
    """While a region is lost, codes are chosen that do without it: afterwards there is somewhere to move to."""
    pids = [node["pid"] for node in json.loads((run.home / "dev/cluster.json").read_text())["nodes"] if node["region"] == region]

    def all_are(state):
        return all(node["state"] == state for node in run("cluster nodes")[0] if node["region"] == region)

    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_for(lambda: all_are("lost"))
    yield
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
    wait_for(lambda: all_are("up"))


def use(run, home):
    """Every command with --json, and some of what can go wrong."""
    tree = home / "tree"
    (tree / "sub").mkdir(parents=True)
    for number in range(40):
        (tree / f"sub/{number}").write_bytes(os.urandom(20_000))
    (tree / "big").write_bytes(os.urandom(9 << 20))
    (tree / "link").symlink_to("big")
    os.mkfifo(tree / "pipe")

    run("version")
    run("snapshots", code=10)
    run("init")
    run("init", code=1)
    run("snapshots", code=12, env={"FARSHORE_PASSWORD": "wrong"})
    one = of_type(run("backup", tree, "-vv", "--tag", "a,b"), "summary")["snapshot_id"]
    (tree / "big").write_bytes(os.urandom(5 << 20))
    (tree / "new").write_text("new")
    (tree / "sub/1").unlink()
    two = of_type(run("backup", tree, home / "nothing", code=3), "summary")["snapshot_id"]
    run("backup", tree, "--dry-run", "--force")
    run("snapshots", "--stale")
    run("snapshots", "--group-by", "host,tags")
    run("ls", one)
    run("find", "big", "link", "--newest", "2100-01-01 12:00")
    run("versions", tree)
    run("diff", one, two, "--metadata")
    for mode in ["restore-size", "files-by-contents", "blobs-per-file", "raw-data"]:
        run("stats", "--mode", mode)
    run("stats", one, "--mode", "raw-data")
    run("restore", one, "--target", home / "back", "--verify", "-vv")
    run("restore", one, "--target", home / "back", "--overwrite", "never", "-vv")
    (home / "back/extra").write_text("")
    run("restore", f"{two}:{tree}", "--target", home / "back", "--delete", "-vv")
    run("restore", two, "--target", home / "back", "--dry-run", "--near", "cloud-a/north", code=3)
    run("restore", "ffffffff", "--target", home / "back", code=1)
    run("check", "--read-data", "--against", tree)
    run("backup", tree)
    run("drill", "--full", "--lose", "region=cloud-a/north", "--target", home / "drill", "--near", "cloud-b/south")
    run("cat", "config", "latest")
    run("cat", "snapshot", one)
    run("cat", "tree", f"{one}:{tree}")
    run("backup", "/", "--exclude", "/*", code=3)
    run("cat", "layout", "latest")
    run("forget", "latest")
    run("tag", "--add", "c", one)

    run("lock", one, "--for", "1h")
    run("forget", one, code=16)
    run("lock", "--for", "1s")
    run("lock", one, "--lift", "--bypass-governance")
    run("lock", "--lift", "--bypass-governance")
    run("forget", "--keep-last", "1", "--dry-run", "--prune")
    run("forget", "--keep-daily", "7", "--set-policy")
    run("forget", "--show-policy")
    run("forget", "--unset-policy")
    run("forget", two)
    run("undelete")
    run("undelete", two)
    run("prune")
    run("rewrite", "--dry-run", "--exclude-larger-than", "1000")
    run("repair snapshots")
    run("prune --erase", "--dry-run")
    run("cache")
    run("policy")
    run("config", "--enable-bundles")
    for arguments in [["--recovery"], ["--new-key-file", home / "key"]]:
        added = of_type(run("key add", *arguments), "key_added")
    run("key list")
    run("key rotate")
    run("key remove", added["id"])
    (home / "passphrase").write_text("another\n")
    run("key passwd", "--new-password-file", home / "passphrase")
    run.env["FARSHORE_PASSWORD_FILE"] = str(home / "passphrase")
    run("init", "-r", "other")
    run("copy", "--from-repo", run.env["FARSHORE_REPOSITORY"], "-r", "other", one)
    run("copy", "--from-repo", run.env["FARSHORE_REPOSITORY"], "-r", "other", one)

    run("cluster status")
    with away(run, "cloud-d/east"):
        for repository in [run.env["FARSHORE_REPOSITORY"], "other"]:
            run("policy", "-r", repository, "--survive", "1 region", "--wait", "3m")
            # What was coded anew is garbage, and keeps its places until it is gone.
            # A pack that is compacted once the region is back takes all eight nodes, and then none can be drained.
            pending = ["dead", "condemned", "in_use", "sparse", "recode"]
            wait_for(lambda: not any(map(of_type(run("prune", "-r", repository), "summary").get, pending)))
    node = next(node["name"] for node in run("cluster nodes")[0] if node["region"] == "cloud-b/south")
    run("cluster repair")
    run("cluster scrub", "--wait")
    run("cluster scrub", "--status")
    run("cluster scrub", "--pause")
    run("cluster scrub", "--resume", "--every", "30d")
    run("cluster what-if", "--region", "cloud-a/north", "--region", "cloud-b/south")
    run("cluster what-if", "--node", node)
    run("cluster explain", "NODE_DOWN")
    run("cluster explain", node)
    run("cluster explain", "nothing", code=1)
    run("cluster explain", stripe(run), "--verify")
    # With next to nothing allowed, what begins to move can still be called back. One shard of a drain moves nevertheless, and
    # may take the place that the migration needs: so that comes first.
    run("cluster budget", "--link", "cloud-a/north,cloud-d/east,rate=100M,price=0.02", "--spend", "5", "--node-rate", "1K")
    move = ["--from", "cloud-a/north", "--to", "cloud-d/east"]
    run("cluster migrate", *move, "--dry-run")
    run("cluster migrate", *move)
    run("cluster migrate")
    run("cluster status")
    run("cluster migrate", *move[:2], "--cancel")
    run("cluster plan", "--drain", node, "--with", "cloud-e/centre")
    run("cluster drain", node)
    run("cluster drain", node, "--cancel")
    run("cluster remove", node, code=1)
    run("cluster budget", "--node-rate", "none")
    run("cluster drain", node, "--wait", "2m")
    run("plan")
    run("doctor")
    run("status")
    run("agent status")
    with subprocess.Popen([run.program, "ui", "--json"], env=run.env, stdout=subprocess.PIPE) as console:
        run.contract.check("ui", json.loads(console.stdout.readline()), "ui")
        console.terminate()
    # No server can listen on port 0.
    run("notify test", "http://127.0.0.1:0/hook", code=1)
    run("cluster grant", "laptop", "append-only")
    run("cluster grant", "laptop", "restore", "--repo", run.env["FARSHORE_REPOSITORY"])
    run("cluster clients")
    run("cluster quota", run.env["FARSHORE_REPOSITORY"], "--size", "100G", "--sessions", 8)
    run("cluster quota")
    run("fleet")
    run("fleet set", "--quota", "100G", "--dry-run")
    run("fleet runs", run.env["FARSHORE_REPOSITORY"])
    run("cluster empty", "other", "--yes-remove-every-snapshot")
    run("cluster revoke", "laptop")
    run("cluster export")
    run("cluster history")
    run("cluster clock")
    run("cluster audit", "--limit", 1000)
    run("cluster audit", "--verify")
    run("sim run", "--seeds", 1, "--profile", "calm")
    return run("cluster nodes")[0]


def use_jobs(run, user):
    """One machine, with a job that succeeds and then fails."""
    (user.home / "notes").write_text("notes")
    run("setup", *user.directory_stores())
    run("status")
    run("schedule", user.home, "--name", "home", "--keep-daily", 7)
    run("schedule --dry-run", "--name", "home")
    run("schedule run")
    run("maintain")
    run("status")
    run("cluster status")
    run("schedule", "--name", "home", "--before", "echo refused; false")
    run("schedule run", code=1)
    run("schedule history")
    run("schedule")
    run("status")
    run("agent status")
    run("schedule", "remove", "home")


def stripe(run):
    """The id of some stripe: whatever begins with a digit that several have, or that one alone has."""
    for digit in "0123456789abcdef":
        found = subprocess.run([run.program, "cluster", "explain", digit, "--json"], env=run.env, capture_output=True, text=True)
        ids = re.findall(r"\b[0-9a-f]{32,}\b", found.stdout + found.stderr)
        if ids:
            return ids[0]
    sys.exit("there is no stripe")


def wait_for(look):
    deadline = time.monotonic() + 5 * START_S
    while not (found := look()):
        if time.monotonic() > deadline:
            sys.exit("what was waited for has not come")
        time.sleep(0.5)
    return found


def leave_checkpoint(cluster):
    """By a backup that dies. It is no snapshot."""
    env = {**cluster.env, "FARSHORE_LOG": "farshore_client::backup=debug"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    with subprocess.Popen([cluster.program, "backup", "--stdin"], env=env, **pipes) as dying:
        dying.stdin.write(os.urandom(100 << 20))
        next(line for line in dying.stderr if b"checkpoint made" in line)
        dying.kill()


def example(cluster, nodes):
    """The Python client sees what the command sees."""
    stubs = cluster.home / "stubs"
    stubs.mkdir()
    protos = sorted((ROOT / "proto/farshore/v1").glob("*.proto"))
    outputs = [f"--python_out={stubs}", f"--grpc_python_out={stubs}"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I", ROOT / "proto", *outputs, *protos], check=True)
    command = [sys.executable, EXAMPLE / "overview.py", cluster.env["FARSHORE_PROFILE"]]
    env = {**cluster.env, "PYTHONPATH": str(stubs)}
    leave_checkpoint(cluster)
    names, ids = [node["name"] for node in nodes], [snapshot["id"] for snapshot in cluster("snapshots")[0]]
    done = subprocess.run([*command, cluster.env["FARSHORE_REPOSITORY"]], env=env, capture_output=True, text=True)
    shown = re.findall(r"^  ([0-9a-f]{64})  ", done.stdout, re.M)
    if done.returncode or not ids or sorted(shown) != sorted(ids) or not all(name in done.stdout for name in names):
        sys.exit(f"the Python client does not show {names}, {ids} and nothing else: {done.stdout}{done.stderr}")
    unknown = subprocess.run([*command, "nobody"], env=env, capture_output=True, text=True)
    if unknown.returncode != 1 or "not-found" not in unknown.stderr:
        sys.exit(f"the Python client does not tell an error: {unknown.stdout}{unknown.stderr}")


def web(cluster):
    """Requests made from the description of the HTTP interface: every answer has to fit it."""
    addr = json.loads((cluster.home / "dev/cluster.json").read_text())["nodes"][0]["http"]
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    profile = tomllib.loads((cluster.home / "dev/profile.toml").read_text())
    (cluster.home / "client.pem").write_text(profile["cert"] + profile["key"])
    command = [HOME / "python/bin/schemathesis", "run", f"https://{addr}/v1/openapi.json", "--checks", checks, "--max-examples", "10"]
    # The node's certificate names the cluster, not this address.
    command += ["--request-cert", cluster.home / "client.pem", "--tls-verify", "false"]
    # It leaves its notes where it is started.
    done = subprocess.run(command, capture_output=True, text=True, cwd=cluster.home)
    if done.returncode:
        sys.exit(f"the HTTP interface is not as described: {done.stdout[-4000:]}{done.stderr[-2000:]}")


def main(program):
    install()
    contract = Contract()
    with tempfile.TemporaryDirectory(prefix="contracts") as home, Account(program, Path(home, "account")) as user:
        use_jobs(OnDemand(user, contract), user)
        cluster = Cluster(Path(program).resolve(), Path(home), contract)
        try:
            nodes = use(cluster, Path(home))
            example(cluster, nodes)
            web(cluster)
        finally:
            cluster.stop()
    faults = contract.wrong + list(contract.unseen())
    print(f"{len(contract.seen)} kinds of lines seen, {len(faults)} faults", *faults, sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
