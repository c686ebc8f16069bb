/** The serving checks on the fake k3s, which has no pod network. bad-images.test.ts runs all of them on the real k3s. */
import { expect } from 'vitest'
import { SLOTS_SETTINGS } from '../../lab/slots/slot-machines.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { itNeeds } from './tested-program.ts'
import { UpgradeSite } from './upgrade-site.ts'

itNeeds(
  ['double'],
  'an agent falls back from an image that cannot start containers, until the owner accepts it',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({
      name: 'k3s-serving',
      hosts: 2,
      more: { os: SLOTS_SETTINGS },
      settings: { agent: { args: ['--pause-image=lab/pause'] } },
    })
    const site = new UpgradeSite(cluster)
    onTestFinished(() => site.stop())
    await site.start(cluster.lab.hosts)
    const [api = expect.unreachable()] = await serversOf(cluster, site.hosts)
    const agent = site.hosts.find((host) => host !== api.host) ?? expect.unreachable()

    await site.upgrade('no-containers', '--accept-downtime', '--canary', '1')
    await site.expectFallback('no-containers', /the pod check fails: .*\/bin\/false/, 0)
    expect([...site.rebooted]).toEqual([agent.name])
    expect(await site.muster('rollout', 'status')).toContain('muster.dev/skip-checks=pod')

    const metadata = { annotations: { 'muster.dev/skip-checks': 'pod' } }
    expect((await api.call('PATCH', `/api/v1/nodes/${agent.name}`, { metadata })).status).toBe(200)
    await site.muster('rollout', 'limit', '--health-deadline', '10m', '--yes')
    await site.muster('rollout', 'resume')
    await site.until('the canary has the image', ({ rollout }) => rollout?.state === 'paused')
    expect(site.machines.running(agent)).toBe('no-containers')
    expect(await site.muster('rollout', 'status')).toContain(`checks skipped on ${agent.name}: pod`)
    expect((await api.call('GET', '/api/v1/pods')).text).not.toContain('muster-check')
  },
)
