# Every key of muster with its default. Only the token is required; this file means the same as minimal.yaml.
#
# muster reads /etc/muster/*.yaml, /oem and /usr/local/cloud-config with their folders, or what --config or MUSTER_CONFIG
# name, and merges them in this order: a later file wins, key by key, and a list replaces a list. (Kairos' own blocks are
# merged as Kairos does it: lists are joined.) Files that differ in token, token_file or expect are refused, because they
# would lead to different clusters. Flags win over the environment (MUSTER_TOKEN_FILE, MUSTER_STATE, MUSTER_SOCKET), and
# the environment over files; but MUSTER_TOKEN_FILE beside a token in a file is refused. A machine without any other
# configuration uses the `muster:` block of cloud-init's user data.
#
# Once there is a cluster, it keeps these settings itself, and editing a machine's file changes none of them: servers,
# admission, promote, replace_after, failover_after, volume_backups, operators, max_nodes, address, vpn.mode, vpn.cidr, and
# those of distribution that are not marked "this machine". Change them with `muster config set KEY VALUE`; vpn.mode, vpn.cidr and distribution.kind can
# never change. All other keys belong to the machine, and take effect when muster restarts there.
#
# The token is an example that everyone knows, and muster warns of it. Make one of your own, once, for all machines:
#     muster token new --expect 3 --network shop-12
muster:
  # The secret that makes machines one network. It contains the number of founding machines, and the network's
  # name. Tokens of EdgeVPN (Kairos) work too.
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
  # Or a file (0600) with the token, relative to this one.
  # token_file: token

  # How many machines you begin with, 1 to 512. All of three, three of four, or four of five must be on to found the cluster.
  # Later machines join it. Only needed for tokens that do not contain it; otherwise it must be the same.
  expect: 3

  # How many of these machines become servers: 1, 3, 5, 7, or auto: 1 of fewer than 3 machines, 3 of up to 6,
  # else 5.
  servers: auto

  # open: whoever has the token may join as an agent. approve: a person lets each one in, `muster node approve NAME`.
  admission: open

  # Which agents may replace a lost server. founders: the founding machines, and those that a person approved for it.
  # any: every agent; then whoever may join may come to read the servers' secrets.
  promote: founders

  # A server that is silent for this long is replaced, if another machine can take its place. never: only by a person.
  # muster waits longer if replaced servers came back before, as they do when machines are switched off every night.
  replace_after: 900s

  # If a machine is silent for this long, and most servers reach neither muster nor its kubelet there, muster tells
  # Kubernetes: its pods leave their Services, and those that may move start elsewhere (docs/failover.md). With it, k3s' Ingress
  # and DNS run on several machines. Up to 5m; a new cluster gets 6s. never, or not set: Kubernetes alone decides, after some
  # six minutes.
  # failover_after: 6s

  # How often restic backs up the volumes on the machines' disks (docs/volumes.md). From 1m to 168h; a new cluster gets 1h.
  # never, or not set: only `muster volume save` does.
  # volume_backups: 1h

  # Public keys (of `muster operator new`) whose holders may command the cluster from any machine, agents too.
  # `reader:12D3KooW…` may only look. Up to 16 together.
  operators: []

  # Maximum number of nodes, up to 4096. Each node has all others as mesh peers; the largest measured mesh had ten.
  # With a small vpn.cidr the default is the number of its addresses.
  max_nodes: 1000

  # One address of the LAN, IPv4 or IPv6, for kubectl, browsers and apps. A healthy server has it; if that fails, another
  # one takes it within seconds (docs/network.md). No machine may have it, and no DHCP server may give it to one.
  # address: 192.0.2.10

  vpn:
    # wireguard: an encrypted mesh, on which everything else runs. none: the machines' own addresses. Then you must trust
    # the network between them.
    mode: wireguard
    # Addresses of the mesh: an IPv4 prefix, /8 to /24, that no network of yours uses, and that does not overlap with the
    # ranges of pods and services. It can never change.
    cidr: 10.86.0.0/16
    # This machine's interface, and its UDP port. The others learn the port by themselves.
    interface: muster0
    port: 51871
    # This machine: write the machines' names, such as rack-2.shop-12.muster, into its /etc/hosts, and into CoreDNS for
    # pods while it leads the cluster.
    names: true

  distribution:
    # What runs on the mesh: k3s or k0s (Kubernetes), etcd, or none. It can never change. The other keys here are for k3s;
    # k0s.yaml shows which of them work with k0s. Those that are not marked "this machine" belong to the cluster, and every
    # member can read them.
    kind: k3s

    # The release. Machines that lack it get it from a server, or download the official one (only k3s). Without it each
    # machine runs the binary that it has, else that of the servers; if none has one, muster's default k3s.
    # A newer one, applied, is rolled out: servers one by one, then agents.
    # version: v1.33.10+k3s1

    # Your own address and checksum for that version; only valid with it. A checksum is the hash itself, the release's file of
    # checksums, or that file's lines. One machine downloads it, and the others get it from there. Without a url some
    # machine must have it. `muster bundle` brings it, and the images below, to sites without internet: offline.yaml. For
    # the kind etcd this belongs to the machine, and needs no `version`: etcd.yaml.
    # download: {amd64: {url: "https://get.example/k3s", checksum: sha256sum-amd64.txt}, arm64: {url: "https://get.example/k3s-arm64", checksum: sha256sum-arm64.txt}, arm: {url: "https://get.example/k3s-armhf", checksum: sha256sum-arm.txt}}
    # This machine: a binary that is there already, and the directory for another one (default: the state directory).
    # bin: /usr/local/bin/k3s
    # bin_dir: /usr/local/bin
    # This machine: where k3s keeps its data (k0s: by default /var/lib/k0s).
    # data_dir: /var/lib/rancher/k3s
    # Archives of container images for machines without a registry: url, checksum, and name if that differs.
    images: []
    # What Kubernetes applies as soon as the cluster forms: an address with its checksum, a file beside this one, or the text
    # itself. `muster app apply FILE` updates it later, without a restart.
    # manifests: [{url: "https://get.example/shop.yaml", checksum: "64 hexadecimal digits"}, {file: shop.yaml}, {name: shop, content: "apiVersion: …"}]

    # Arguments and environment of k3s on servers, added to muster's own, or with replace_* instead of them. muster refuses
    # those that it must set itself: tokens, addresses, who joins whom. Every member can read them, so put secrets into
    # files of k3s on the servers, such as /etc/rancher/k3s/config.yaml.d/secrets.yaml (0600).
    # The default ranges of pods and services are --cluster-cidr=10.42.0.0/16 and --service-cidr=10.43.0.0/16.
    # With a proxy for images, machines still reach each other directly, and what NO_PROXY names. Earlier releases need the
    # mesh (vpn.cidr) in it:
    #     env: {HTTPS_PROXY: "http://proxy.example:3128", NO_PROXY: "10.86.0.0/16,registry.shop-12.example"}
    args: []
    env: {}
    replace_args: false
    replace_env: false
    # The same for agents.
    agent:
      args: []
      env: {}
      replace_args: false
      replace_env: false

    # How pods reach each other. vxlan; host-gw, which does not wrap packets, and with vpn.mode none needs one network
    # without routers; none, if you install a CNI yourself.
    flannel: vxlan
    # The registry mirror built into k3s: nodes get container images from each other.
    registry: false
    # kube-vip also moves an address between the servers, and needs its image. `address` above does without.
    # kubevip: {eip: 192.0.2.10, interface: eth0, mode: manifest, version: v1.2.3, image: ghcr.io/kube-vip/kube-vip}

    # This machine: a datastore outside of the servers. The address contains a password, so this file must be 0600; muster
    # never shows it. Or a file with the address, relative to this one.
    # external_db: postgres://user:password@db.example/k3s
    # external_db_file: database

    # Labels and taints, by a machine's name (with * and ?) or role. All rules that match are applied; if they contradict,
    # the last one wins:
    #     - {names: ["gpu-*"], labels: {gpu: "true"}, taints: ["gpu=true:NoSchedule"]}
    rules: []

    # This machine: shell commands before k3s starts for the first time, and once it is ready.
    hooks:
      before: []
      after: []

  origin:
    # This machine: certificates of a private authority (PEM), trusted for downloads beside the usual ones. Proxies are those
    # of the daemon's environment, which systemd reads from /etc/default/muster: HTTPS_PROXY, HTTP_PROXY, NO_PROXY.
    # There MUSTER_K3S_MIRROR names a mirror of k3s' releases, or is `off`.
    # ca_file: /etc/ssl/shop-ca.pem

  content:
    # This machine: the rate limit for images and binaries, both for sending them to other machines and for getting them:
    # 500kB/s, 10MB/s. No limit by default.
    # rate: 10MB/s

  backups:
    # This machine: how often the servers back up the datastore, 1m to 720h; 0s: only `muster snapshot save` does. The
    # default is daily, in clusters that were founded with this release or a later one. One server makes the backup, and the
    # others copy it. It is encrypted with the network's token.
    # every: 24h
    # The time of day in UTC, if `every` is a day or a part of one.
    # at: 03:00
    # How many are kept: so many of the schedule, and so many that people made. Up to 3 from before changes are added.
    keep: 8
    # Where copies go as well. A folder that you made on a USB disk or NFS share: while that is not mounted the folder is
    # missing, and muster writes nothing in its place.
    # folder: /mnt/share/backups
    # A bucket of any S3 provider, https://HOST/BUCKET/PREFIX or https://BUCKET.HOST/PREFIX; its region, unless the address is
    # one of AWS; and a file (0600) with its keys, on servers alone: as AWS' tools write it, or aws_access_key_id = … and
    # aws_secret_access_key = …
    # s3: https://s3.example.org/backups/shop-12
    # s3_region: us-east-1
    # s3_credentials_file: /etc/muster/s3-keys

  os:
    # How this machine's operating system is upgraded. auto finds out; or kairos (also with muster's config/grub.cfg),
    # kairos-agent, rauc, bootc, rpm-ostree, atomic, ostree, flatcar, transactional-update, snap, talos, k3os, ros, exec,
    # none.
    slots: auto
    # A program of your own for any other system. docs/systems.md has its contract.
    # exec: /opt/shop/slots
    # This node's address for talosctl.
    # talos_node: 192.0.2.11
    # Public keys of minisign. If there are any, muster accepts only images that one of them signed. `muster upgrade --help`
    # says what to sign of a container. Signatures of cosign are not checked.
    keys: []
    # Shell commands that must all succeed on a healthy machine. An upgrade is kept only then. If one fails, its last output
    # is shown. The timeout is for each.
    #     - curl --fail --silent http://127.0.0.1:8080/healthz
    health: []
    health_timeout: 30s
    # Before a machine reboots it is drained, within the pods' disruption budgets. If pods are left after this time, it does
    # not reboot, and the rollout halts. 0s: no draining.
    drain_timeout: 5m
    # Clusters with one or two servers are away while a server reboots. true allows that for every upgrade that is ordered on
    # this machine, as --accept-downtime does for one.
    accept_downtime: false
    # Some systems update and reboot themselves, several machines at once. `muster status` names what would do so here. With
    # true muster switches it off; docs/systems.md says how to switch it on again.
    only_muster_reboots: false
    # Also take upgrades from kubectl (kubernetes/rollout.yaml) while this machine leads a cluster of k3s or k0s. Whoever may
    # create that resource may reboot all machines.
    kubernetes: true
    # Where container images come from. A mirror is asked first: a HOST, or HOST/PATH if it has the images below a path. The
    # password is alone in a file, relative to this one, or in Docker's config.json; ca_file has a private authority's
    # certificates in PEM. Proxies are those of the daemon's environment. A login is for its host alone, as in k3s'
    # registries.yaml, so a mirror with a login has an entry of its own.
    #     - {host: registry.example.org:5000, username: robot, password_file: registry-password,
    #        mirror: mirror.example.org, ca_file: /etc/ssl/shop-ca.pem}
    #     - {host: mirror.example.org, username: cache, password_file: mirror-password}
    registries: []

  # This machine: an address that gets the events of `muster events`, such as a silent machine or a halted rollout, by POST.
  # Write it on every machine, because a machine's own problems come from that machine alone. `muster events test` tries it.
  # The format follows from the address, or is one of these: ntfy, for phones; slack, for Slack, Mattermost, Google Chat and
  # Discord; json, for programs, signed with the key in the file (0600). {webhook: "https://ntfy.sh/TOPIC"} is enough for a
  # phone. docs/alerts.md has more.
  # events: {webhook: "https://alerts.example.org/muster", key_file: webhook-key, format: json}

  discovery:
    # Finds machines on the same LAN.
    mdns: true
    # Finds machines through any known one: a private DHT among the holders of the token.
    dht: true
    # Where other machines may be: IP, IP:PORT, HOST:PORT, or a multiaddr; without a port 7946. One that is reachable is
    # enough. The list may name this machine too, so that it can be the same everywhere. Names are resolved for each
    # connection, so dynamic DNS works.
    peers: []
    # Where machines meet that know no address of each other: multiaddrs with peer IDs, as `muster rendezvous` prints them, or
    # of the public DHT (docs/network.md). Empty: muster contacts nobody outside.
    rendezvous: []
    # The protocol there, for a DHT of your own that is not muster's.
    rendezvous_protocol: /ipfs/kad/1.0.0

  page:
    # This machine: the port of the page for browsers and of the metrics for Prometheus (/metrics), at the machine's address
    # in the mesh. Whoever reaches it sees the cluster, pods too; nobody can change anything there. 0: off.
    port: 7947
    # More IP addresses, such as this machine's in the LAN; 0.0.0.0 for all.
    listen: []

  remote:
    # This machine: HTTPS for `muster --cluster NAME` on people's own computers. It answers only holders of keys that the
    # cluster knows (docs/remote.md). 0: off. If this section is there, the default is 7948.
    port: 0
    # IP addresses of this machine.
    listen: [0.0.0.0, '::']

  # Only these machines (their IDs from `muster status --json`, self.id) may found the cluster: a protection against
  # strangers who got the token before the cluster formed. Without it, every machine may.
  # founders: [12D3KooW…, 12D3KooW…, 12D3KooW…]

  # auto: this machine may become a server. agent: it never does.
  role: auto

  # Whether this machine is a good server: prefer, neutral or avoid.
  server_preference: neutral

  # Take part although the state directory does not survive a reboot. Only for labs: such a machine forgets its votes.
  allow_ephemeral: false

  # How long to wait for more machines before founding with fewer than expected. The default is 30s with a token that expects
  # one machine, and 3m if it has a rendezvous as well: a later machine that does not see the first one in time founds a
  # cluster of its own.
  settle: 10s

  # IP addresses, with :PORT if it is not 7946. Others connect to them by TCP, and send datagrams to relay by UDP.
  listen: ["0.0.0.0", "::"]

  # What this machine must not forget, on a disk that survives reboots. On Kairos the default is /usr/local/muster.
  state: /var/lib/muster

  # Where the command talks to the daemon.
  socket: /run/muster.sock
