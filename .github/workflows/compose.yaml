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
          node-version: 20
      - run: npm run test:compose -- --official
