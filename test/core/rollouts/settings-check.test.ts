import { describe, expect, test } from 'vitest'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { leaderOf, planIn, type TestWorld } from '../harness.ts'
import {
  agentsOf,
  configure,
  orderOf,
  reconcile,
  reconcileUntil,
  running,
  serversOf,
} from '../k3s-harness.ts'

const OLD_ETCD = 'v1.33.4+k3s1'
const BETWEEN = 'v1.33.10+k3s1'
const NEW_ETCD = 'v1.34.1+k3s1'

const answers = (world: TestWorld): { ok: boolean; message: string; hint: string | null }[] =>
  world.actors.flatMap(({ effects }) => effects.filter((effect) => effect.kind === 'answer'))

/** Changes the settings as an operator, and returns the response. */
function requestChange(world: TestWorld, k3s: Partial<KubernetesSettings>) {
  const before = answers(world).length
  configure(world, k3s, true)
  world.until(() => answers(world).length > before)
  return answers(world).at(-1)
}

const withArgs = (...args: string[]): Partial<KubernetesSettings> => ({
  server: { ...defaultKubernetesSettings().server, args },
})

describe('an upgrade to a k3s release with etcd 3.6', () => {
  test('is refused until every server runs an intermediate k3s release that repairs etcd’s member list', async () => {
    const world = await running({ count: 3 }, { version: OLD_ETCD })
    expect(requestChange(world, { version: NEW_ETCD })).toMatchObject({
      ok: false,
      message: expect.stringContaining(`upgrade every server to ${BETWEEN} first`),
    })
    expect(requestChange(world, { version: BETWEEN })).toMatchObject({ ok: true })
    const [first] = serversOf(world).filter((server) => server !== leaderOf(world))
    const isFirstDone = (): boolean => planIn(world.actor(0)).plan.rollout?.moved.length === 1
    reconcileUntil(world, isFirstDone, (actor) => (actor === first ? {} : { prepared: 0 }))
    expect(requestChange(world, { version: NEW_ETCD })).toMatchObject({ ok: false })
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
    reconcile(world)
    world.pass(2_000)
    expect(requestChange(world, { version: NEW_ETCD })).toMatchObject({ ok: true })
  })

  test('is accepted directly from a release with an older etcd if the cluster uses an external datastore', async () => {
    const world = await running({ count: 3 }, { version: OLD_ETCD, external: true })
    expect(requestChange(world, { version: NEW_ETCD })).toMatchObject({ ok: true })
  })

  test('is refused while a powered-off server still has the old etcd', async () => {
    const world = await running({ count: 5 }, { version: OLD_ETCD })
    const off = serversOf(world).find((server) => server !== leaderOf(world))
    if (off === undefined) throw new Error('there are three servers')
    world.switchOff(off)
    world.pass(60_000)
    reconcile(world, () => ({ version: BETWEEN }))
    world.pass(2_000)
    expect(requestChange(world, { version: NEW_ETCD })?.message).toContain(OLD_ETCD)
  })
})

describe('changing the k3s flags of an existing cluster', () => {
  test('is refused if the kubelet refuses a new argument, but not if the cluster already has that argument', async () => {
    const world = await running({ count: 3 }, withArgs('--node-taint=old'))
    expect(requestChange(world, withArgs('--node-taint=old', '--node-taint=new'))).toMatchObject({
      ok: false,
      message: expect.stringContaining('invalid taint "new"'),
    })
    expect(requestChange(world, withArgs('--disable=traefik', '--node-taint=old'))).toMatchObject({
      ok: true,
    })
  })

  test.each([
    ['--node-taint=till=only:NoSchedule', 'distribution.rules, with `role: server`'],
    ['--kubelet-arg=register-with-taints=till:NoExecute', 'distribution.rules'],
    ['--kubelet-arg=node-labels=site=a', 'distribution.rules'],
    ['--kube-controller-manager-arg=node-cidr-mask-size=22', 'create a new cluster'],
  ])('is refused if the change adds %s, which acts only when a Node registers', async (argument, hint) => {
    const world = await running({ count: 3 })
    expect(requestChange(world, withArgs(argument))).toMatchObject({
      ok: false,
      message: expect.stringContaining('first register'),
      hint: expect.stringContaining(hint),
    })
  })

  test('tells the servers until when a removed taint may still be rolled back', async () => {
    const world = await running({ count: 3 }, withArgs('--node-taint=old:NoSchedule'))
    const flags = () => world.actors.map((actor) => orderOf(actor).isRolloutUnfinished)
    requestChange(world, withArgs())
    expect(flags()).toEqual([true, true, true])

    reconcileUntil(world, () => world.actors.every((actor) => planIn(actor).plan.rollout?.state === 'done'))
    expect(flags()).toEqual([undefined, undefined, undefined])
  })

  test('may remove a taint, add a --node-label, and add a taint for a role that no machine has', async () => {
    const world = await running({ count: 3 }, withArgs('--node-taint=old:NoSchedule'))
    const agent = { ...defaultKubernetesSettings().agent, args: ['--node-taint=till:NoSchedule'] }
    expect(requestChange(world, { ...withArgs('--node-label=site=a'), agent })).toMatchObject({ ok: true })
  })

  test.each([
    ['--cluster-cidr=10.52.0.0/16', '--cluster-cidr'],
    ['--service-cidr=10.53.0.0/16', '--service-cidr'],
    ['--secrets-encryption', '--secrets-encryption'],
  ])(
    'is refused if the change adds %s, which k3s accepts only at cluster creation',
    async (argument, flag) => {
      const world = await running({ count: 3 })
      const reply = requestChange(world, withArgs(argument))
      expect(reply).toMatchObject({
        ok: false,
        message: expect.stringContaining(`k3s accepts ${flag} only when`),
      })
      expect(reply?.hint).toContain('create a new cluster')
      expect(planIn(world.actor(0)).plan.rollout).toBeNull()
    },
  )

  test('is allowed if an immutable flag only changes notation, such as from `--cluster-cidr=X` to `--cluster-cidr X`', async () => {
    const world = await running({ count: 3 }, withArgs('--cluster-cidr=10.52.0.0/16', '--secrets-encryption'))
    const same = [
      '--secrets-encryption=true',
      '--cluster-cidr',
      '10.52.0.0/16',
      '--service-cidr=10.43.0.0/16',
    ]
    expect(requestChange(world, withArgs(...same, '--disable=traefik'))).toMatchObject({ ok: true })
  })

  test('may reset --cluster-cidr to the default only if an earlier change of --cluster-cidr has left the servers not ready', async () => {
    const world = await running({ count: 5 })
    const changed = withArgs('--cluster-cidr=10.52.0.0/16')
    // Simulate a cluster in which an older muster release has applied this change to all nodes.
    for (const actor of world.actors) {
      const { plan } = planIn(actor)
      Object.assign(plan, {
        settings: { ...plan.settings, k3s: { ...defaultKubernetesSettings(), ...changed } },
      })
    }
    reconcile(world)
    world.pass(2_000)
    expect(requestChange(world, withArgs())).toMatchObject({
      ok: false,
      message: expect.stringContaining('k3s accepts --cluster-cidr only when'),
    })
    reconcile(world, (actor) => (agentsOf(world).includes(actor) ? {} : { ready: false }))
    world.pass(2_000)
    expect(requestChange(world, withArgs())).toMatchObject({ ok: true })
  })
})
