# Runs the gate's stages in parallel, and one test with the official k3s (test/README.md).
name: gate
on:
  # Other branches are tested through their pull requests, and tags by packages.yaml.
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    uses: ./.github/workflows/stages.yaml
    with:
      scope: push

  # The demo on the runner itself, where Ubuntu's AppArmor profile confines wg.
  ubuntu:
    runs-on: ubuntu-26.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Check that the wg profile is enforced
        run: sudo grep --line-regexp 'wg (enforce)' /sys/kernel/security/apparmor/profiles
      - run: sudo env "PATH=$PATH" npm run demo -- --json | tee "$RUNNER_TEMP/demo.json"
        shell: bash
      - name: Check that the demo skipped nothing
        run: jq --exit-status '.notChecked == [] and all(.checks[]; .ok)' "$RUNNER_TEMP/demo.json"
      - name: Show AppArmor denials
        if: failure()
        run: sudo dmesg | grep 'apparmor="DENIED"'
