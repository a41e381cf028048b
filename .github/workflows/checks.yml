name: Checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  verify:
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare-tests
        with:
          build: verify
      - run: make check lint

  test:
    strategy:
      fail-fast: false
      matrix:
        # The parts of `make test-all`.
        part: [quick, runner, weights, day, slow, clients, store, docs, operator, plugin, adopt, machines, release, install, images]
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    # The local cluster needs Debian and root. It creates namespaces, cgroups and mounts, and somebody must reap its processes.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes: ["/lib/modules:/lib/modules:ro"]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare-tests
        with:
          build: test
      - run: make test-all
        env:
          ONLY: ${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: ${{ matrix.part }}-logs-${{ github.run_attempt }}
          path: target/test-logs
          retention-days: 14
