import { expect, it } from 'vitest'
import { type LabView, pathBetween } from '../../lab/machines/view.ts'
import { createCluster, startAll, untilReady, untilView } from './cluster.ts'

const MESH_PORT = 51_871

it('a cluster forms by relaying mesh traffic over TCP if a firewall blocks UDP between two servers, and switches to a direct path once UDP is allowed', async ({
  onTestFinished,
}) => {
  const { lab, host } = await createCluster({ name: 'relayed', hosts: 3, distribution: 'etcd' })
  onTestFinished(() => lab.destroy())
  const [one, two] = [host(1), host(2)]
  const rules = `table inet wall {
    chain in { type filter hook input priority 0; ip saddr ${two.address} udp dport ${MESH_PORT} drop; }
    chain out { type filter hook output priority 0; ip daddr ${two.address} udp dport ${MESH_PORT} drop; }
  }`
  expect(await one.exec(['nft', '-f', '-'], { input: rules })).toMatchObject({ exitCode: 0 })
  await startAll(lab.hosts)
  await untilReady(lab.hosts)
  const blocked = await untilView(
    lab.hosts,
    'the reason for relaying is known',
    (view) => pathBetween(view, 1, 2)?.relay?.obstacle === 'blocked',
  )
  expect(pathBetween(blocked, 1, 2)).toMatchObject({ path: 'relayed', relay: { via: null } })
  expect(pathBetween(blocked, 1, 3)?.path).toBe('direct')
  expect((await one.muster(['status'])).stdout).toMatch(/over TCP, \d+ ms, UDP blocked/)

  await one.exec(['nft', 'delete', 'table', 'inet', 'wall'])
  await untilView(
    lab.hosts,
    'all paths are direct',
    (view) =>
      view.size === 3 &&
      [...view.values()].every(({ nodes }) =>
        nodes.every(({ path }) => path === 'direct' || path === 'self'),
      ),
  )
  await untilReady(lab.hosts)
})

it('two machines that lose their direct connection relay their mesh UDP traffic through a third machine', async ({
  onTestFinished,
}) => {
  const { lab, host } = await createCluster({ name: 'apart', hosts: 3 })
  onTestFinished(() => lab.destroy())
  await startAll(lab.hosts)
  const view = await untilReady(lab.hosts)
  const [one, two] = [host(1), host(2)]
  // Send traffic, so that the daemons notice when the direct path fails.
  one.spawn(['ping', '-i', '0.5', view.get(2)?.self.address ?? ''])
  for (const [here, there] of [
    [one, two],
    [two, one],
  ] as const) {
    const input = `table inet wall { chain in { type filter hook input priority 0; ip saddr ${there.address} drop; }; }`
    expect(await here.exec(['nft', '-f', '-'], { input })).toMatchObject({ exitCode: 0 })
  }
  const isRelayed = (seen: LabView, from: number, to: number): boolean =>
    pathBetween(seen, from, to)?.relay?.via === host(3).name &&
    pathBetween(seen, from, to)?.relay?.udp === true
  await untilView(lab.hosts, 'both use the relay', (seen) => isRelayed(seen, 1, 2) && isRelayed(seen, 2, 1))
})
