name: Scheduled checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  check-long:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # Debian 12 packages etcdctl 3.4.
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      # The builds of actions/setup-python need a newer C library than Debian 12 has.
      - name: Install Python
        run: |
          micromamba create -q -y -p /opt/python -c conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Install the tools of the other clients
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get -qq update
          apt-get -qq install --no-install-recommends maven procps
      - run: scripts/check-long

  parser-fuzzing:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: scripts/fuzz
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzzing
          path: |
            target/fuzz
            !target/fuzz/*/corpus

  packaging:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - name: Install the tools
        run: |
          rustup toolchain install 1.100.1 --profile minimal
          rustup default 1.100.1
          sudo apt-get -qq update
          sudo apt-get -qq install crun debian-archive-keyring debootstrap lintian podman systemd-container
      # The package is tested on Debian 12, so its programs must be linked against that release's C library.
      - name: Build the server and the backup agent
        run: >
          docker run --rm --volume "$PWD:/source:ro" --volume "$RUNNER_TEMP/target:/target" --workdir /source
          rust:1.100-bookworm cargo build --locked --release -p evenkeel -p evenkeel-backup --target-dir /target
      - run: scripts/package-build --no-tools amd64 "$RUNNER_TEMP/target/release/evenkeel" "" "" "$RUNNER_TEMP/target/release/evenkeel-backup"
      - run: scripts/package amd64
      - run: sudo scripts/package-test amd64 deb image

  miri:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      # The allocator uses exposed provenance, and proptest reads files and the environment.
      MIRIFLAGS: -Zmiri-permissive-provenance -Zmiri-disable-isolation
      PROPTEST_CASES: "8"
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install nightly --profile minimal --component miri,rust-src
      - run: cargo +nightly miri test -p evenkeel-allocator

  dependency-audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked cargo-audit
      - run: cargo audit
