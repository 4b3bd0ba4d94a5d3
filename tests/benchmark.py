#!/usr/bin/env python3
"""Benchmarks Farshore and prints the Markdown tables of docs/performance.md.

    sudo tests/benchmark.py --baseline OLD/farshore     # every section
    tests/benchmark.py --only local --sets tiny --part 0.1

Sections:
  local    backup, restore and check with `up`, beside restic, rustic, borg and Vykar
  cluster  processor time of the same over TLS, with a process for each node
  idle     memory and processor time of an idle `up`, and the time that it takes to resume
  cold     an unchanged backup that has to start the cluster of `setup`, beside restic
  aged     bytes on the wire in a fresh and in an aged repository (needs root)
  distant  round trips of short commands (needs root)
  link     how much of a long, rate-limited link is used (needs root)
  growth   space and processor time of 400,000 and 4 million small files (only when named)
  neighbour  another repository's commands during a backup of a million files (only when named)
  catalogue  100 million synthetic chunks: lookups, garbage, export, rebuild (only when named)
  disaster  requests and memory of --store on 300,000 synthetic packs (only when named)
  terabyte  cold starts, --store and a recovery with a million chunks in 30,000 packs (only when named)
  chunks   the cost of adding chunks, and cold starts with ten million (only when named)
  year     stored bytes after a year of daily backups, beside restic (only when named)
  vm       a 20 GiB disk by changed blocks, beside restic, and a sparse 2 TiB one (only when named)
  slow-source  backups of a source that answers after 2 ms; needs libfuse3-dev (only when named)
  data     only generate the source trees, for --keep-data

Use release builds and an idle machine. Tables go to standard output, progress to standard error.
Exits with 1 if a command fails or a restored tree differs from its source.
"""

import sys

if __name__ == "__main__":
    sys.dont_write_bytecode = True
    from benchmarks.main import main

    sys.exit(main(__doc__))
