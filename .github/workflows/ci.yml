# The README's commands and every suite of `make test-full`, as parallel jobs. tools/test-full.sh defines the parts.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  readme:
    name: make demo, make test
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests build released commits
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make demo
      - run: make test

  part:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 130
    strategy:
      fail-fast: false
      matrix:
        part: [checks, computing, packages, e2e, suites, cashier, race, mutants, hostile, guest, container]
    # The tests need root on Debian, with the machine's cgroups and process IDs. A task's overlay
    # file system can't lie on the container's own, so /tmp is a volume.
    container:
      image: golang:1.27-bookworm
      options: --privileged --cgroupns=host --pid=host
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make test-full PEERS=false PART=${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: results-${{ matrix.part }}
          path: build/test-full.*

  # A test that one part skips may pass in another, so this check needs the results of all.
  skips:
    name: no test was skipped
    needs: part
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - uses: actions/download-artifact@v8
        with:
          path: build
      - run: cat build/results-*/test-full.json >build/test-full.json
      - run: go run ./tools/internal/gotest noskips build/test-full.json build/results-e2e/test-full.allowed
