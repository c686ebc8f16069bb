# All that the gate leaves out, one job for each part of `.ci/run --full`, and the tests of k3s and k0s once more on
# official releases of them (docs/developing.md).
name: full
on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
env:
  K3S_VERSION: v1.36.3+k3s1
  K0S_VERSION: v1.36.3+k0s.0

# A part has 85 minutes after up to 20 for the installation, and must still print its summary.
jobs:
  parts:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "names=$(.ci/run --list | jq --raw-input . | jq --slurp --compact-output .)" >>"$GITHUB_OUTPUT"

  part:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: node:20-bookworm
      options: --privileged --init --volume /dev:/dev --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version-file: test/e2e/go-dht/go.mod
          cache: false
      - if: startsWith(matrix.part, 'containers')
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/in-container --full "$PART"
        env:
          PART: ${{ matrix.part }}

  real:
    strategy:
      fail-fast: false
      matrix:
        # The k3s-* parts run without kubelets here.
        part:
          - k3s-formation
          - k3s-single
          - k3s-changes
          - k3s-losses
          - k3s-growth
          - k3s-backups
          - k3s-restores
          - k3s-apps
          - k3s-address
          - k3s-power
          - k3s-network
          - add-ons
          - bad-images
          - good-images
          - single-server
          - k0s
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: node:20-bookworm
      options: --privileged --init --volume /dev:/dev --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Download k3s and k0s
        working-directory: /opt
        shell: bash
        run: |
          get() { curl --fail --silent --show-error --location --retry 3 --output "$2" "https://github.com/${1//+/%2B}"; }
          from=k3s-io/k3s/releases/download/$K3S_VERSION
          get "$from/k3s" k3s
          get "$from/k3s-airgap-images-amd64.tar.zst" k3s-airgap-images-amd64.tar.zst
          get "$from/sha256sum-amd64.txt" k3s.sums
          from=k0sproject/k0s/releases/download/$K0S_VERSION k0s=k0s-$K0S_VERSION-amd64
          get "$from/$k0s" "$k0s"
          get "$from/sha256sums.txt" k0s.sums
          sha256sum --check --ignore-missing k3s.sums k0s.sums
          install -m 755 "$k0s" k0s && chmod 755 k3s
      - run: .ci/in-container --full "$PART"
        env:
          PART: ${{ matrix.part }}
          K3S_BIN: /opt/k3s
          K3S_IMAGES: ${{ !startsWith(matrix.part, 'k3s-') && '/opt/k3s-airgap-images-amd64.tar.zst' || '' }}
          K0S_BIN: /opt/k0s
