/** Desired states, paths and Nodes for tests of the distribution. */
import { join } from 'node:path'
import { digest, nodeId } from '../../../../src/core/base/ids.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import type { DatastoreMember, KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { type K3sPaths, k3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import type { KubernetesNode } from '../../../../src/host/distribution/kubernetes/api.ts'
import type { MachineNetwork } from '../../../../src/host/distribution/kubernetes/machine/machine-network.ts'

export const member = (name: string, address: string): DatastoreMember => ({
  id: nodeId(`id-${name}`),
  name,
  address,
})

/** Builds a Node without labels, taints or annotations. */
export const plainNode = (name: string, isServer: boolean): KubernetesNode => ({
  name,
  ready: true,
  isServer,
  version: null,
  resourceVersion: null,
  isCordoned: false,
  isTerminating: false,
  finalizers: [],
  addresses: [],
  labels: {},
  annotations: {},
  taints: [],
})

export const MACHINE: MachineNetwork = {
  interface: 'muster0',
  isTunnel: true,
  mtu: 1_420,
  lanAddress: '192.168.7.4',
  outsideAddress: '192.168.7.4',
  lanInterface: 'eth0',
  ranges: [{ interface: 'eth0', cidr: '192.168.7.4/24' }],
}

export const CA_HASH = 'c4'.repeat(32)

export function k3sOrder(more: Partial<KubernetesSpec<'k3s'>> = {}): KubernetesSpec<'k3s'> {
  const settings = more.settings ?? defaultKubernetesSettings()
  const self = member('ada', '10.86.0.1')
  return {
    kind: 'k3s',
    role: 'server',
    action: 'run',
    epoch: 1,
    made: 1,
    genesis: digest('a1'.repeat(32)),
    self,
    members: [],
    servers: [self],
    clusterId: null,
    gone: [],
    evict: [],
    secret: new Uint8Array(32).fill(7),
    agentSecret: new Uint8Array(32).fill(9),
    otherSecret: null,
    otherAgentSecret: null,
    renews: true,
    settings,
    revision: 1,
    version: null,
    prepare: { revision: 1, settings },
    snapshot: null,
    source: null,
    ...more,
  }
}

export const directoriesIn = (root: string) => ({
  directory: join(root, 'state'),
  runDirectory: join(root, 'run'),
  root,
  dataDirectory: join(root, 'data'),
  binDirectory: null,
})

export const pathsIn = (root: string): K3sPaths => k3sPaths(directoriesIn(root))
