#!/usr/bin/env python3
"""Holds each crate to the lines of code and the tokens that budget.toml allows it.

    budget.py            fails if a crate is over its budget, or more than 1% under it
    budget.py --tighten  first lowers the budgets to today's figures

The product is every file that a library or program of the workspace reaches through `mod`, on any
operating system. Items that only tests compile are left out, wherever they stand. So are comments,
blank lines, examples, build scripts, the simulator, the fuzzer and `tests/`. Tokens are the words and
signs of the code, so packing lines tighter saves none.
"""

import os
import re
import sys
import tomllib
from pathlib import Path

BUDGET = Path(__file__).resolve().with_suffix(".toml")
SLACK_MAX = 0.01
NOT_PRODUCT = {"sim", "fuzz", "tests", "benchmarks", "target"}
# Test suites that the node's library exports, so that the simulator can run them.
TEST_SUITES = ("node/src/kv/conformance.rs", "node/src/disk/conformance.rs")
TEST_ONLY = re.compile(
    r"""\#\[(tokio::)?test\b[^\]]*\]
      | \#\[cfg\((test|all\(test\b.*?\)|any\(test,\ *feature\ *=\ *"testing"\)|feature\ *=\ *"testing")\)\]""",
    re.VERBOSE,
)
MODULE = re.compile(r"\bmod\s+(?:r#)?(\w+)\s*([;{])")
BLOCK_ITEM = re.compile(r"\s*(pub(\([^)]*\))?\s+)?((const|async|unsafe)\s+)*(fn|impl|mod|struct|enum|trait|type|use|static|const)\b")
LITERAL = re.compile(
    r"""(?P<comment>//[^\n]*|/\*.*?\*/)
      | \b[bc]?r(?P<hashes>\#*)".*?"(?P=hashes)
      | "(?:\\.|[^"\\])*"
      | '(?:\\u\{\w+\}|\\x\w\w|\\.|[^'\\])'""",
    re.DOTALL | re.VERBOSE,
)


def mask(text):
    """Blanks comments and fills literals with `_`, keeping every offset and line break."""
    return LITERAL.sub(lambda found: re.sub(r"[^\n]", " " if found["comment"] else "_", found[0]), text)


def closing(code, start):
    """The offset after the bracket that closes the one at `start`."""
    depth = 0
    for at in range(start, len(code)):
        depth += (code[at] in "([{") - (code[at] in ")]}")
        if depth == 0:
            return at + 1
    return len(code)


def item_end(code, at):
    """The offset after the item, field or statement that begins at `at`, with its attributes."""
    while attribute := re.compile(r"\s*#(?=\[)").match(code, at):
        at = closing(code, attribute.end())
    ends = ";" if BLOCK_ITEM.match(code, at) else ";,"
    while at < len(code) and code[at] not in ends + ")]}":
        if code[at] == "{":
            return closing(code, at)
        at = closing(code, at) if code[at] in "([" else at + 1
    return at


def test_lines(text, code):
    """The numbers, from 0, of the lines that only tests compile, with the comments above them."""
    lines = text.split("\n")
    found = set()
    for attribute in TEST_ONLY.finditer(text):
        if code[attribute.start()] != "#":
            continue
        first = text.count("\n", 0, attribute.start())
        last = text.count("\n", 0, item_end(code, attribute.end()))
        while first and lines[first - 1].lstrip().startswith(("///", "#[")):
            first -= 1
        found.update(range(first, last + 1))
    return found


def submodules(file, is_root, text, code, tests):
    """The files that the product's `mod` declarations in one file name."""
    folder = file.parent if is_root or file.name == "mod.rs" else file.with_suffix("")
    inline = []
    for module in MODULE.finditer(code):
        if text.count("\n", 0, module.start()) in tests:
            continue
        if module[2] == "{":
            inline.append((module[1], closing(code, module.end() - 1)))
            continue
        start = max(code.rfind(mark, 0, module.start()) for mark in ";{}") + 1
        for path in re.findall(r'path\s*=\s*"([^"]+)"', text[start : module.start()]):
            yield Path(os.path.normpath(file.parent / path)), True
        parent = folder.joinpath(*(name for name, end in inline if end > module.start()))
        yield parent / f"{module[1]}.rs", False
        yield parent / module[1] / "mod.rs", False


def product_files(roots):
    """Maps each file that the roots reach to its product lines: (number, kind, text)."""
    files = {}
    queue = [(root, True) for root in roots]
    while queue:
        file, is_root = queue.pop()
        if file in files or not file.is_file() or file.as_posix().endswith(TEST_SUITES):
            continue
        text = file.read_text(encoding="utf-8")
        code = mask(text)
        tests = test_lines(text, code)
        pairs = zip(text.removesuffix("\n").split("\n"), code.split("\n"))
        files[file] = [
            (number + 1, "code" if masked.strip() else "comment" if line.strip() else "blank", line)
            for number, (line, masked) in enumerate(pairs)
            if number not in tests
        ]
        queue.extend(submodules(file, is_root, text, code, tests))
    return files


def crates(checkout):
    """Maps the folder of each product crate to the root files of its library and programs."""
    workspace = tomllib.loads((checkout / "Cargo.toml").read_text())["workspace"]
    members = [folder for pattern in workspace["members"] if pattern != "." for folder in sorted(checkout.glob(pattern))]
    found = {}
    for folder in [*members, checkout]:
        name = folder.relative_to(checkout)
        manifest = tomllib.loads((folder / "Cargo.toml").read_text())
        if "package" not in manifest or NOT_PRODUCT.intersection(name.parts):
            continue
        targets = [manifest.get("lib", {}), *manifest.get("bin", [])]
        roots = [folder / target["path"] for target in targets if "path" in target]
        roots += [folder / "src/lib.rs", folder / "src/main.rs", *folder.glob("src/bin/*.rs"), *folder.glob("src/bin/*/main.rs")]
        found["src" if folder == checkout else name.as_posix()] = roots
    return found


def measure(roots):
    lines = [line for file in product_files(roots).values() for line in file]
    code = mask("\n".join(text for _, _, text in lines))
    return {"lines": sum(kind == "code" for _, kind, _ in lines), "tokens": len(re.findall(r"\w+|\S", code))}


def tighten(budgets, sizes):
    text = "# Raising a figure takes a commit of its own that says why. `budget.py --tighten` lowers them.\n"
    for name, size in sizes.items():
        lines, tokens = (min(used, budgets[name][unit]) for unit, used in size.items())
        text += f"{name} = {{ lines = {lines}, tokens = {tokens} }}\n"
    BUDGET.write_text(text)


def faults(budgets, sizes):
    for name, size in sizes.items():
        for unit, used in size.items():
            allowed = budgets[name][unit]
            if used > allowed:
                yield f"{name} has {used} {unit}, and a budget of {allowed}"
            elif used < allowed * (1 - SLACK_MAX):
                yield f"{name} has only {used} of its {allowed} {unit}; run tests/lint/budget.py --tighten"


def main():
    if sys.argv[1:] not in ([], ["--tighten"]):
        sys.exit(__doc__)
    sizes = {name: measure(roots) for name, roots in crates(BUDGET.parents[2]).items()}
    if unlisted := sizes.keys() - tomllib.loads(BUDGET.read_text()).keys():
        sys.exit(f"{BUDGET.name} lacks {', '.join(sorted(unlisted))}")
    if sys.argv[1:]:
        tighten(tomllib.loads(BUDGET.read_text()), sizes)
    if found := list(faults(tomllib.loads(BUDGET.read_text()), sizes)):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
