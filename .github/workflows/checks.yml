# Runs the same checks as .ci/run.
name: Checks

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    # The local cluster needs Debian and root. It creates namespaces, cgroups and mounts, and somebody must reap its processes.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      # buildah cannot keep its layers on the overlay file system of the container, so /tmp is a volume.
      volumes: ["/lib/modules:/lib/modules:ro", /tmp]
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare-tests
      - run: make lint
      - run: make check
      - run: make test
      - run: make test-all
        env:
          ONLY: runner tour
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ github.run_attempt }}
          path: target/test-logs
          retention-days: 14
