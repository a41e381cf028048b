name: Long tests

on:
  schedule:
    - cron: 23 2 * * 6
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: long-${{ github.ref }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The parts of `make test-long`. Those of `make test-all` get a new seed here.
        part:
          - quick
          - runner
          - weights
          - day
          - slow
          - clients
          - store
          - docs
          - operator
          - plugin
          - adopt
          - machines
          - release
          - install
          - images
          - fuzz
          - simulate-signer
          - simulate-fleet
          - simulate-lifecycle
          - simulate-raft
          - store-long
          - clients-long
          - python-long
          - soak
          - wheels
          - packages
          - upgrade
          - backup
          - cluster-long
          - failover-long
          - failover-releases
          - dockerfile-long
          - server
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    # As in checks.yml.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes: ["/lib/modules:/lib/modules:ro"]
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The test of upgrades builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/prepare-tests
        with:
          build: test
      - run: make test-long
        env:
          ONLY: ${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: ${{ matrix.part }}-logs-${{ github.run_attempt }}
          path: target/test-logs
          retention-days: 14

  # The runner has Docker and kind, which a container has not.
  kind:
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make test-long ONLY=kind-up

  dependencies:
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make --keep-going advisories check-macos
