#!/bin/sh
# Prepares a container of compose.yaml to run a kubelet, and starts muster.
set -eu

refuse() {
  echo "$(uname -n) cannot start: $1" >&2
  exit 1
}

RIGHTS='Keep cap_add, security_opt and cgroup as compose.yaml has them, and use a Docker that runs as root: not rootless,
and without userns-remap or Enhanced Container Isolation.'

check_rights() {
  held=0x$(awk '/^CapEff/ { print $2 }' /proc/self/status)
  for right in NET_ADMIN:12 SYS_PTRACE:19 SYS_ADMIN:21 NET_RAW:13 MKNOD:27 AUDIT_WRITE:29; do
    [ $((held >> ${right#*:} & 1)) = 1 ] || refuse "it lacks the capability ${right%:*}. $RIGHTS"
  done
  grep -q ' 4294967295$' /proc/self/uid_map || refuse "it is root only in a user namespace. $RIGHTS"
  # Otherwise the kubelet would manage the control groups of the whole computer.
  grep -Eq '^[0-9]+:(memory)?:/$' /proc/self/cgroup || refuse "it has no control groups of its own. $RIGHTS"
}

check_memory() {
  # The threshold is below 4 GB, because MemTotal excludes the memory that the kernel reserves.
  total=$(awk '/^MemTotal/ { print int($2 / 1024) }' /proc/meminfo)
  [ "$total" -ge 3500 ] || refuse "Docker has $total MiB of memory, and three machines need 4 GB. Give it more: in Docker
Desktop under Settings > Resources, with WSL 2 by memory= in .wslconfig, and with Colima or Podman machine by --memory."
  limit=$(cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || true)
  [ "${limit:-max}" = max ] || [ $((limit >> 20)) -ge 1024 ] ||
    refuse "it may use $((limit >> 20)) MiB of memory, and needs 1024. Raise its mem_limit, or remove that."
}

# On cgroup v2 containerd uses one inotify instance for each container. All machines share the host's limit.
check_inotify() {
  instances=$(cat /proc/sys/fs/inotify/max_user_instances)
  [ "$instances" -lt 256 ] && [ -e /sys/fs/cgroup/cgroup.controllers ] || return 0
  echo "warning: all machines share $instances inotify instances, so pods may fail with 'too many open files'." \
    'Run this on the Docker host: sudo sysctl fs.inotify.max_user_instances=1024' >&2
}

# k3s' load balancer uses the legacy iptables unless lsmod lists nf_tables, which it does not if nftables is built in.
check_iptables() {
  unshare --net iptables-nft -t nat -S >/dev/null 2>&1 && grep -qs '^nf_tables ' /proc/modules && return
  unshare --net iptables-legacy -t nat -S >/dev/null 2>&1 && return
  echo "warning: this kernel has no legacy iptables, so the svclb pods will crash, and apps will not answer at the published port." \
    "Run 'sudo modprobe -a iptable_nat iptable_filter' on the Docker host, or reach apps with 'kubectl port-forward'." >&2
}

# The token expects three machines, and five could form two clusters. Additional machines therefore wait for the bootstrap.
wait_for_bootstrap() {
  case $(uname -n) in node-[123]) return ;; esac
  [ -e /mnt/token/formed ] || echo 'waiting until node-1, node-2 and node-3 have formed the cluster'
  until [ -e /mnt/token/formed ]; do sleep 1; done
}

mount() {
  command mount "$@" || refuse "it may not mount file systems. $RIGHTS"
}

# Makes only the sysctls of the container's own network namespace writable.
open_network_settings() {
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,rw /proc/sys/net
}

# The kubelet reads the kernel log and changes host-wide panic and memory sysctls, so give it private copies.
shield_kernel() {
  ln -sf null /dev/kmsg
  for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
    kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    cat "/proc/sys/$setting" >"/run/${setting##*/}"
    mount --bind "/run/${setting##*/}" "/proc/sys/$setting"
  done
}

open_cgroups() {
  for hierarchy in $(findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET); do
    mount -o remount,bind,rw "$hierarchy"
  done
  [ -e /sys/fs/cgroup/cgroup.controllers ] || return 0
  # A v2 cgroup must be empty to delegate controllers. Retry, because a health check can add a process at any time.
  mkdir -p /sys/fs/cgroup/init
  for _ in 1 2 3 4 5; do
    xargs -rn1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs 2>/dev/null || true
    sed 's/[^ ][^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control && return
  done
  refuse "it may not make control groups for pods. $RIGHTS"
}

# Gives the container its own machine ID, which persists in its volume, and a new boot ID at each start.
take_identity() {
  [ -s /var/lib/uuid ] || { cat /proc/sys/kernel/random/uuid >/var/lib/uuid && sync /var/lib/uuid; }
  tr -d - </var/lib/uuid >/etc/machine-id
  [ ! -e /sys/class/dmi/id/product_uuid ] || mount --bind /var/lib/uuid /sys/class/dmi/id/product_uuid
  cat /proc/sys/kernel/random/uuid >/run/boot_id
  mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
  # k3s stores the node password in /etc/rancher.
  mkdir -p /etc/rancher /var/lib/etc-rancher
  mount --bind /var/lib/etc-rancher /etc/rancher
}

# Pods cannot reach Docker's DNS server on loopback. Without a forwarder, k3s would use a public DNS server.
forward_dns() {
  ip address add 192.0.2.53/32 dev lo
  dnsmasq --listen-address=192.0.2.53 --bind-interfaces --no-hosts --cache-size=0
  echo 'nameserver 192.0.2.53' >/run/pods-resolv.conf
}

check_rights
check_memory
check_inotify
check_iptables
open_network_settings
shield_kernel
open_cgroups
take_identity
forward_dns
# Volumes of pods may ask for mount propagation.
mount --make-rshared /
install -D -m 644 /opt/compose/containerd.toml /var/lib/rancher/k3s/agent/etc/containerd/config-v3.toml.d/compose.toml

# The laptop writes this file after the token.
until [ -e /mnt/token/operator.yaml ]; do sleep 0.2; done
install -D -m 644 -t /etc/muster /opt/compose/muster.yaml /mnt/token/operator.yaml
wait_for_bootstrap
exec muster up
