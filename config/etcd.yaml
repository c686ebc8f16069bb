# Runs only etcd on the mesh, for programs that need a datastore without Kubernetes.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  distribution:
    kind: etcd
    # Servers run /usr/bin/etcd (Debian: etcd-server), unless `download` specifies a release archive. One machine
    # downloads the archive and shares it with the others. For offline sites, use `muster bundle`. The checksum is a
    # hash, or the release's SHA256SUMS file. A new release takes effect when etcd restarts, such as after a reboot.
    # download: {amd64: {url: "https://github.com/etcd-io/etcd/releases/download/v3.5.21/etcd-v3.5.21-linux-amd64.tar.gz", checksum: SHA256SUMS}}
