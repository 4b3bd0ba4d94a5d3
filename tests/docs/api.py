#!/usr/bin/env python3
"""Checks what the libraries document: a short front page, and a page for every type in a signature.

usage: api.py DIR, where DIR has rustdoc's JSON of the workspace with hidden items
"""

import json
import sys
from pathlib import Path

TYPES_MAX = 14
MODULES_MAX = 12
TYPES = {"struct", "enum", "trait", "type_alias"}


class Crate:
    def __init__(self, path):
        self.json = json.loads(path.read_text())
        self.name = path.stem
        self.pages, self.modules, self.front = {}, [], []
        self.visit(self.item(self.json["root"]), self.name)

    def item(self, number):
        return self.json["index"].get(str(number))

    def path(self, number):
        return "::".join(self.json["paths"].get(str(number), {"path": ["?"]})["path"])

    def shown(self, numbers, are_public=False):
        items = filter(None, map(self.item, numbers))
        return [i for i in items if "doc(hidden)" not in str(i["attrs"]) and (are_public or i["visibility"] == "public")]

    def visit(self, module, path):
        for item in self.shown(module["inner"]["module"]["items"]):
            use = item["inner"].get("use")
            name = use["name"] if use else item["name"]
            if use and not self.item(use["id"]):
                self.front += [name] * (path == self.name and name[0].isupper())
                continue
            for target in self.shown([use["id"]], True) if use else [item]:
                if "module" not in target["inner"]:
                    self.pages[self.path(target["id"])] = target
                    self.front += [name] * (path == self.name and bool(TYPES & target["inner"].keys()))
                elif use and use["is_glob"]:
                    self.visit(target, path)
                else:
                    self.modules.append(f"{path}::{name}")
                    self.visit(target, f"{path}::{name}")

    def signatures(self, item):
        """The item, and its documented fields, variants and methods."""
        ((kind, inner),) = item["inner"].items()
        yield item["name"], inner
        if kind in {"struct", "variant"} and isinstance(inner["kind"], dict):
            (fields,) = inner["kind"].values()
            parts = self.shown(fields["fields"] if isinstance(fields, dict) else fields, kind == "variant")
        else:
            parts = self.shown(inner.get("variants", []) + inner.get("items", []), True) if kind in TYPES else []
        for block in self.shown(inner.get("impls", []) if kind in TYPES else [], True):
            parts += [] if block["inner"]["impl"]["trait"] else self.shown(block["inner"]["impl"]["items"])
        for part in parts:
            yield from ((f"{item['name']}::{name}", inner) for name, inner in self.signatures(part))


def named(node):
    if isinstance(node, dict):
        yield from [node["id"]] if {"path", "id"} <= node.keys() else []
        node = list(node.values())
    for part in node if isinstance(node, list) else []:
        yield from named(part)


def main(directory):
    crates = {path.stem: Crate(path) for path in Path(directory).glob("farshore_*.json")}
    documented = {path for crate in crates.values() for path in crate.pages}
    faults = []
    for crate in crates["farshore_client"], crates["farshore_sdk"]:
        print(f"{crate.name}: {len(crate.front)} types in front, {len(crate.modules)} modules")
        if len(crate.front) > TYPES_MAX or len(crate.modules) > MODULES_MAX:
            faults.append(f"{crate.name} shows too much: {crate.front} {crate.modules}")
        hidden = {}
        for name, signature in (found for page in crate.pages.values() for found in crate.signatures(page)):
            for path in map(crate.path, named(signature)):
                if path.startswith("farshore_") and path not in documented:
                    hidden.setdefault(path, set()).add(name)
        faults += [f"{path} has no page, but is in {', '.join(sorted(names))}" for path, names in sorted(hidden.items())]
    sys.exit("\n".join(faults) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
