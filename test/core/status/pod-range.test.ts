import { expect, it } from 'vitest'
import type { DistributionKind } from '../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { podRangeProblems } from '../../../src/core/status/pod-range.ts'

const warningFor = (
  machines: number,
  distribution: DistributionKind,
  ...args: string[]
): string | undefined => {
  const plain = defaultKubernetesSettings()
  const settings = { distribution, k3s: { ...plain, server: { ...plain.server, args } } }
  return podRangeProblems({ members: Array(machines), settings })[0]?.message
}

it('if the nodes have nearly used up the pod CIDR, the status warns and says how many nodes the CIDR can hold', () => {
  expect(warningFor(230, 'k3s')).toBeUndefined()
  expect(warningFor(231, 'k3s')).toContain('room for 256')
  expect(warningFor(256, 'k0s')).toContain('room for 256')
  expect(warningFor(64, 'k3s', '--cluster-cidr=2001:db8::/56,10.42.0.0/18')).toContain('room for 64')
})

it('a 900-node cluster gets no pod CIDR exhaustion warning if it has a /14 pod CIDR, uses /26 node subnets, or runs only etcd', () => {
  expect(warningFor(900, 'k3s', '--cluster-cidr=10.40.0.0/14')).toBeUndefined()
  expect(warningFor(900, 'k3s', '--kube-controller-manager-arg=node-cidr-mask-size=26')).toBeUndefined()
  expect(warningFor(900, 'etcd')).toBeUndefined()
})
