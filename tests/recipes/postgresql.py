#!/usr/bin/env python3
"""Runs the commands of docs/recipes/databases.md against Debian's PostgreSQL.

    tests/recipes/postgresql.py target/debug/farshore

Backs up under write load, loses a region, restores into new servers and queries them. The servers
listen only on a socket in a temporary directory. Started as root, it runs as `postgres`.
"""

import contextlib
import json
import os
import pwd
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from contracts import ROOT, Cluster

# Each pgbench transaction adds the same amount to all four.
SUMS = ["abalance) FROM pgbench_accounts", "tbalance) FROM pgbench_tellers", "bbalance) FROM pgbench_branches", "delta) FROM pgbench_history"]


def shell(env, script):
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{script}\nended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def query(env, sql):
    return shell(env, f'psql -XAt shop -c "{sql}"')


def transactions(env):
    return int(query(env, "SELECT count(*) FROM pgbench_history"))


@contextlib.contextmanager
def server(cluster, name):
    """Starts an empty server, and yields the environment that leads to it."""
    home = cluster.home / name
    home.mkdir()
    version = max((path.parts[4] for path in Path("/usr/lib/postgresql").glob("*/bin/postgres")), key=float)
    env = {key: value for key, value in cluster.env.items() if not key.startswith("PG")}
    env |= {"PG_CLUSTER_CONF_ROOT": f"{home}/etc", "PGCLUSTER": f"{version}/{name}", "PGDATA": f"{home}/data"}
    env |= {"PGHOST": str(home), "PGPORT": "5432", "HOME": str(home), "LC_ALL": "C.UTF-8"}
    env["PATH"] = f"{cluster.home}:{env['PATH']}"
    options = f"-d {home}/data -s {home} -l {home}/log -p 5432 -o listen_addresses= -o external_pid_file={home}/pid"
    shell(env, f"pg_createcluster {version} {name} {options} -- --auth=trust --no-sync")
    try:
        shell(env, 'pg_ctlcluster "$PGCLUSTER" start')
        yield env
    finally:
        subprocess.run(["pg_ctlcluster", "--mode", "immediate", version, name, "stop"], env=env, check=False)


def back_up_under_load(env, scripts):
    """Returns the number of committed transactions before and after each backup."""
    shell(env, "createuser clerk; createdb --owner clerk shop; pgbench -U clerk --initialize --scale 2 shop")
    ranges = []
    with subprocess.Popen(["pgbench", "-U", "clerk", "-c", "2", "-R", "200", "-T", "3600", "shop"], env=env) as load:
        try:
            while load.poll() is None and transactions(env) < 100:
                time.sleep(0.1)
            for script in scripts:
                before = transactions(env)
                shell(env, script)
                ranges.append((before, transactions(env)))
            assert load.poll() is None and all(before < after for before, after in ranges), "there was no load"
        finally:
            load.terminate()
    return ranges


def check(env, name, before, after):
    sums = {query(env, f"SELECT sum({rest}") for rest in SUMS}
    assert len(sums) == 1, f"the balances disagree: {sums}"
    assert before <= transactions(env) <= after, (before, transactions(env), after)
    assert query(env, "SELECT count(*) FROM pgbench_accounts") == "200000"
    assert query(env, "SELECT tableowner FROM pg_tables WHERE tablename = 'pgbench_accounts'") == "clerk"
    print(f"{name}: {transactions(env)} transactions restored, of {before} to {after}; the balances agree")
    shell(env, "pgbench -U clerk --no-vacuum --transactions 10 shop")


def exercise(cluster, page):
    dump, restore_dump, base, restore_base = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    with server(cluster, "source") as env:
        shell(env, "farshore init")
        ranges = back_up_under_load(env, [dump, base])
    shutil.rmtree(cluster.home / "source")
    shutil.rmtree(cluster.env["FARSHORE_CACHE_DIR"], ignore_errors=True)
    nodes = json.loads((cluster.home / "dev/cluster.json").read_text())["nodes"]
    for node in nodes:
        if node["region"] == nodes[0]["region"]:
            os.kill(node["pid"], signal.SIGKILL)
    for name, script, (before, after) in zip(["dump", "base"], [restore_dump, restore_base], ranges, strict=True):
        with server(cluster, name) as env:
            shell(env, script)
            check(env, name, before, after)


def main(program):
    page = (ROOT / "docs/recipes/databases.md").read_text().split("\n## PostgreSQL")[1]
    with tempfile.TemporaryDirectory(prefix="postgresql-") as name:
        # The checkout may be closed to `postgres`.
        program = shutil.copy(program, Path(name, "farshore"))
        os.chdir(name)
        if os.getuid() == 0:
            user = pwd.getpwnam("postgres")
            os.chown(name, user.pw_uid, user.pw_gid)
            os.setgroups([])
            os.setgid(user.pw_gid)
            os.setuid(user.pw_uid)
        cluster = Cluster(program, Path(name), None)
        try:
            exercise(cluster, page)
        finally:
            cluster.stop()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
