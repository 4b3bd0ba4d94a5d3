name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100
      - run: deploy/package && deploy/try-package
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/dist/

  windows:
    needs: packages
    runs-on: windows-2025
    timeout-minutes: 120
    env:
      # The program then needs no Visual C++ runtime.
      RUSTFLAGS: -Ctarget-feature=+crt-static
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - run: rustup default 1.100
      - run: cargo build --locked --release --features windows --test windows
      # Again, without the features that tests enable.
      - run: cargo build --locked --release --features windows
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04
          path: target/linux
      # The cluster and the buckets run in WSL 1, which shares its loopback with Windows.
      - uses: Vampire/setup-wsl@v5
        with:
          distribution: Ubuntu-24.04
          wsl-version: 1
          additional-packages: curl python3
      - uses: mamba-org/setup-micromamba@v2
      - run: micromamba create --yes --no-deps --platform linux-64 --prefix "$PWD/target/minio" --channel conda-forge minio-server
      - shell: wsl-bash {0}
        run: |
          tar -xf target/linux/*.tar.gz --strip-components=1 -C /usr/local
          install target/minio/bin/minio /usr/local/bin
          python3 tests/windows/check.py --wsl target/release /usr/local/bin/farshore
      - run: |
          mkdir target/dist && cd target/dist
          7z a "farshore-${GITHUB_REF_NAME#v}-x86_64-windows.zip" ../release/farshore{,w}.exe ../../LICENSE-*
          sha256sum farshore-*.zip >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: windows
          path: target/dist/

  draft:
    needs: [checks, packages, windows]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
      - run: cat ./*/SHA256SUMS >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "" ./*/farshore* SHA256SUMS
