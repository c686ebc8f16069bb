# Runs one k3s release on all machines, downloads it only once, and shows commonly used settings.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  # An operator must admit each new machine with `muster node approve NAME`.
  admission: approve
  # Any agent may replace a lost server.
  promote: any
  distribution:
    version: v1.36.6+k3s1
    download:
      # These checksums are placeholders. Copy the real values from the release's sha256sum-*.txt.
      amd64:
        url: https://github.com/k3s-io/k3s/releases/download/v1.36.6%2Bk3s1/k3s
        checksum: 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
      arm64:
        url: https://github.com/k3s-io/k3s/releases/download/v1.36.6%2Bk3s1/k3s-arm64
        checksum: 60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11c752
    # Container images for machines that cannot reach a registry.
    images:
      - url: https://github.com/k3s-io/k3s/releases/download/v1.36.6%2Bk3s1/k3s-airgap-images-amd64.tar.zst
        checksum: fd61a03af4f77d870fc21e05e7e80678095c92d808cfb3b5c279ee04c74aca13
    args: ["--disable=traefik", "--cluster-cidr=10.52.0.0/16", "--service-cidr=10.53.0.0/16"]
    agent:
      env: {GOGC: "50"}
    # Before k3s v1.36.5, this lets anyone who reaches port 6443 pull the cached images.
    registry: true
    kubevip: {eip: 192.0.2.10, interface: eth0}
    rules:
      - {role: agent, labels: {shop-12.example/tier: shelf}}
      - {names: ["gpu-*"], labels: {gpu: "true"}, taints: ["gpu=true:NoSchedule"]}
    hooks:
      before: ["modprobe br_netfilter"]
