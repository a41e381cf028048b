# Follows the install page on a bare machine, with the real k3s, up to weights on the development chain.
# A release publishes exactly the files that this workflow has installed.
name: Install

on:
  schedule:
    - cron: 23 2 * * 3
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: install-${{ github.ref }}

env:
  GIT_TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

jobs:
  dist:
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          retention-days: 7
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
