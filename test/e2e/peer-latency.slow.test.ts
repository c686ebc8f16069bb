import { expect, it } from 'vitest'
import { createSites } from '../../lab/machines/sites.ts'
import { pathBetween } from '../../lab/machines/view.ts'
import { createCluster, startAll, untilReady, untilView } from './cluster.ts'

it('the status shows the latency of the direct path between two nearby machines, not the latency through a distant relay', async (test) => {
  const delayMs = 60
  const sites = await createSites([
    { nat: null, delayMs, machines: [1] },
    { nat: 'port-restricted', machines: [2] },
    { nat: 'port-restricted', machines: [3] },
  ])
  const discovery = { peers: [sites.addressOf(1)] }
  const { lab } = await createCluster({ name: 'far', hosts: 3, topology: sites, discovery })
  test.onTestFinished(() => lab.destroy())
  await startAll(lab.hosts)
  await untilReady(lab.hosts)
  const view = await untilView(lab.hosts, 'the sites measure a low latency', (view) => {
    const { path, rttMs } = pathBetween(view, 2, 3) ?? {}
    return path === 'direct' && rttMs !== undefined && rttMs < delayMs
  })
  expect(pathBetween(view, 2, 1)?.rttMs).toBeGreaterThan(2 * delayMs - 20)
})

it('a machine with high latency to the other three machines stays an agent, and is named in the problem spares.far', async (test) => {
  const sites = await createSites([
    { nat: null, machines: [1, 2, 3] },
    { nat: null, delayMs: 75, machines: [4] },
  ])
  const discovery = { peers: [sites.addressOf(1)] }
  const { lab, host } = await createCluster({
    ...{ name: 'spare', hosts: 4, topology: sites, discovery },
    distribution: 'etcd',
    // A machine may join after bootstrap on a busy host, and such machines are not promoted by default.
    more: { promote: 'any' },
  })
  test.onTestFinished(() => lab.destroy())
  await startAll(lab.hosts)
  await untilReady(lab.hosts)
  const view = await untilView(lab.hosts, 'its high latency is reported', (seen) =>
    [...seen.values()].some(({ problems }) =>
      problems.some(({ code, message }) => code === 'spares.far' && message.includes(host(4).name)),
    ),
  )
  expect([...view.values()].map(({ self }) => self.role).sort()).toEqual([
    'agent',
    'server',
    'server',
    'server',
  ])
  expect(view.get(4)?.self.role).toBe('agent')
})

it('etcd starts with a longer heartbeat interval if the servers have high latency between them', async (test) => {
  const apart = (machine: number) => ({ nat: null, delayMs: 40, machines: [machine] })
  const sites = await createSites([apart(1), apart(2), apart(3)])
  const discovery = { peers: [sites.addressOf(1)] }
  const { lab } = await createCluster({
    ...{ name: 'pace', hosts: 3, topology: sites, discovery },
    distribution: 'etcd',
  })
  test.onTestFinished(() => lab.destroy())
  await startAll(lab.hosts)
  await untilReady(lab.hosts)
  for (const host of lab.hosts) {
    const { stdout } = await host.exec(['sh', '-c', 'tr "\\0" " " <"/proc/$(pgrep -xo etcd)/cmdline"'])
    expect(stdout).toContain('--heartbeat-interval=250 ')
  }
})
