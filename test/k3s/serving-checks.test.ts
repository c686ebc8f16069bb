/** Tests the pod check on an agent. test/pods/bad-images.test.ts covers the checks that need a pod network. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { SLOTS_SETTINGS } from '../../lab/slots/slot-machines.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import type { K3sMachine } from './machines.ts'
import { describeNeeds, itNeeds, testedK3s } from './tested-program.ts'
import { UpgradeSite } from './upgrade-site.ts'

describeNeeds(['node'], 'an agent with an OS image that cannot start containers', () => {
  let site: UpgradeSite
  let api: K3sMachine
  let agent: LabHost

  beforeAll(async () => {
    const cluster = await createK3sCluster({
      name: 'k3s-serving',
      hosts: 2,
      more: { os: SLOTS_SETTINGS },
      // muster checks a machine with the fake k3s only if the fake is given a pause image.
      settings: testedK3s.has.includes('fake') ? { agent: { args: ['--pause-image=lab/pause'] } } : {},
    })
    site = new UpgradeSite(cluster)
    await site.start(cluster.lab.hosts)
    api = (await serversOf(cluster, site.hosts))[0] ?? expect.unreachable()
    agent = site.hosts.find((host) => host !== api.host) ?? expect.unreachable()
  })
  afterAll(() => site?.stop())

  it('falls back to the previous OS image, and the status names the failed health check', async () => {
    const image = await site.upgrade('no-containers', '--accept-downtime', '--canary', '1')
    await site.expectFallback('no-containers', /the pod check fails: .*\/bin\/false/, 0)
    expect([...site.rebooted]).toEqual([agent.name])
    expect(await site.muster('rollout', 'status')).toContain('muster.dev/skip-checks=pod')
    await expect(site.muster('upgrade', image, '--yes')).rejects.toThrow('has already failed')
  })

  itNeeds(
    ['night'],
    'keeps that image if the Node annotation muster.dev/skip-checks=pod turns off the check that pods can start',
    async () => {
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
})
