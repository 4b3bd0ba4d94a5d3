#!/usr/bin/env python3
"""Copies the items of the command's crates into rustdoc's JSON of `farshore`, which re-exports some of them.

cargo-semver-checks follows no re-export across crates, and would call those items removed instead of comparing them.

    tests/compat/inline_api.py DIR
"""

import json
import sys
from pathlib import Path

CRATES = ["cli", "monitor", "install", "jobs", "console", "operator"]
# The numbers below these keys are ids.
ID_KEYS = {"id", "items", "impls", "fields", "variants", "tuple", "implementations"}


def renumber(value, new_id, key=None):
    if isinstance(value, dict):
        return {name: renumber(inner, new_id, "id" if key == "links" else name) for name, inner in value.items()}
    if isinstance(value, list):
        return [renumber(inner, new_id, key) for inner in value]
    return new_id(value) if key in ID_KEYS and isinstance(value, int) else value


def inline(api, other, offset):
    known = {(item["kind"], *item["path"]): int(number) for number, item in api["paths"].items()}
    shared = {int(number): known.get((item["kind"], *item["path"])) for number, item in other["paths"].items()}
    crates = {crate["name"]: int(number) for number, crate in api["external_crates"].items()}

    def new_id(old):
        return old + offset if shared.get(old) is None else shared[old]

    for table in ["index", "paths"]:
        for number, item in other[table].items():
            number = str(new_id(int(number)))
            item = renumber(item, new_id)
            if item["crate_id"] == 0:
                api[table][number] = item
            else:
                item["crate_id"] = crates[other["external_crates"][str(item["crate_id"])]["name"]]
                api[table].setdefault(number, item)
    api["index"][str(new_id(other["root"]))]["inner"]["module"]["is_crate"] = False


def main(folder):
    api = json.loads((folder / "farshore.json").read_text())
    for position, name in enumerate(CRATES, 1):
        inline(api, json.loads((folder / f"farshore_{name}.json").read_text()), position * 1_000_000)
    (folder / "farshore.json").write_text(json.dumps(api, separators=(",", ":")))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
