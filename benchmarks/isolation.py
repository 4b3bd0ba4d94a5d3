"""Runs the benchmark in a child process, so that nothing it starts or writes outlives it."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from wan import WORK, run

SCRATCH_VARIABLE = "BENCHMARK_SCRATCH"
# The kernel kills every process in a PID namespace when the first one ends.
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
# Variables that would point a program at the user's own repositories or change its defaults.
FOREIGN_PREFIXES = ("FARSHORE_", "RESTIC_", "RUSTIC_", "BORG_", "VYKAR_")
TEARDOWN_S = 1


def enter(parent: Path | None) -> Path:
    """Returns the scratch directory in the child. The original process exits when the child does."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if SCRATCH_VARIABLE not in os.environ:
        sys.exit(supervise(Path(tempfile.mkdtemp(prefix="benchmark-", dir=parent))))
    if os.getpid() == 1:
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
        WORK.mkdir()
        run("ip", "link", "set", "lo", "up")
    return Path(os.environ[SCRATCH_VARIABLE])


def supervise(scratch: Path) -> int:
    # unshare ignores SIGTERM. Without namespaces, the child has to stop its cluster itself.
    stop, wrapper = (signal.SIGKILL, NAMESPACES) if os.geteuid() == 0 else (signal.SIGTERM, [])
    command = ["setpriv", "--pdeathsig", stop.name, *wrapper, sys.executable, *sys.argv]
    child = subprocess.Popen(command, env=environment(scratch))
    try:
        return child.wait()
    except KeyboardInterrupt:
        return 130
    finally:
        if child.poll() is None:
            child.send_signal(stop)
            child.wait()
            time.sleep(TEARDOWN_S)
        shutil.rmtree(scratch, ignore_errors=True)


def environment(scratch: Path) -> dict[str, str]:
    kept = {key: value for key, value in os.environ.items() if not key.startswith(FOREIGN_PREFIXES)}
    homes = {"XDG_CACHE_HOME": f"{scratch}/work/cache", "XDG_CONFIG_HOME": f"{scratch}/work/config"}
    return kept | homes | {SCRATCH_VARIABLE: str(scratch)}
