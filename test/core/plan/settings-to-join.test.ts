import { describe, expect, test } from 'vitest'
import { UPGRADE_ERROR_MS } from '../../../src/core/base/timing.ts'
import { type KubernetesSettings, plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { joinSettingsOf } from '../../../src/core/plan/settings-to-join.ts'
import { type Actor, type Cast, formed, planIn } from '../harness.ts'
import { configure, factsOf, orderOf, serversOf, work, workUntil } from '../k3s-harness.ts'

const server = (...args: string[]): Partial<KubernetesSettings> => ({
  server: { ...plainKubernetes().server, args },
})

/** Two servers work, a third waits to join, and a person changes settings. */
async function changed(k3s: Partial<KubernetesSettings>): Promise<{ stage: Cast; late: Actor }> {
  const stage = await formed({ count: 3, cluster: { distribution: 'k3s', k3s: plainKubernetes() } })
  const late = serversOf(stage)[2]
  if (late === undefined) throw new Error('no third server')
  const unprepared = (actor: Actor) => (actor === late ? { prepared: null } : {})
  workUntil(stage, () => planIn(stage.actor(0)).plan.datastore.members.length === 2, unprepared)
  configure(stage, k3s, true)
  const isOrdered = (): boolean => orderOf(late).action === 'join'
  // A server that waits to join comes first.
  workUntil(stage, isOrdered, (actor) => (actor === late && isOrdered() ? null : {}))
  return { stage, late }
}

describe('a server that joins k3s during a rollout', () => {
  test('begins with the settings of the members where k3s compares them, and changes when it is in', async () => {
    const { stage, late } = await changed(server('--disable', 'servicelb'))
    expect(orderOf(late)).toMatchObject({ revision: 0, settings: { server: { args: [] } } })
    expect(orderOf(late).members).toHaveLength(2)
    // Not before it votes: a learner lacks some of what k3s reads at its start.
    stage.tell(late, { kind: 'distribution', facts: factsOf(stage, late, { healthy: false, voter: false }) })
    stage.pass(100)
    expect(orderOf(late).revision).toBe(0)
    work(stage)
    stage.pass(100)
    expect(orderOf(late)).toMatchObject({ revision: 1, action: 'join' })
    // Down for the change, it does not vote.
    stage.tell(late, { kind: 'distribution', facts: factsOf(stage, late, { healthy: false, voter: false }) })
    stage.pass(100)
    expect(orderOf(late).revision).toBe(1)
    workUntil(stage, () => planIn(late).plan.datastore.members.includes(late.id))
    expect(planIn(late).plan.rollout?.moved).toContain(late.id)
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
  })

  test('begins with the newest where k3s does not compare: they may be what it needs to come in', async () => {
    const { late } = await changed(server('--kubelet-arg=v=3'))
    expect(orderOf(late)).toMatchObject({ revision: 1, action: 'join' })
    expect(orderOf(late).members).toHaveLength(2)
  })

  test.each(['--secrets-encryption-provider=secretbox', '--flannel-ip-masq-disable-random-fully'])(
    'begins without %s, which newer releases compare',
    async (flag) => {
      expect(orderOf((await changed(server(flag))).late)).toMatchObject({ revision: 0, action: 'join' })
    },
  )

  test('begins with the version of the members: a newer one compares more than they say of themselves', async () => {
    const { stage, late } = await changed({ version: 'v1.31.2+k3s1' })
    expect(orderOf(late)).toMatchObject({ revision: 0, version: null })
    workUntil(stage, () => planIn(late).plan.datastore.members.includes(late.id))
    expect(orderOf(late)).toMatchObject({ revision: 1, version: 'v1.31.2+k3s1' })
  })

  test.each([
    [
      'does not halt it by a fault of its own, for it runs none of the new settings',
      '--disable=x',
      'running',
    ],
    ['halts it where it cannot run them', '--kubelet-arg=v=3', 'halted'],
  ])('%s', async (_, flag, state) => {
    const { stage, late } = await changed(server(flag))
    const problem = { code: 'k3s.port-taken', severity: 'error', message: 'taken', hint: 'end it' } as const
    const facts = { healthy: false, voter: false, ready: false, dataBegun: false, revision: null }
    for (let ms = 0; ms < 2 * UPGRADE_ERROR_MS; ms += 5_000) {
      work(stage, (actor) => (actor === late ? { ...facts, problems: [problem] } : {}))
      stage.pass(5_000)
    }
    expect(planIn(stage.actor(0)).plan.rollout?.state).toBe(state)
  })

  test('goes through a member that has changed as soon as one has, and is there', async () => {
    const { late } = await changed({ flannel: 'none' })
    const { plan } = planIn(late)
    const [first, second] = plan.datastore.members
    if (first === undefined || second === undefined || plan.rollout === null) throw new Error('no members')
    const onward = { ...plan, rollout: { ...plan.rollout, moved: [second] } }
    expect(joinSettingsOf(onward, () => true)).toMatchObject({ revision: { revision: 1 }, through: [second] })
    expect(joinSettingsOf(onward, (id) => id === first)).toMatchObject({
      revision: { revision: 0 },
      through: [first],
    })
    expect(joinSettingsOf(onward, () => false)).toMatchObject({ through: [second] })
  })
})
