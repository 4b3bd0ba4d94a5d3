"""Runs the commands of the Python checks, and waits for their effects."""

import shlex
import subprocess
import time

TIMEOUT_S = 300


def run(*command, codes=(0,), **options):
    """Returns the finished process, which must exit with one of `codes`. `options` are those of `subprocess.run`."""
    words = list(map(str, command))
    defaults = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "timeout": TIMEOUT_S}
    if "input" not in options:
        defaults["stdin"] = subprocess.DEVNULL
    done = subprocess.run(words, check=False, **defaults | options)
    assert done.returncode in codes, f"{shlex.join(words)}: exit {done.returncode}\n{done.stdout}{done.stderr or ''}"
    return done


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)
    return found
