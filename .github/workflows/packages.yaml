# The packages of a release, for amd64 and arm64, with checksums and an SBOM (docs/developing.md).
name: packages
on:
  push:
    tags: ['v*']
  workflow_dispatch:
permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/stages.yaml
    with:
      scope: full

  build:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The tarball carries this system's C library and tools.
    container: node:26-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: The tag names the version in package.json
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: apt-get update && apt-get install -y --no-install-recommends e2fsprogs fdisk iproute2 iputils-arping restic rsync wireguard-go wireguard-tools
      - run: npm run build -- --tools
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - name: Checksums
        run: |
          mkdir packages && cp dist/*.deb dist/*.tar.gz dist/*.cdx.json packages/
          cd packages && sha256sum muster* >"SHA256SUMS-$ARCH"
        env:
          ARCH: ${{ matrix.arch }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: packages

  release:
    if: github.ref_type == 'tag'
    needs: [full, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --generate-notes ./*
        env:
          GH_TOKEN: ${{ github.token }}
