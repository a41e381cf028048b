name: Prepare tests
description: Restores the caches, and installs what checks and tests need in a Debian container.
inputs:
  build:
    description: Name of the cache of Rust builds. Jobs that compile the same code share it.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/mycelium/programs
          ~/.cache/mycelium/tools
        key: tools-${{ inputs.build }}-${{ hashFiles('Makefile', '.ci/publish.mk', 'e2e/programs/**') }}
    - run: make test-runner
      shell: bash
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.build }}
        save-if: ${{ github.ref_name == github.event.repository.default_branch }}
