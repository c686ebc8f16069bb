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

  # The demo on the runner itself, where Ubuntu's AppArmor profile confines wg.
  ubuntu:
    runs-on: ubuntu-26.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - name: Check that the wg profile is enforced
        run: sudo grep --line-regexp 'wg (enforce)' /sys/kernel/security/apparmor/profiles
      - run: sudo env "PATH=$PATH" npm run demo -- --json | tee "$RUNNER_TEMP/demo.json"
        shell: bash
      - name: Check that the demo skipped nothing
        run: jq --exit-status '.notChecked == [] and all(.checks[]; .ok)' "$RUNNER_TEMP/demo.json"
      - name: Show AppArmor denials
        if: failure()
        run: sudo dmesg | grep 'apparmor="DENIED"'
