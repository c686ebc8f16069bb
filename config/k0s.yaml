# Runs k0s instead of k3s. Servers become controllers, and agents become workers. muster handles the join tokens.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  distribution:
    kind: k0s
    # Before v1.35.5, the first controller loses quorum if the second fails while joining. If you have ARMv7 machines,
    # list their binary in `download` instead of using `bin`. Otherwise the controllers do not know about them, and
    # choose a load balancer that is not available for ARMv7.
    version: v1.36.1+k0s.0
    download:
      # These checksums are placeholders. Copy the real values from the release's sha256sums.txt.
      amd64:
        url: https://github.com/k0sproject/k0s/releases/download/v1.36.1%2Bk0s.0/k0s-v1.36.1%2Bk0s.0-amd64
        checksum: 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
      arm64:
        url: https://github.com/k0sproject/k0s/releases/download/v1.36.1%2Bk0s.0/k0s-v1.36.1%2Bk0s.0-arm64
        checksum: 60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11c752
    # Arguments for controllers, which are also workers. flannel, registry, kubevip, external_db and replace_* need k3s.
    args: ["--enable-metrics-scraper", "--kubelet-extra-args=--max-pods=64"]
    # Settings for workers.
    agent:
      env: {GOGC: "50"}
    rules:
      - {role: agent, labels: {shop-12.example/tier: shelf}}
