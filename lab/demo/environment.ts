/** The demo's machines: namespaces if root and TUN are available, and otherwise loopback addresses. */
import { join } from 'node:path'
import { installK3s } from '../k3s/install.ts'
import { withKubelets } from '../k3s/provision.ts'
import { DISABLE_ADD_ONS, withoutKubelet } from '../k3s/without-kubelet.ts'
import { configuration, newToken } from '../machines/configuration.ts'
import type { K3s } from '../machines/distribution.ts'
import type { LabHost } from '../machines/host.ts'
import { type KeyValueClient, keyValue } from '../machines/key-value.ts'
import { createLab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { createLoopbackLab, loopbackAddress } from '../machines/loopback.ts'
import { hasTool } from '../machines/packages.ts'
import type { MusterProgram } from '../machines/program.ts'
import { SLOTS_SETTINGS } from '../slots/slot-machines.ts'
import { configMaps } from './config-maps.ts'
import { createSlotSetup, type SlotSetup } from './slot-setup.ts'

export interface DemoEnvironment {
  readonly kind: 'namespaces' | 'loopback'
  readonly distribution: 'k3s' | 'etcd' | 'none'
  readonly hosts: readonly LabHost[]
  readonly notChecked: readonly string[]
  /** A client for etcd or for the Kubernetes API. */
  readonly keys: KeyValueClient
  /** The timeout of each wait. A real Kubernetes on a busy host takes minutes longer than etcd. */
  readonly timeoutMs: number
  /** Null unless the machines boot from OS slots. */
  readonly slots: SlotSetup | null
  /** Starts the machine's daemon for the first time. */
  start(host: LabHost): Promise<void>
  /** Kills everything on the machine. */
  kill(host: LabHost): Promise<void>
  /** Powers the machine on after `kill`, and starts its daemon. */
  revive(host: LabHost): Promise<void>
  cutOff(host: LabHost): Promise<void>
  heal(host: LabHost): Promise<void>
  enter(host: LabHost): string
  keep(): void
  destroy(): Promise<void>
}

export async function namespaces(
  program: MusterProgram,
  nodes: number,
  k3s: K3s | null,
  hasSlots: boolean,
): Promise<DemoEnvironment> {
  const token = await newToken(program, nodes, 'demo')
  const config =
    k3s === null
      ? configuration({ token, distribution: 'etcd', more: hasSlots ? { os: SLOTS_SETTINGS } : {} })
      : configuration({ token, distribution: 'k3s', settings: k3sSettings(k3s) })
  const ownDirectories = k3s === null ? [] : ['/etc', '/var/lib', '/var/log']
  const kubelets = k3s?.binary && k3s.hasKubelets ? withKubelets(k3s.binary) : {}
  const lab = await createLab({ name: 'demo', hosts: nodes, config, program, ownDirectories, ...kubelets })
  if (k3s?.binary === null) await installK3s(join(lab.directory, 'shared/k3s'), { version: 'v1.33.10+k3s1' })
  const hosts = [...lab.hosts]
  const slots = hasSlots ? await createSlotSetup(lab) : null
  return {
    kind: 'namespaces',
    distribution: k3s === null ? 'etcd' : 'k3s',
    hosts,
    slots,
    timeoutMs: nodes * 5_000 + (k3s === null ? 60_000 : k3s.binary === null ? 180_000 : 1_200_000),
    start: (host) => (slots === null ? host.startDaemon() : slots.machines.start(host)),
    notChecked: [
      ...(k3s === null ? [] : k3sNotChecked(k3s)),
      ...(lab.losesUnsynced ? [] : ['the loss of unsynced writes in a power cut (no loop devices)']),
    ],
    keys: k3s === null ? keyValue(() => '/run/muster.run/etcd') : configMaps,
    kill: (host) => (slots === null ? lab.powerOff(host) : slots.machines.cutPower(host)),
    revive: async (host) => {
      // Only a daemon that was booted from a slot has the lab's fake `reboot`.
      if (slots !== null) return await slots.machines.restorePower(host)
      await lab.powerOn(host)
      await host.startDaemon()
    },
    cutOff: (host) =>
      lab.cut(
        [host],
        hosts.filter((other) => other !== host),
      ),
    heal: () => lab.heal(),
    enter: (host) => lab.enter(host),
    keep: () => lab.keep(),
    destroy: async () => {
      await slots?.machines.stop()
      await lab.destroy()
    },
  }
}

function k3sSettings({ binary, hasKubelets }: K3s): Readonly<Record<string, unknown>> {
  if (binary === null) return { bin: `${SHARED_PATH}/k3s` }
  return { bin: binary, ...(hasKubelets ? { args: [DISABLE_ADD_ONS] } : withoutKubelet(binary).settings) }
}

function k3sNotChecked({ binary, hasKubelets }: K3s): string[] {
  if (binary === null)
    return ['k3s itself: the download failed, so a fake takes its place (--k3s-bin PATH takes a real one)']
  return hasKubelets
    ? ['pods, whose images would come from a registry']
    : [
        'kubelets, containers and the network of pods: servers run with --disable-agent (K3S_NODES=1 runs them)',
      ]
}

/**
 * Runs the daemons on loopback addresses. They use static peers, because loopback has no multicast, and no mesh,
 * because only root can create its interface.
 */
export async function loopback(program: MusterProgram, nodes: number): Promise<DemoEnvironment> {
  const distribution = hasTool('etcd') && hasTool('etcdctl') ? 'etcd' : 'none'
  const token = await newToken(program, nodes, 'demo')
  const peers = Array.from({ length: nodes }, (_, i) => loopbackAddress(i + 1))
  const config = configuration({
    token,
    distribution,
    vpn: { mode: 'none' },
    discovery: { mdns: false, peers },
  })
  const lab = createLoopbackLab({ name: 'demo', hosts: nodes, config, program })
  return {
    kind: 'loopback',
    distribution,
    hosts: lab.hosts,
    slots: null,
    timeoutMs: nodes * 5_000 + 60_000,
    start: (host) => host.startDaemon(),
    notChecked: [
      'WireGuard mesh and mesh addresses (vpn.mode none)',
      'discovery by mDNS (loopback has no multicast)',
      'machines with names and identities of their own',
      'cuts in the network (loopback has no cables)',
      ...(distribution === 'none' ? ['etcd (etcd-server and etcd-client are not installed)'] : []),
    ],
    keys: keyValue((host) => host.access.socket().replace(/\.sock$/, '.run/etcd')),
    kill: (host) => lab.killAll(host),
    revive: (host) => host.startDaemon(),
    cutOff: async (host) => host.pause(),
    heal: async (host) => host.resume(),
    enter: (host) => lab.enter(host),
    keep: () => lab.keep(),
    destroy: () => lab.destroy(),
  }
}
