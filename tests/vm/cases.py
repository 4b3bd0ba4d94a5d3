#!/usr/bin/env python3
"""Deterministic checks of VM backups and restores. They need QEMU's storage tools, but not root.

    tests/vm/cases.py FARSHORE [CASE]...
"""

import inspect
import sys
import time
import traceback
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from vm import backup_cases, harm_cases, restore_cases
from vm.machine import Machine
from vm.user import new_user

CASES = {
    name.removeprefix("case_"): case
    for module in [backup_cases, harm_cases, restore_cases]
    for name, case in inspect.getmembers(module)
    if name.startswith("case_")
}


def main(program, *names):
    failed = []
    with new_user(program) as user:
        for number, name in enumerate(names or CASES):
            began = time.monotonic()
            try:
                with Machine(user, f"vm{number}") as vm:
                    CASES[name](user, vm)
            except AssertionError:
                traceback.print_exc()
                failed.append(name)
            print(f"{name}: {'FAILED' if name in failed else 'ok'} ({time.monotonic() - began:.1f} s)", flush=True)
    return f"failed: {' '.join(failed)}" if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 1 else __doc__)
