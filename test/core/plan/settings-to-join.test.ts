import { describe, expect, test } from 'vitest'
import { UPGRADE_ERROR_GRACE_MS } from '../../../src/core/base/timing.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { buildJoinSettings } from '../../../src/core/plan/settings-to-join.ts'
import { type Actor, formed, planIn, type TestWorld } from '../harness.ts'
import { configure, factsOf, orderOf, reconcile, reconcileUntil, serversOf } from '../k3s-harness.ts'

const server = (...args: string[]): Partial<KubernetesSettings> => ({
  server: { ...defaultKubernetesSettings().server, args },
})

/** Two servers are running and a third waits to join when an operator changes the settings. */
async function changed(k3s: Partial<KubernetesSettings>): Promise<{ world: TestWorld; late: Actor }> {
  const world = await formed({ count: 3, cluster: { distribution: 'k3s', k3s: defaultKubernetesSettings() } })
  const late = serversOf(world)[2]
  if (late === undefined) throw new Error('no third server')
  const unprepared = (actor: Actor) => (actor === late ? { prepared: null } : {})
  reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 2, unprepared)
  configure(world, k3s, true)
  const isOrdered = (): boolean => orderOf(late).action === 'join'
  // A pending join takes priority over the rollout.
  reconcileUntil(world, isOrdered, (actor) => (actor === late && isOrdered() ? null : {}))
  return { world, late }
}

describe('a server that joins k3s during a rollout', () => {
  test('applies a new `--disable` flag only after joining, because k3s requires that flag to match on all servers', async () => {
    const { world, late } = await changed(server('--disable', 'servicelb'))
    expect(orderOf(late)).toMatchObject({ revision: 0, settings: { server: { args: [] } } })
    expect(orderOf(late).members).toHaveLength(2)
    // The server must keep the old settings while it is an etcd learner, which lacks data that k3s reads at start-up.
    world.dispatch(late, {
      kind: 'distribution',
      observed: factsOf(world, late, { healthy: false, voter: false }),
    })
    world.pass(100)
    expect(orderOf(late).revision).toBe(0)
    reconcile(world)
    world.pass(100)
    expect(orderOf(late)).toMatchObject({ revision: 1, action: 'join' })
    // During the restart for the new settings, the server reports that it is not an etcd voter.
    world.dispatch(late, {
      kind: 'distribution',
      observed: factsOf(world, late, { healthy: false, voter: false }),
    })
    world.pass(100)
    expect(orderOf(late).revision).toBe(1)
    reconcileUntil(world, () => planIn(late).plan.datastore.members.includes(late.id))
    expect(planIn(late).plan.rollout?.moved).toContain(late.id)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
  })

  test('starts with the new settings if k3s does not require them to match on all servers', async () => {
    const { late } = await changed(server('--kubelet-arg=v=3'))
    expect(orderOf(late)).toMatchObject({ revision: 1, action: 'join' })
    expect(orderOf(late).members).toHaveLength(2)
  })

  test.each(['--secrets-encryption-provider=secretbox', '--flannel-ip-masq-disable-random-fully'])(
    'joins without the rollout’s new flag %s, which k3s requires to match on all servers',
    async (flag) => {
      expect(orderOf((await changed(server(flag))).late)).toMatchObject({ revision: 0, action: 'join' })
    },
  )

  test('starts with the existing members’ k3s version, and upgrades after it has joined', async () => {
    const { world, late } = await changed({ version: 'v1.31.2+k3s1' })
    expect(orderOf(late)).toMatchObject({ revision: 0, version: null })
    reconcileUntil(world, () => planIn(late).plan.datastore.members.includes(late.id))
    expect(orderOf(late)).toMatchObject({ revision: 1, version: 'v1.31.2+k3s1' })
  })

  test.each([
    ['keeps its newer k3s version if it has etcd data', true, { revision: 2, version: 'v1.31.2+k3s1' }],
    ['returns to the members’ k3s version if it has no etcd data', false, { revision: 0, version: null }],
  ])('%s when the settings change again during its restart', async (_, dataBegun, order) => {
    const { world, late } = await changed({ version: 'v1.31.2+k3s1' })
    reconcileUntil(world, () => orderOf(late).revision === 1)
    const facts = factsOf(world, late, { healthy: false, voter: false, ready: false, dataBegun })
    world.dispatch(late, { kind: 'distribution', observed: facts })
    configure(world, server('--kubelet-arg=v=3'), true)
    expect(orderOf(late)).toMatchObject({ ...order, action: 'join', prepare: { revision: 2 } })
  })

  test.each([
    ['does not cause the rollout to halt if k3s fails with the old settings', '--disable=x', 'running', null],
    ['does not cause the rollout to halt if k3s fails as an etcd learner', '--disable=x', 'running', 0],
    ['causes the rollout to halt if k3s fails with the new settings', '--kubelet-arg=v=3', 'halted', null],
    ['causes the rollout to halt if k3s fails after switching to new settings', '--disable=x', 'halted', 1],
  ])('%s', async (_, flag, state, revision) => {
    const { world, late } = await changed(server(flag))
    const problem = { code: 'k3s.port-taken', severity: 'error', message: 'taken', hint: 'end it' } as const
    const facts = { healthy: false, voter: false, ready: false, dataBegun: revision !== null, revision }
    for (let ms = 0; ms < 2 * UPGRADE_ERROR_GRACE_MS; ms += 5_000) {
      reconcile(world, (actor) => (actor === late ? { ...facts, problems: [problem] } : {}))
      world.pass(5_000)
    }
    expect(planIn(world.actor(0)).plan.rollout?.state).toBe(state)
  })

  test('joins with the members’ current settings if the operator corrects a mistyped k3s flag', async () => {
    const { world, late } = await changed(server('--typo'))
    const facts = factsOf(world, late, { healthy: false, voter: false, ready: false })
    world.dispatch(late, { kind: 'distribution', observed: facts })
    configure(world, server('--disable=servicelb'), true)
    world.pass(100)
    expect(orderOf(late)).toMatchObject({ revision: 0, action: 'join', prepare: { revision: 2 } })
  })

  test('joins through an already updated member if one is reachable', async () => {
    const { late } = await changed({ flannel: 'none' })
    const { plan } = planIn(late)
    const [first, second] = plan.datastore.members
    if (first === undefined || second === undefined || plan.rollout === null) throw new Error('no members')
    const onward = { ...plan, rollout: { ...plan.rollout, moved: [second] } }
    expect(buildJoinSettings(onward, () => true)).toMatchObject({
      revision: { revision: 1 },
      compatibleServers: [second],
    })
    expect(buildJoinSettings(onward, (id) => id === first)).toMatchObject({
      revision: { revision: 0 },
      compatibleServers: [first],
    })
    expect(buildJoinSettings(onward, () => false)).toMatchObject({ compatibleServers: [second] })
  })
})
