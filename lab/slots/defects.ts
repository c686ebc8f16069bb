/** Ways in which a system image breaks a machine whose Node stays Ready. An image's version names its defect. */
import { dirname } from 'node:path'
import { CONTAINERD_PATH } from '../k3s/with-add-ons.ts'
import type { LabHost } from '../machines/host.ts'

const DROP_IN = `${dirname(CONTAINERD_PATH)}/runtime.toml`
/** A directory that a good image provides, for a DaemonSet to mount. */
export const DRIVER_PATH = '/run/driver'

const firewall = (hook: string, rules: string): string =>
  `echo "table inet defect { chain c { type filter hook ${hook} priority 0; ${rules}; }; }" | nft -f -`

/** The traffic that the image `several` drops, in the order in which the serving checks report it. */
export const DROPPED_TRAFFIC = [
  // A wrong MTU often loses large packets in one direction only. CoreDNS sends its metrics from port 9153.
  { rule: 'tcp sport 9153 meta length gt 1000 drop', failure: /the packet-size check fails/ },
  { rule: 'iifname eth0 meta length gt 1000 drop', failure: /the lan check fails/ },
  { rule: 'iifname cni0 oifname cni0 drop', failure: /the same-node check fails/ },
  { rule: 'iifname flannel.1 ct state new reject', failure: /the inbound check fails/ },
  { rule: 'oifname eth0 tcp dport 53 drop', failure: /the egress check fails: .*TCP/ },
  { rule: 'oifname eth0 meta length gt 1000 drop', failure: /the egress check fails: .*UDP/ },
]

const DEFECTS: Readonly<Record<string, string>> = {
  'forward-drop': firewall('forward', 'policy drop'),
  'small-packets': firewall('forward', 'meta length gt 1000 drop'),
  several: `${firewall('forward', DROPPED_TRAFFIC.map(({ rule }) => rule).join('; '))}
mount --bind /dev/null /etc/ssl/certs/ca-certificates.crt`,
  'no-containers': `cat >${DROP_IN} <<END
version = 3
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
BinaryName = "/bin/false"
END`,
  // The symptom of https://github.com/k3s-io/k3s/issues/6507: pods reach only their own machine.
  'no-vxlan': firewall('input', 'udp dport 8472 drop'),
  // The symptom of https://github.com/systemd/systemd/issues/468: one interface does not forward.
  'no-lan-forwarding': firewall('forward', 'iifname eth0 drop'),
  // The symptom of https://github.com/rancher/rke2/issues/8290: a DaemonSet misses a path of the host.
  'no-driver': `rmdir ${DRIVER_PATH}`,
}

/** Removes the previous defect, and installs this version's, if it has one. The machine needs its own /var/lib. */
export async function applyDefect(host: LabHost, version: string): Promise<void> {
  const script = `mkdir -p ${DRIVER_PATH} ${dirname(DROP_IN)}
rm -f ${DROP_IN}
nft 'add table inet defect; delete table inet defect'
${DEFECTS[version] ?? ''}`
  const { exitCode, stderr } = await host.exec(['sh', '-ec', script])
  if (exitCode !== 0) throw new Error(`cannot apply ${version} to ${host.name}: ${stderr}`)
}
