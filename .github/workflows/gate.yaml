# The same tests for every push: .ci/run (docs/developing.md).
name: gate
on: [push, pull_request]
permissions:
  contents: read
concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: node:20-bookworm
      # The tests make machines: namespaces, control groups, mounts and loop devices.
      options: --privileged --init --volume /dev:/dev --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # The previous release is built from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/in-container
