import { mkdirSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { PodNetwork, readFlannelBackend } from '../../../../src/host/distribution/k3s/pod-network.ts'
import { testDirectory } from '../../../directories.ts'

it('muster reports the pod network as broken if flannel’s VXLAN interface disappears and does not return within a grace period', () => {
  const network = new PodNetwork()
  const isLostAt = (
    seconds: number,
    isPresent: boolean,
    meshInterface: string | null = 'muster0',
  ): boolean => {
    network.check('vxlan', meshInterface, seconds * 1_000, '7', isPresent)
    return network.isLost
  }
  network.reset()
  expect(isLostAt(0, false)).toBe(false)
  expect(isLostAt(600, false), 'k3s has not made it yet').toBe(false)
  expect(isLostAt(601, true)).toBe(false)
  expect(isLostAt(602, false, null)).toBe(false)
  expect(isLostAt(700, false, null), 'the mesh is away too').toBe(false)
  expect(isLostAt(701, false), 'a person may have restarted k3s').toBe(false)
  expect(isLostAt(740, false), 'flannel may be about to make it again').toBe(false)
  expect(isLostAt(750, false)).toBe(true)
  network.reset()
  expect(isLostAt(751, false)).toBe(false)
})

it('muster does not report a broken pod network if flannel has not yet created its VXLAN interface one minute after k3s starts', () => {
  const network = new PodNetwork()
  network.reset()
  network.check(null, 'muster0', 0, '7', true)
  network.check('vxlan', 'muster0', 1_000, '7', false)
  network.check('vxlan', 'muster0', 60_000, '7', false)
  expect(network.isLost).toBe(false)
})

it('if k3s was running before muster started, a missing flannel vxlan interface is reported only after about two minutes', () => {
  const lostAfter = (backend: string, seconds: number): boolean => {
    const network = new PodNetwork()
    network.check(backend, 'muster0', 0, '7', false)
    network.check(backend, 'muster0', seconds * 1_000, '7', false)
    return network.isLost
  }
  expect(lostAfter('vxlan', 60)).toBe(false)
  expect(lostAfter('vxlan', 130)).toBe(true)
  expect(lostAfter('host-gw', 130)).toBe(false)
})

it('muster reports missing flannel host-gw routes as a broken pod network only after the mesh interface was re-created', () => {
  const network = new PodNetwork()
  network.check('host-gw', 'muster0', 0, '7', true)
  network.check('host-gw', 'muster0', 60_000, '7', false)
  network.check('host-gw', 'muster0', 600_000, '7', false)
  expect(network.isLost).toBe(false)
  network.check('host-gw', 'muster0', 601_000, '8', false)
  network.check('host-gw', 'muster0', 650_000, '8', false)
  expect(network.isLost).toBe(true)
})

it('muster ignores flannel’s net-conf.json if the file predates the last start of k3s', () => {
  const directory = testDirectory()
  expect(readFlannelBackend(directory)).toBeNull()
  const [start, network] = ['kubelet.kubeconfig', 'etc/flannel/net-conf.json'].map((name) =>
    join(directory, name),
  )
  if (start === undefined || network === undefined) throw new Error('no paths')
  mkdirSync(join(directory, 'etc/flannel'), { recursive: true })
  writeFileSync(start, '')
  writeFileSync(network, '{"Network":"10.42.0.0/16","Backend":{"Type":"vxlan"}}')
  utimesSync(start, 1_000, 1_000)
  expect(readFlannelBackend(directory)).toBe('vxlan')
  utimesSync(network, 999, 999)
  expect(readFlannelBackend(directory)).toBeNull()
})
