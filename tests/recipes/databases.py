#!/usr/bin/env python3
"""Runs the commands of docs/recipes/databases.md against Debian's SQLite and MariaDB.

    tests/recipes/databases.py target/debug/farshore

Backs up under write load, lets the dump fail, restores and checks the result. The servers listen
only on a socket in a temporary directory. Started as root, it runs the commands as `nobody`.
"""

import contextlib
import json
import os
import pwd
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.account import Account, running
from harness.runner import wait_for

PAGE = Path(__file__).resolve().parents[2] / "docs/recipes/databases.md"
# Enough for many commits to fall into one dump.
ACCOUNTS = 200_000
TABLES = """
CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER, filler BLOB);
CREATE INDEX by_balance ON accounts (balance);
CREATE TABLE history (account INTEGER, delta INTEGER);
"""
SQLITE_DATA = f"INSERT INTO accounts SELECT value, 0, randomblob(100) FROM generate_series(1, {ACCOUNTS});"
MARIADB_DATA = f"""
INSERT INTO accounts SELECT seq, 0, random_bytes(100) FROM seq_1_to_{ACCOUNTS};
CREATE USER clerk@localhost IDENTIFIED BY 'hush';
GRANT ALL ON shop.* TO clerk@localhost;
CREATE DEFINER = clerk@localhost PROCEDURE count_accounts() SELECT count(*) FROM accounts;
CREATE EVENT yearly ON SCHEDULE EVERY 1 YEAR DO CALL count_accounts();
"""


def shell(user, script, codes=(0,)):
    return user.execute("bash", "-euo", "pipefail", "-c", script, codes=codes)


class Database:
    def __init__(self, user, *client):
        self.user, self.client = user, client

    def query(self, sql):
        return self.user.execute(*self.client, sql).strip()

    def transactions(self):
        return int(self.query("SELECT count(*) FROM history"))

    def check(self, name, before, after):
        """Each transaction adds the same amount to both tables."""
        sums = self.query("SELECT sum(balance) FROM accounts; SELECT sum(delta) FROM history").split()
        assert sums[0] == sums[1], f"the balances disagree: {sums}"
        assert before <= self.transactions() <= after, (before, self.transactions(), after)
        assert self.query("SELECT count(*) FROM accounts") == str(ACCOUNTS)
        print(f"{name}: {self.transactions()} transactions restored, of {before} to {after}; the balances agree")


def write_transactions(pipe, stop):
    while not stop.wait(0.005):
        account, delta = random.randint(1, ACCOUNTS), random.randint(1, 1000)
        update = f"UPDATE accounts SET balance = balance + {delta} WHERE id = {account}"
        print(f"BEGIN; {update}; INSERT INTO history VALUES ({account}, {delta}); COMMIT;", file=pipe, flush=True)


def back_up_under_load(database, client, script):
    """Returns the number of committed transactions before and after. Then the writer crashes."""
    user, stop = database.user, threading.Event()
    with subprocess.Popen(client, stdin=subprocess.PIPE, env=user.env, **user.options) as writer:
        feeder = threading.Thread(target=write_transactions, args=(writer.stdin, stop))
        feeder.start()
        try:
            wait_for("the first commits", lambda: writer.poll() is not None or database.transactions() >= 100)
            before = database.transactions()
            shell(user, script)
            time.sleep(0.5)
            after = database.transactions()
            assert writer.poll() is None and before < after, "there was no load"
        finally:
            stop.set()
            feeder.join()
            writer.kill()
    return before, after


def expect_failure(user, job, cause):
    """Like a timer, it has neither the directory nor the variables of the shell."""
    snapshots = user.run("snapshots", "--json")
    user.execute("env", "-i", "-C", "/", f"HOME={user.home}", user.program, "schedule", "run", job, codes=(1,))
    run = json.loads(user.run("schedule", "history", job, "--json"))[-1]
    assert run["result"] == "failed" and cause in run["cause"], run
    assert user.run("snapshots", "--json") == snapshots
    print(f"{job}: the run fails, and saves no snapshot: {run['cause']}")


def try_sqlite(user, mode, back_up, restore):
    client = ["sqlite3", "-bail", "-cmd", ".timeout 60000", "app.db"]
    database = Database(user, *client)
    database.query(f"PRAGMA journal_mode = {mode}; {TABLES} {SQLITE_DATA}")
    # Without syncs the writer leaves gaps between its locks, however slow the disk is.
    before, after = back_up_under_load(database, [*client, "-cmd", "PRAGMA synchronous = OFF"], back_up)
    assert not (user.home / "app.copy").exists()
    assert mode != "WAL" or (user.home / "app.db-wal").stat().st_size, "the restore meets no old log"

    shell(user, "mv app.db app.db.lost")
    expect_failure(user, "app", "unable to open database")
    shell(user, "head -c 100000 /dev/urandom >app.db; mkdir logs; find . -maxdepth 1 -name 'app.db-*' -exec mv {} logs ';'")
    expect_failure(user, "app", "not a database")
    shell(user, "cp -a logs/. .")

    assert shell(user, restore).splitlines()[-1] == "ok"
    database.check(f"SQLite in {mode} mode", before, after)
    shell(user, "farshore schedule remove app; rm -r app.db* logs old")


@contextlib.contextmanager
def mariadb_server(user, name):
    """Starts an empty server, to which ~/.my.cnf leads."""
    data, socket = user.home / name, user.home / f"{name}.sock"
    login = user.execute("id", "-un").strip()
    (user.home / ".my.cnf").write_text(f"[client]\nsocket = {socket}\nuser = {login}\n")
    options = ["--no-defaults", f"--datadir={data}", "--innodb-flush-log-at-trx-commit=2", "--table-open-cache=20"]
    user.execute("mariadb-install-db", *options, "--skip-test-db", "--skip-name-resolve", f"--auth-root-socket-user={login}")
    server = ["/usr/sbin/mariadbd", *options, "--skip-networking", f"--socket={socket}", f"--log-error={data}/log"]
    with running(server, env=user.env, **user.options):
        wait_for("the server", lambda: "alive" in user.execute("mariadb-admin", "ping", codes=(0, 1)))
        yield Database(user, "mariadb", "--skip-column-names", "shop", "--execute")
    shutil.rmtree(data)


def try_mariadb(user, back_up, restore):
    with mariadb_server(user, "source") as database:
        user.execute("mariadb", "--execute", f"CREATE DATABASE shop; USE shop; {TABLES} {MARIADB_DATA}")
        fillers = database.query("SELECT sum(crc32(filler)) FROM accounts")
        before, after = back_up_under_load(database, ["mariadb", "shop"], back_up)
        # This dump fails at its last table, after it has written most of its output.
        database.query("CREATE TABLE unreadable (id INTEGER); ALTER TABLE unreadable DISCARD TABLESPACE")
        expect_failure(user, "shop", "unreadable")
    expect_failure(user, "shop", "Can't connect")

    with mariadb_server(user, "target") as database:
        assert shell(user, restore).split()[-4:] == ["shop.accounts", "OK", "shop.history", "OK"]
        database.check("MariaDB", before, after)
        assert database.query("SELECT sum(crc32(filler)) FROM accounts") == fillers
        assert "yearly" in database.query("SHOW EVENTS")
        assert shell(user, "mariadb -N -u clerk -phush shop -e 'CALL count_accounts()'").strip() == str(ACCOUNTS)


def main(program):
    page = PAGE.read_text().split("\n## PostgreSQL")[0]
    sqlite, restore_sqlite, mariadb, restore_mariadb = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    with tempfile.TemporaryDirectory(prefix="databases-") as name:
        root, uid = Path(name), pwd.getpwnam("nobody").pw_uid if os.geteuid() == 0 else None
        user = Account(root / "bin/farshore", root, uid)
        # The checkout may be closed to `nobody`.
        shutil.copy(program, user.program)
        os.chown(root, uid or -1, -1)
        with user:
            user.run("setup", *user.directory_stores())
            user.shorten_linger()
            for mode in ["WAL", "DELETE"]:
                try_sqlite(user, mode, sqlite, restore_sqlite)
            try_mariadb(user, mariadb, restore_mariadb)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
