# Follows the install page on a bare machine, with the real k3s, up to weights on the development chain. It gates no release.
name: Install

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: install-${{ github.ref }}

jobs:
  dist:
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare-tests
        with:
          build: test
      - run: make dist PROFILE=dev
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          retention-days: 1
          if-no-files-found: error

  k3s:
    needs: dist
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - run: make first-weights
