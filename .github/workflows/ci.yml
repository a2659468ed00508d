name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # Debian 12 packages etcdctl 3.4. Some tests create namespaces, which needs a privileged container.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade test builds the last release from the history.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      # The builds of actions/setup-python need a newer C library than Debian 12 has.
      - name: Install Python
        run: |
          micromamba create -q -y -p /opt/python -c conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - name: Install the toolchain
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get -qq update
          apt-get -qq install --no-install-recommends procps
      - uses: actions/cache@v4
        with:
          # See scripts/build-cache.
          path: ~/.cache/evenkeel
          key: build-${{ github.sha }}
          restore-keys: build-
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: failures
          path: |
            target/commit-seeds
            target/other-clients/run/*.log
          if-no-files-found: ignore
