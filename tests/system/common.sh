# shellcheck shell=bash
# What the tests of whole systems share. They run as root, with a repository that is set up.

# ends CODE ARGUMENT…: runs farshore, which must exit with CODE.
ends() {
  local code=0
  farshore "${@:2}" &>~/said || code=$?
  tail -n 30 ~/said
  [ $code = "$1" ]
}

said() { grep -qF -- "$1" ~/said; }

# `set -e` ignores a command after `!`.
not() { if "$@"; then return 1; fi; }

nothing_is_left() {
  local found
  found=$(cat /proc/mounts && ls -A /run /var/lib/farshore-snapshots && list_snapshots)
  not grep farshore-snapshot- <<<"$found"
}

# intercept PROGRAM SCRIPT: has SCRIPT run in place of the program, which it can call as `real`.
intercept() {
  mkdir -p ~/intercepted
  # shellcheck disable=SC2016
  printf '#!/bin/bash\nargs=("$@")\nreal() { %s "${args[@]}"; }\n%s\n' "$(command -v "$1")" "$2" >~/intercepted/"$1"
  chmod +x ~/intercepted/"$1"
}

intercepted() { PATH=~/intercepted:$PATH ends "$@"; }

# survives_kills PROGRAM DIR: kills a backup before and after each of its calls of the program.
survives_kills() {
  # shellcheck disable=SC2016
  intercept "$1" 'step() { echo >>~/steps; [ "$(wc -l <~/steps)" != "$LAST" ] || { kill -9 $PPID; exit; }; }; step; real && step'
  : >~/steps
  intercepted 0 backup --fs-snapshot "$2"
  for last in $(seq "$(wc -l <~/steps)"); do
    : >~/steps
    LAST=$last intercepted 137 backup --fs-snapshot "$2"
    ends 0 backup --fs-snapshot "$2"
    nothing_is_left
  done
  [ "$last" -ge 6 ]
}

# disk MKFS DIR SIZE
disk() {
  local image
  image=$(mktemp -p ~)
  truncate -s "$3" "$image"
  "$1" -q "$image"
  mount --mkdir -o loop "$image" "$2"
}

# Keeps this mount namespace's journals from the machine's backups.
isolate() {
  mount -t tmpfs run /run
  mount -t tmpfs lib /var/lib
}
