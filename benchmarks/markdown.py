"""Markdown output."""

import textwrap

from beside_restic import MIB

# The cells of one row by column heading.
Row = dict[str, str]
ABSENT = "–"


def print_table(title: str, caption: str, rows: list[Row]) -> None:
    """The first row decides the columns."""
    headings = list(rows[0])
    print(f"\n### {title}\n\n{textwrap.fill(caption, 100)}\n")
    print(f"| {' | '.join(headings)} |\n|{'---|' * len(headings)}")
    for row in rows:
        print(f"| {' | '.join(row.get(heading, ABSENT) for heading in headings)} |", flush=True)


def mib(count: float) -> str:
    return f"{count / MIB:,.{2 if count < 10 * MIB else 0}f}"


def ratio(value: float, reference: float) -> str:
    return f"{value / reference:.2f}"
