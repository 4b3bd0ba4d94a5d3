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

# use_cross_rust TARGET: puts a Rust on the PATH that builds for this target and needs no rustup.
# It is conda-forge's, which is older than ours, so cargo needs --ignore-rust-version.
# conda-forge lacks the standard library of these targets, so cargo builds that from its source.
use_cross_rust() {
  local prefix=$PWD/target/tools/cross
  [ -x "$prefix/bin/cargo" ] || micromamba create --quiet --yes --no-deps --prefix "$prefix" --channel conda-forge \
    rust{,-src,-std-x86_64-unknown-linux-gnu}=1.96
  mkdir -p "$prefix/lib/rustlib/$1/lib"
  export PATH=$prefix/bin:$PATH RUSTC_BOOTSTRAP=1 CARGO_UNSTABLE_BUILD_STD=std,panic_unwind
}
