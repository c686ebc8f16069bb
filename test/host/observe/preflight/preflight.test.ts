/** Tests machines that get their network only after the first check, such as from a slow DHCP server. */
import { networkInterfaces } from 'node:os'
import { expect, it } from 'vitest'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../../../src/core/base/settings.ts'
import { blocksBootstrap } from '../../../../src/core/bootstrap/refusal.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { startPreflight } from '../../../../src/host/observe/preflight/preflight.ts'
import { eventually } from '../../../eventually.ts'

const PEER = nodeId('12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8')

/**
 * Sets up a machine that has no network at the first check.
 * @param podRange the pod CIDR
 * @param meshRange the mesh CIDR, or null before bootstrap
 */
function lateMachine(podRange: string, meshRange: string | null = null) {
  const told: (readonly string[])[] = []
  let routes = 'none'
  const cluster: ClusterSettings = {
    ...CLUSTER,
    maxNodes: 10,
    vpnMode: 'none',
    distribution: 'k3s',
    k3s: {
      ...defaultKubernetesSettings(),
      server: { ...defaultKubernetesSettings().server, args: [`--cluster-cidr=${podRange}`] },
    },
  }
  const preflight = startPreflight({
    config: {
      cluster,
      etcd: [],
      k3s: { dataDirectory: null },
      stateDirectory: '/',
      // Loopback substitutes for the mesh interface, because it is up and has an address.
      interfaceName: 'lo',
      meshPort: 51_871,
      mayServe: true,
      root: '/nowhere',
    },
    initialResult: { problems: [], routes },
    status: () => {
      throw new Error('nobody asks')
    },
    plannedSettings: () =>
      meshRange === null ? null : { ...cluster, vpnMode: 'wireguard', vpnCidr: meshRange },
    memberAddresses: () => [],
    traffic: async () => [],
    onProblems: (codes) => told.push(codes),
    log: () => undefined,
    routes: () => routes,
  })
  const holds = (): boolean | undefined => told.at(-1)?.some(blocksBootstrap)
  return { preflight, told, holds, getNetwork: () => (routes = 'one') }
}

const ownRange = (): string =>
  Object.values(networkInterfaces())
    .flat()
    .find((info) => info?.family === 'IPv4' && !info.internal)?.cidr ?? ''

it('a machine reports k3s.range-overlap and does not bootstrap if a LAN that overlaps the pod CIDR comes up after muster has started', {
  tags: ['network'],
}, async () => {
  const { preflight, told, holds, getNetwork } = lateMachine(ownRange())
  getNetwork()
  preflight.connected(PEER, [])
  expect(holds()).toBe(true)
  await eventually(() => expect(told.at(-1)).toEqual(['k3s.range-overlap']))
  expect(preflight.problems()).toMatchObject([{ code: 'k3s.range-overlap' }])
})

it('bootstrap waits for the preflight checks to examine a LAN that came up after muster had started', async () => {
  const { preflight, told, holds, getNetwork } = lateMachine('198.18.0.0/24')
  preflight.connected(PEER, [])
  expect(told).toEqual([])
  getNetwork()
  preflight.connected(PEER, [])
  expect(holds()).toBe(true)
  await eventually(() => expect(holds()).toBe(false))
})

it('a running member reports a problem if a newly added local network overlaps the mesh CIDR', {
  tags: ['network', 'iproute2'],
}, async () => {
  const { preflight, told, getNetwork } = lateMachine('198.18.0.0/24', ownRange())
  expect(preflight.problems()).toEqual([])
  getNetwork()
  preflight.connected(PEER, [])
  await eventually(() => expect(preflight.problems()).toMatchObject([{ code: 'mesh.range-taken' }]))
  expect(told).toEqual([])
})
