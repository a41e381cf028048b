# A tag publishes a release. A run by hand only tests and builds. docs/contributing/release.md describes both.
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

  checks:
    needs: version
    uses: ./.github/workflows/checks.yml

  assets:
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
      - run: make assets
      - run: make source-asset
        if: matrix.runner == 'ubuntu-24.04'
      - uses: actions/upload-artifact@v7
        with:
          name: assets-${{ matrix.runner }}
          path: target/assets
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
    needs: [checks, assets, book]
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

  charts:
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
      - run: make publish-charts
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_TOKEN: ${{ github.token }}

  github:
    needs: charts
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
          path: target/assets
      - run: make publish-assets
        env:
          GH_TOKEN: ${{ github.token }}

  pages:
    needs: github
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
    needs: github
    if: vars.PUBLISH_TO_PYPI == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
    environment: pypi
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: assets-*
          merge-multiple: true
          path: assets
      - uses: pypa/gh-action-pypi-publish@v1.14.2
        with:
          packages-dir: assets/python
