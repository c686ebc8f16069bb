import { expect, test } from 'vitest'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { kubernetesChangeError } from '../../src/core/plan/revisions.ts'
import { planIn } from './harness.ts'
import { agentsOf, orderOf, running, serversOf } from './k3s-harness.ts'

const K0S = {
  distribution: 'k0s',
  k3s: { ...defaultKubernetesSettings(), version: 'v1.36.1+k0s.0' },
} as const

test('a five-machine k0s cluster forms a three-member datastore, and gives its agents the join secret but not the server secret', async () => {
  const world = await running({ count: 5, cluster: K0S })
  const [server] = serversOf(world)
  const [agent] = agentsOf(world)
  if (server === undefined || agent === undefined) throw new Error('there are servers and agents')
  expect(new Set(world.actors.map((actor) => orderOf(actor).kind))).toEqual(new Set(['k0s']))
  expect(planIn(server).plan.datastore.members).toHaveLength(3)
  expect(orderOf(server)).toMatchObject({ role: 'server', action: 'run' })
  expect(orderOf(agent)).toMatchObject({ role: 'agent', action: 'run', secret: null })
  expect(orderOf(agent).agentSecret).toEqual(orderOf(server).agentSecret)
})

test('a k0s cluster rejects a k3s version, and a k0s version that skips a minor release', async () => {
  const { plan } = planIn((await running({ count: 3, cluster: K0S })).actor(0))
  const errorOf = (version: string): string | null =>
    kubernetesChangeError(plan, {
      settings: { ...defaultKubernetesSettings(), version },
      acceptDowntime: false,
    })
  expect(errorOf('v1.36.2+k3s1')).toMatch(/v1\.36\.2\+k3s1.* not .*k0s/)
  expect(errorOf('v1.36.2+k0s.0')).toBeNull()
  expect(errorOf('v1.38.0+k0s.0')).toContain('skips a minor version')
})
