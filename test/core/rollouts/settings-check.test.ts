import { describe, expect, test } from 'vitest'
import { type KubernetesSettings, plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { type Cast, leaderOf, planIn } from '../harness.ts'
import { agentsOf, configure, running, serversOf, work, workUntil } from '../k3s-harness.ts'

const OLD_ETCD = 'v1.33.4+k3s1'
const BETWEEN = 'v1.33.10+k3s1'
const NEW_ETCD = 'v1.34.1+k3s1'

const answers = (stage: Cast): { ok: boolean; message: string; hint: string | null }[] =>
  stage.actors.flatMap(({ effects }) => effects.filter((effect) => effect.kind === 'answer'))

/** Changes the settings as an operator, and returns the response. */
function ask(stage: Cast, k3s: Partial<KubernetesSettings>) {
  const before = answers(stage).length
  configure(stage, k3s, true)
  stage.until(() => answers(stage).length > before)
  return answers(stage).at(-1)
}

const argued = (...args: string[]): Partial<KubernetesSettings> => ({
  server: { ...plainKubernetes().server, args },
})

describe('an upgrade to a k3s release with etcd 3.6', () => {
  test('requires every server to run the intermediate release that repairs the member list', async () => {
    const stage = await running({ count: 3 }, { version: OLD_ETCD })
    expect(ask(stage, { version: NEW_ETCD })).toMatchObject({
      ok: false,
      message: expect.stringContaining(`upgrade every server to ${BETWEEN} first`),
    })
    expect(ask(stage, { version: BETWEEN })).toMatchObject({ ok: true })
    const [first] = serversOf(stage).filter((server) => server !== leaderOf(stage))
    const isFirstDone = (): boolean => planIn(stage.actor(0)).plan.rollout?.moved.length === 1
    workUntil(stage, isFirstDone, (actor) => (actor === first ? {} : { prepared: 0 }))
    expect(ask(stage, { version: NEW_ETCD })).toMatchObject({ ok: false })
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
    work(stage)
    stage.pass(2_000)
    expect(ask(stage, { version: NEW_ETCD })).toMatchObject({ ok: true })
  })

  test('needs no intermediate release with an external datastore', async () => {
    const stage = await running({ count: 3 }, { version: OLD_ETCD, external: true })
    expect(ask(stage, { version: NEW_ETCD })).toMatchObject({ ok: true })
  })

  test('is refused while a powered-off server still has the old etcd', async () => {
    const stage = await running({ count: 5 }, { version: OLD_ETCD })
    const off = serversOf(stage).find((server) => server !== leaderOf(stage))
    if (off === undefined) throw new Error('there are three servers')
    stage.switchOff(off)
    stage.pass(60_000)
    work(stage, () => ({ version: BETWEEN }))
    stage.pass(2_000)
    expect(ask(stage, { version: NEW_ETCD })?.message).toContain(OLD_ETCD)
  })
})

describe('a k3s flag that is fixed at cluster creation', () => {
  test.each([
    ['--cluster-cidr=10.52.0.0/16', '--cluster-cidr'],
    ['--service-cidr=10.53.0.0/16', '--service-cidr'],
    ['--secrets-encryption', '--secrets-encryption'],
  ])('cannot be changed later: %s', async (argument, flag) => {
    const stage = await running({ count: 3 })
    const said = ask(stage, argued(argument))
    expect(said).toMatchObject({
      ok: false,
      message: expect.stringContaining(`k3s accepts ${flag} only when`),
    })
    expect(said?.hint).toContain('create a new cluster')
    expect(planIn(stage.actor(0)).plan.rollout).toBeNull()
  })

  test('does not block other changes if its value is the same but written differently', async () => {
    const stage = await running({ count: 3 }, argued('--cluster-cidr=10.52.0.0/16', '--secrets-encryption'))
    const same = [
      '--secrets-encryption=true',
      '--cluster-cidr',
      '10.52.0.0/16',
      '--service-cidr=10.43.0.0/16',
    ]
    expect(ask(stage, argued(...same, '--disable=traefik'))).toMatchObject({ ok: true })
  })

  test('can be reverted if it was changed and the servers fail with it', async () => {
    const stage = await running({ count: 5 })
    const changed = argued('--cluster-cidr=10.52.0.0/16')
    // An earlier release accepted this change, and it reached all nodes.
    for (const actor of stage.actors) {
      const { plan } = planIn(actor)
      Object.assign(plan, { settings: { ...plan.settings, k3s: { ...plainKubernetes(), ...changed } } })
    }
    work(stage)
    stage.pass(2_000)
    expect(ask(stage, argued())).toMatchObject({ ok: false })
    work(stage, (actor) => (agentsOf(stage).includes(actor) ? {} : { ready: false }))
    stage.pass(2_000)
    expect(ask(stage, argued())?.message).not.toContain('only when a cluster is created')
  })
})
