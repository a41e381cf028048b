# A tag publishes a release. A run by hand only tests and builds. RELEASING.md describes both.
# The release only depends on the jobs `quick` and `install`. The other builds add their files if they succeed.
# No job that builds something for users restores a cache.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

env:
  GIT_TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make check-tag

  quick:
    needs: version
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    container:
      image: rust:1-bookworm
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare-tests
      - run: make test

  install:
    needs: version
    uses: ./.github/workflows/install.yml

  other-platforms:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04-arm, container: "rust:1-bookworm" }
          - { runner: macos-15, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make dist
      - uses: actions/upload-artifact@v7
        with:
          name: assets-programs-${{ matrix.runner }}
          path: target/dist/*.tar.gz
          if-no-files-found: error

  wheels:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, container: "rust:1-bookworm" }
          - { runner: ubuntu-24.04-arm, container: "rust:1-bookworm" }
          - { runner: macos-15, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make wheel-assets
      - run: make source-asset
        if: matrix.runner == 'ubuntu-24.04'
      - uses: actions/upload-artifact@v7
        with:
          name: assets-python-${{ matrix.runner }}
          path: target/assets/python
          if-no-files-found: error

  book:
    needs: version
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make docs
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/book
          retention-days: 7

  # Each processor adds itself to the index of an image, so the two jobs must not run at the same time.
  images:
    needs: [quick, install]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make publish-images
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_TOKEN: ${{ github.token }}

  arm64-images:
    needs: images
    runs-on: ubuntu-24.04-arm
    container: rust:1-bookworm
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make runner
      - run: make publish-images
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_TOKEN: ${{ github.token }}

  github:
    needs: [quick, install]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/assets/programs
      - run: make publish-assets
        env:
          GH_TOKEN: ${{ github.token }}

  more-files:
    needs: [github, other-platforms, wheels]
    if: ${{ !cancelled() && needs.github.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: assets-*
          merge-multiple: true
          path: target/assets/more
      - run: make publish-more-assets
        env:
          GH_TOKEN: ${{ github.token }}

  pages:
    needs: [github, book]
    if: ${{ !contains(github.ref_name, '-') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
      pages: write
    concurrency: pages
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5
        id: deploy

  pypi:
    needs: [github, wheels]
    if: ${{ !cancelled() && needs.github.result == 'success' && vars.PUBLISH_TO_PYPI == 'true' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
    environment: pypi
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: assets-python-*
          merge-multiple: true
          path: assets/python
      - uses: pypa/gh-action-pypi-publish@v1.14.2
        with:
          packages-dir: assets/python
          skip-existing: true
