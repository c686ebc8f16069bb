# Follows docs/compose.md as a user would: with the runner's own Docker, the official k3s, and images from their registries.
name: compose
on:
  push:
    paths: [compose.yaml, Dockerfile, 'config/compose/**', 'lab/compose/**', docs/compose.md, .github/workflows/compose.yaml]
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read

jobs:
  page:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, ubuntu-26.04]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # A runner's disk can start 82 % full. muster pre-pulls no images from 80 %, and the kubelet deletes images at 85 %.
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift && df -h /
      - run: npm run test:compose -- --official
