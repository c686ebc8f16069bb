# Runs one job for each stage of .ci/stages. Other workflows call it. Started by hand, it runs all stages.
name: stages
on:
  workflow_dispatch:
  workflow_call:
    inputs:
      scope:
        description: push or full
        type: string
        required: true
permissions:
  contents: read

jobs:
  # This job fails if a stage would be left out without a stated reason.
  list:
    runs-on: ubuntu-24.04
    outputs:
      matrix: ${{ steps.list.outputs.matrix }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          matrix=$(.ci/run --matrix "$SCOPE")
          echo "matrix=$matrix" >>"$GITHUB_OUTPUT"
        env:
          SCOPE: ${{ inputs.scope || 'full' }}

  stage:
    name: ${{ matrix.stage }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.list.outputs.matrix) }}
    runs-on: ubuntu-24.04
    # A stage has up to 85 minutes after up to 20 for the installation, and must still print its summary.
    timeout-minutes: 120
    container:
      image: node:26-bookworm
      # The tests create machines from namespaces, control groups, mounts, loop devices and the runner's /dev/kvm.
      options: --privileged --init --volume /dev:/dev --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /var/tmp
    env:
      STAGE: ${{ matrix.stage }}
      PROGRAMS: ${{ matrix.needs }}
    steps:
      - uses: actions/checkout@v7
        with:
          # Earlier releases are built from the history.
          fetch-depth: 0
      - if: startsWith(matrix.stage, 'slow-')
        uses: actions/setup-go@v7
        with:
          go-version-file: test/e2e/go-dht/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v3
      - run: echo "$PROGRAMS" | xargs .ci/download /opt/programs >>"$GITHUB_ENV"
      - run: .ci/in-container "$STAGE"
