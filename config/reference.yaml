# Lists every configuration key with its default. Only the token is required. This file is equivalent to minimal.yaml.
#
# muster reads /etc/muster/*.yaml, then /oem and /usr/local/cloud-config recursively, unless --config or MUSTER_CONFIG
# specifies other files. Later files override earlier files key by key, and lists are replaced. (Lists in Kairos blocks
# are concatenated, as in Kairos.) Files that disagree on token, token_file or expect are rejected, because they would
# select different clusters. Flags override the environment (MUSTER_TOKEN_FILE, MUSTER_STATE, MUSTER_SOCKET), which
# overrides files. Setting both MUSTER_TOKEN_FILE and `token` is an error. A machine without any other configuration
# uses the `muster:` block of cloud-init's user data.
#
# After the cluster has formed, it stores these settings, and editing a file no longer changes them: servers, admission,
# promote, replace_after, failover_after, volume_backups, operators, max_nodes, address, vpn.mode, vpn.cidr, and the
# distribution keys that do not mention "this machine". Change them with `muster config set KEY VALUE`. vpn.mode,
# vpn.cidr and distribution.kind can never change. All other keys apply to one machine, and take effect when muster
# restarts there.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  # The network token, which is the secret that all machines share. It contains the initial number of machines and the
  # network name. Create it with `muster token new --expect 3 --network shop-12`. EdgeVPN tokens from Kairos also work.
  token: muster1…
  # A file (mode 0600) that contains the token, as an alternative to `token`. The path is relative to the configuration
  # file.
  # token_file: token

  # The initial number of machines, from 1 to 512. Forming the cluster needs 3 of 3, 3 of 4, or 4 of 5 machines, and
  # more can join later. This key is required only if the token has no number. Otherwise it must match the token.
  expect: 3

  # The number of servers: 1, 3, 5, 7 or `auto`. `auto` chooses 1 server for up to 2 machines, 3 servers for up to 6
  # machines, and otherwise 5.
  servers: auto

  # With `open`, any machine that has the token can join as an agent. With `approve`, you must admit each machine with
  # `muster node approve NAME`.
  admission: open

  # Which agents may replace a lost server. `founders` allows the machines that formed the cluster, and machines that
  # you approved as servers. `any` allows every agent, so any machine that joins may gain access to the servers'
  # secrets.
  promote: founders

  # A server that is unreachable for this long is replaced, if another machine is eligible. `never` disables automatic
  # replacement. muster waits longer if replaced servers have returned before, as with nightly shutdowns.
  replace_after: 900s

  # A machine is marked as failed if it is unreachable for this long and a majority of servers can reach neither its
  # daemon nor its kubelet. Its pods are removed from their Services, and are rescheduled where possible
  # (docs/high-availability.md). This key also runs the k3s Ingress and DNS on several machines. The maximum is 5m, and new
  # clusters use 6s. If the cluster's value is `never` or unset, Kubernetes reschedules the pods after about six
  # minutes.
  # failover_after: 6s

  # How often restic backs up local volumes (docs/volumes.md), from 1m to 168h. New clusters use 1h. If the cluster's
  # value is `never` or unset, muster makes no regular backups. It still backs up a volume before a command deletes
  # its claim or removes its machine.
  # volume_backups: 1h

  # The public keys (from `muster operator new`) of the operators who may manage the cluster from any machine, including
  # agents. A key written as `reader:12D3KooW…` has read-only access. The list can hold 16 keys.
  operators: []

  # The maximum number of nodes, up to 4096. Every node peers with all other nodes, and the largest measured mesh had
  # 30 nodes. If vpn.cidr is small, the default is the number of addresses in that range.
  max_nodes: 1000

  # A virtual IPv4 or IPv6 address on the LAN, for kubectl, browsers and apps. One healthy server holds the address, and
  # it fails over within seconds (docs/network.md). It must be unused and outside the DHCP range.
  # address: 192.0.2.10

  vpn:
    # With `wireguard`, cluster traffic runs over an encrypted mesh. With `none`, machines use their own IP addresses,
    # so you must trust the network between them.
    mode: wireguard
    # The IPv4 range of the mesh, from /8 to /24. It must not overlap with your networks or with the pod and service
    # ranges. It cannot be changed later.
    cidr: 10.86.0.0/16
    # The name and UDP port of this machine's WireGuard interface. Other machines learn the port automatically.
    interface: muster0
    port: 51871
    # Whether this machine writes member names such as rack-2.shop-12.muster to its /etc/hosts. While the machine is the
    # leader, it also publishes the names to pods through CoreDNS.
    names: true

  distribution:
    # The software that the cluster runs: k3s, k0s, etcd or none. It cannot be changed later. The other distribution
    # keys are for k3s, and k0s.yaml shows which of them k0s supports. Keys that do not mention "this machine" are
    # cluster-wide, and every member can read them.
    kind: k3s

    # The k3s or k0s release. Machines fetch it from a server, or download the official release (k3s only). If the key
    # is unset, each machine uses its installed binary, then the servers' binary, then muster's default k3s release.
    # Setting a newer version upgrades the servers one at a time, and then the agents.
    # version: v1.33.10+k3s1

    # Custom download URLs and checksums for `version`, which must also be set. A checksum is a hash, the path of a
    # checksum file, or the lines of that file. One machine downloads the binary and shares it with the others. Without
    # a URL, some machine must already have it. For offline sites, use `muster bundle` (see offline.yaml). With etcd,
    # this key is set on each machine and needs no `version` (see etcd.yaml).
    # download: {amd64: {url: "https://get.example/k3s", checksum: sha256sum-amd64.txt}, arm64: {url: "https://get.example/k3s-arm64", checksum: sha256sum-arm64.txt}, arm: {url: "https://get.example/k3s-armhf", checksum: sha256sum-arm.txt}}
    # The path of a binary that is already installed on this machine, and the directory for downloaded binaries (by
    # default the state directory).
    # bin: /usr/local/bin/k3s
    # bin_dir: /usr/local/bin
    # The data directory of k3s on this machine, which must survive a reboot. The default for k0s is /var/lib/k0s.
    # data_dir: /var/lib/rancher/k3s
    # Container image archives for machines without a registry. Each entry has a url, a checksum and an optional name.
    images: []
    # Kubernetes manifests to apply when the cluster forms. Each entry is a URL with a checksum, a local file, or inline
    # content. `muster app apply FILE` updates a manifest later, without a restart. An entry can also be a Helm chart,
    # with a .tgz `file` or `url`, or with `chart`, `repo` and `version`, and optionally with `namespace` and `values`.
    # manifests: [{url: "https://get.example/shop.yaml", checksum: "64 hexadecimal digits"}, {file: shop.yaml}, {name: shop, content: "apiVersion: …"}]

    # Extra k3s arguments and environment variables for servers. With replace_args or replace_env, they replace muster's
    # defaults. muster rejects the token, address and join options, which it manages. Every member can read these
    # values, so put secrets into a file on the servers, such as /etc/rancher/k3s/config.yaml.d/secrets.yaml (0600). The
    # default ranges are --cluster-cidr=10.42.0.0/16 and --service-cidr=10.43.0.0/16. Set a proxy for image pulls
    # in /etc/default/muster. A proxy in `env` overrides that file, and read-only keys can see its URL in Helm jobs.
    args: []
    env: {}
    replace_args: false
    replace_env: false
    # Extra k3s arguments and environment variables for agents. These keys work like the keys for servers.
    agent:
      args: []
      env: {}
      replace_args: false
      replace_env: false

    # The flannel backend: `vxlan`, `host-gw`, or `none` if you install your own CNI. `host-gw` avoids encapsulation,
    # but needs a single layer 2 network if vpn.mode is `none`.
    flannel: vxlan
    # Enables the embedded registry mirror of k3s, through which nodes pull container images from each other.
    registry: false
    # Runs kube-vip to provide a virtual IP address. The key `address` does the same without a container image.
    # kubevip: {eip: 192.0.2.10, interface: eth0, mode: manifest, version: v1.2.3, image: ghcr.io/kube-vip/kube-vip}

    # The URL of an external datastore for this machine, or a file that contains the URL (relative to the configuration
    # file). The URL includes a password, so the file must have mode 0600. muster never displays the URL.
    # external_db: postgres://user:password@db.example/k3s
    # external_db_file: database

    # Assigns node labels and taints by machine name (with the wildcards * and ?) or by role. All matching rules apply,
    # and the last rule wins in a conflict:
    #     - {names: ["gpu-*"], labels: {gpu: "true"}, taints: ["gpu=true:NoSchedule"]}
    rules: []

    # Shell commands to run on this machine before k3s first starts, and after k3s is ready.
    hooks:
      before: []
      after: []

  origin:
    # A PEM file with additional CA certificates to trust for downloads and image pulls. To use a proxy for both, set
    # HTTPS_PROXY, HTTP_PROXY and NO_PROXY in /etc/default/muster. In the same file, set
    # MUSTER_K3S_MIRROR to the URL of a k3s release mirror, or to `off`.
    # ca_file: /etc/ssl/shop-ca.pem

  content:
    # Limits how fast this machine sends and receives images and binaries, such as 500kB/s. The default is no limit.
    # rate: 10MB/s

  backups:
    # How often the servers back up the datastore, from 1m to 720h. With 0s, only `muster snapshot save` creates
    # backups. The default is daily, except in clusters formed by older releases. One server creates each backup, and
    # the other servers copy it. Backups are encrypted with the network token.
    # every: 24h
    # The time of the backup in UTC. `every` then defaults to 24h, and must divide a day evenly or be whole days.
    # at: 03:00
    # How many scheduled backups to keep, and how many manual backups. Up to 3 backups taken before changes are also
    # kept.
    keep: 8
    # An existing directory, such as on a USB disk or NFS share, that receives a copy of each backup. muster never
    # creates the directory, so nothing is written while the disk or share is not mounted. A directory in RAM is refused.
    # folder: /mnt/share/backups
    # This server's own S3 bucket, which overrides the one from `muster snapshot bucket set`:
    # https://HOST/BUCKET/PREFIX or https://BUCKET.HOST/PREFIX. The region is detected from AWS URLs. Put the credentials
    # file (mode 0600) on servers only. It has the lines aws_access_key_id = … and aws_secret_access_key = …, and muster
    # uses its first profile.
    # s3: https://s3.example.org/backups/shop-12
    # s3_region: us-east-1
    # s3_credentials_file: /etc/muster/s3-keys
    # Set this to true on all machines of a trial cluster, to practise disaster recovery beside the live cluster. They
    # then only read the folder and the bucket, ignore `address` in this file, and send no alerts.
    # drill: false

  os:
    # The mechanism that upgrades this machine's operating system. `auto` detects it. The other values are kairos (also
    # for muster's own image), kairos-agent, rauc, bootc, rpm-ostree, atomic, ostree, flatcar, transactional-update,
    # snap, talos, k3os, ros, exec and none.
    slots: auto
    # Your own upgrade program, for any other operating system. docs/operating-systems.md describes its interface.
    # exec: /opt/shop/slots
    # This node's address for talosctl.
    # talos_node: 192.0.2.11
    # Trusted minisign public keys. If any key is set, muster accepts only OS images signed with one of these keys.
    # `muster upgrade --help` explains how to sign a container image. Cosign signatures are not checked.
    keys: []
    # Health checks, as shell commands that must all succeed before an upgrade is confirmed. If a command fails, its
    # last output is shown. The timeout applies to each command.
    #     - curl --fail --silent http://127.0.0.1:8080/healthz
    health: []
    health_timeout: 30s
    # How long to wait for a node to drain before a reboot. Draining respects PodDisruptionBudgets. If pods remain after
    # this time, the machine does not reboot and the rollout halts. A machine that is being removed or demoted leaves
    # anyway. 0s disables draining.
    drain_timeout: 5m
    # A cluster with one or two servers is unavailable while a server reboots. `true` accepts this downtime for every
    # upgrade started on this machine, like the flag --accept-downtime.
    accept_downtime: false
    # Whether muster disables the operating system's automatic reboots, which can take down several machines at once.
    # `muster status` lists the services concerned, and docs/operating-systems.md explains how to enable them again.
    only_muster_reboots: false
    # Whether this machine accepts upgrades from Rollout resources (kubernetes/rollout.yaml) while it leads a k3s or k0s
    # cluster. Anyone who can create that resource can reboot all machines.
    kubernetes: true
    # Registry settings for pulling OS images. A `mirror` (HOST or HOST/PATH) is tried first. `password_file` is
    # relative to the configuration file, and is read at each login. It contains only the password, or is Docker's
    # config.json, Podman's auth.json or Google's key file. `ca_file`, also relative, has CA certificates as PEM.
    # Proxies come from the daemon's environment. As in the registries.yaml of k3s, credentials apply to one host, so a
    # mirror that needs a login has its own entry.
    # `plain_http: true` turns off TLS for a host: its network can then read the password and replace the image.
    #     - {host: registry.example.org:5000, username: robot, password_file: registry-password,
    #        mirror: mirror.example.org, ca_file: /etc/ssl/shop-ca.pem}
    #     - {host: mirror.example.org, username: cache, password_file: mirror-password}
    registries: []

  # This machine's own webhook, which overrides the one from `muster events webhook set`. Check it with
  # `muster events test`. The format is inferred from the URL, or set to `ntfy` (phones), `slack` (Slack, Mattermost,
  # Google Chat, Discord) or `json` (signed with the key in key_file, mode 0600). Events are queued while that file is
  # missing. See docs/monitoring.md.
  # events: {webhook: "https://alerts.example.org/muster", key_file: webhook-key, format: json}

  discovery:
    # Discovers machines on the same LAN through mDNS.
    mdns: true
    # Discovers more machines through any known peer, using a private DHT that requires the token.
    dht: true
    # Static peer addresses, as IP, IP:PORT, HOST:PORT or a multiaddr. The default port is 7946. One reachable peer is
    # enough. The list may include this machine, so all machines can use the same list. Host names are resolved for each
    # connection, so dynamic DNS works.
    peers: []
    # Rendezvous servers, through which machines on different networks find each other. Use multiaddrs with peer IDs,
    # from `muster rendezvous` or the public DHT (docs/rendezvous.md). If empty, discovery contacts no external host.
    rendezvous: []
    # The DHT protocol ID of the rendezvous servers. Change it only if you run your own DHT with other software.
    rendezvous_protocol: /ipfs/kad/1.0.0

  page:
    # The port of the read-only dashboard and the Prometheus metrics (/metrics) on this machine's mesh address. Anyone
    # who can reach the port, including pods, can see the cluster's status. 0 disables the port.
    port: 7947
    # Additional IP addresses for the dashboard, such as this machine's LAN address, or 0.0.0.0 for all addresses.
    listen: []

  remote:
    # The HTTPS port for remote management with `muster --cluster NAME`. Clients need a key that the cluster knows
    # (docs/remote-access.md). 0 disables the port. If the `remote` section exists, the default is 7948.
    port: 0
    # The IP addresses on which the remote API listens.
    listen: [0.0.0.0, '::']
    # Up to three hosts that run `muster rendezvous`, as HOST or HOST:PORT (default port 4002). Operators can then reach
    # this server through those hosts from anywhere, even if `port` is 0 (docs/rendezvous.md).
    rendezvous: []

  # The IDs of the machines that may form the cluster (self.id in `muster status --json`). This protects against a token
  # that leaks before the cluster has formed. By default, any machine with the token may take part.
  # founders: [12D3KooW…, 12D3KooW…, 12D3KooW…]

  # With `auto`, this machine may become a server. With `agent`, it never becomes a server.
  role: auto

  # This machine's priority when servers are chosen: prefer, neutral or avoid.
  server_preference: neutral

  # Allows directories that are lost at reboot for muster's state, the datastore, local volumes and backups. Use this
  # only for tests: the machine forgets its consensus votes and its data.
  allow_ephemeral: false

  # How long to wait for more machines before forming the cluster with fewer than expected. If the token expects one
  # machine, the default is 30s, or 3m with a rendezvous, because a later machine that does not find the first machine
  # in time forms its own cluster. Once all expected machines are present, the wait is at most 8s, and a value of 3s or
  # less skips it.
  settle: 10s

  # The IP addresses for peer connections (TCP) and relayed datagrams (UDP). Append :PORT to use a port other than 7946.
  listen: ["0.0.0.0", "::"]

  # The state directory, which must be on persistent storage. On Kairos the default is /usr/local/muster.
  state: /var/lib/muster

  # The Unix socket through which the CLI connects to the daemon.
  socket: /run/muster.sock
