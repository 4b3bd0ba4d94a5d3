# shellcheck shell=bash
# What the scripts of .ci share. They source it from the repository's root.

export CARGO_TARGET_DIR=$PWD/target
export PATH=$PWD/target/tools/bin:$PATH

# shellcheck disable=SC2034
as_nobody=(setpriv --reuid=nobody --regid=nogroup --clear-groups)

step() { printf '\n=== %s (%ss)\n' "$1" "$SECONDS"; }

# need PROGRAM PACKAGE…: installs the Debian packages unless the program, or file, is there.
need() {
  command -v "$1" >/dev/null || [ -e "$1" ] || apt_install "${@:2}"
}

apt_install() {
  local apt=(apt-get -qq -o DPkg::Lock::Timeout=300)
  [ "$(id -u)" = 0 ] || apt=(sudo "${apt[@]}")
  "${apt[@]}" update
  DEBIAN_FRONTEND=noninteractive "${apt[@]}" install -y --no-install-recommends "$@" >/dev/null
}

need_python() { python3 -c 'import ensurepip' 2>/dev/null || apt_install python3 python3-venv; }
