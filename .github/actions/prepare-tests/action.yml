name: Prepare tests
description: Restores the caches, and installs what checks and tests need in a Debian container.
runs:
  using: composite
  steps:
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/mycelium/programs
          ~/.cache/mycelium/tools
        key: tools-${{ hashFiles('Makefile', '.ci/publish.mk', 'e2e/programs/**') }}
    - run: make test-runner
      shell: bash
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: test
        save-if: ${{ github.ref_name == github.event.repository.default_branch }}
