name: Long tests

on:
  schedule:
    - cron: 23 2 * * 6
  workflow_dispatch:
    inputs:
      group:
        description: The parts to run. CONTRIBUTING.md describes the groups.
        type: choice
        options: [weekly, scenarios, simulations, before-tag]

permissions:
  contents: read

concurrency:
  group: long-${{ github.ref }}-${{ inputs.group }}

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make test-matrix
        id: list
        env:
          GROUP: ${{ inputs.group || 'weekly' }}

  test:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.parts) }}
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    # As in checks.yml.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes: ["/lib/modules:/lib/modules:ro", /tmp]
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The test of upgrades builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/prepare-tests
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
    if: (inputs.group || 'weekly') == 'weekly'
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make up CLUSTER=kind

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
