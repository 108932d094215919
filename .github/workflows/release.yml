# A tag such as v1.2.3 makes a draft of a release, which a maintainer publishes.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: golang:1.27-bookworm # the packages must work with Debian 12's C library
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update -q && apt-get install -y -q zip python3 pkg-config libseccomp-dev
      - name: Check that the tag is the number in the source
        run: grep -Fx "var number = \"${GITHUB_REF_NAME#v}\"" driver/release/release.go
      - run: make release
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: build/dist

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --draft --notes "See docs/upgrade.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
