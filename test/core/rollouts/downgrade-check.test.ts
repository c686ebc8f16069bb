import { describe, expect, test } from 'vitest'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { findDowngrade } from '../../../src/core/kubernetes/version-change.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { formed, leaderOf, planIn, sendCommand, type TestWorld } from '../harness.ts'
import { reconcile, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

const [OLD, NEW, NEXT_MINOR] = ['v1.30.0+k3s1', 'v1.30.4+k3s1', 'v1.31.0+k3s1']
const binary = (letter: string): KubernetesSettings['artefacts'] => [
  { arch: 'amd64', url: null, sha256: letter.repeat(64) },
]
const UPGRADED = { version: NEW, artefacts: binary('a') }
const UNNAMED = { version: null, artefacts: [] }
const NEEDS_FLAG = { ok: false, hint: expect.stringContaining('--allow-downgrade') }

function requestChange(
  world: TestWorld,
  k3s: Partial<KubernetesSettings>,
  allowsDowngrade = false,
  why: string | null = null,
) {
  const leader = leaderOf(world)
  const before = planIn(leader).plan.settings.k3s
  if (before === null) throw new Error('it runs k3s')
  const request = `change ${world.now}`
  const command = { verb: 'config', settings: { k3s: { ...before, ...k3s } }, acceptDowntime: true } as const
  sendCommand(world, leader, allowsDowngrade ? { ...command, allowDowngrade: true } : command, {
    request,
    why,
  })
  world.pass(2_000)
  return leader.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
}

async function cluster(k3s: Partial<KubernetesSettings>): Promise<TestWorld> {
  const world = await running({ count: 3 }, k3s)
  world.pass(2_000)
  return world
}

describe('the k3s downgrade check', () => {
  test.each([
    ['a change to an older k3s patch release', { version: OLD }],
    ['a change that removes both the k3s version and the download entry from the settings', UNNAMED],
    [
      'a change to another k3s binary whose version the settings do not specify',
      { version: null, artefacts: binary('b') },
    ],
  ])('requires --allow-downgrade for %s', async (_, k3s) => {
    const world = await cluster(UPGRADED)
    expect(requestChange(world, k3s)).toMatchObject(NEEDS_FLAG)
    expect(planIn(leaderOf(world)).plan.settings.k3s).toMatchObject(UPGRADED)
    expect(requestChange(world, k3s, true)).toMatchObject({ ok: true })
  })

  test('requires --allow-downgrade for a version that is older than the k3s binary preinstalled on the machines', async () => {
    const world = await cluster(UNNAMED)
    reconcile(world, () => ({ version: NEW }))
    world.pass(2_000)
    expect(requestChange(world, { version: OLD })).toMatchObject(NEEDS_FLAG)
  })

  test('requires --allow-downgrade as soon as the first server of a new cluster runs', async () => {
    const k3s = { ...defaultKubernetesSettings(), version: NEXT_MINOR }
    const world = await formed({ count: 3, cluster: { distribution: 'k3s', k3s } })
    const starting = () => ({ healthy: false, ready: false, clusterId: null })
    reconcileUntil(world, () => world.actors.some(({ state }) => state.distribution.running), starting)
    world.pass(2_000)
    expect(requestChange(world, { version: OLD })).toMatchObject(NEEDS_FLAG)
  })

  test('lets an operator replace a requested k3s version with a lower one if no machine has begun the upgrade yet', async () => {
    const world = await cluster({ version: OLD })
    expect(requestChange(world, { version: 'v1.30.44+k3s1' })).toMatchObject({ ok: true })
    expect(requestChange(world, { version: NEW })).toMatchObject({ ok: true })
  })

  test('refuses an older minor version even with --allow-downgrade', async () => {
    const world = await cluster(UNNAMED)
    requestChange(world, { version: NEXT_MINOR })
    const first = serversOf(world).find((server) => server !== leaderOf(world))
    const isFirstDone = (): boolean => planIn(world.actor(0)).plan.rollout?.moved.length === 1
    reconcileUntil(world, isFirstDone, (actor) => (actor === first ? {} : { prepared: 0 }))
    for (const back of [{ version: OLD }, UNNAMED])
      expect(requestChange(world, back, true)).toMatchObject({
        ok: false,
        message: expect.stringContaining('older minor version'),
      })
  })
})

test.each([
  ['a downgrade', 'v1.30.4+k3s1', 'v1.30.4+k3s2', true],
  ['a downgrade', 'v1.30.4-rc1+k3s1', 'v1.30.4+k3s1', true],
  ['no downgrade', 'v1.30.4+k3s1', 'v1.30.4-rc1+k3s1', false],
  ['no downgrade', 'v1.30.10+k3s1', 'v1.30.9+k3s1', false],
  ['no downgrade', 'v1.31.0+k0s.0', 'v1.30.9+k0s.1', false],
])('the Kubernetes version check reports %s if %s replaces %s', (_, version, before, isDowngrade) => {
  expect(findDowngrade({ ...UNNAMED, version: before }, { ...UNNAMED, version }, [before]) !== null).toBe(
    isDowngrade,
  )
})

test('removing either the k3s version or the k3s download entry from the settings, but not both, does not count as a downgrade', () => {
  for (const half of [{ version: null }, { artefacts: [] }])
    expect(findDowngrade(UPGRADED, { ...UPGRADED, ...half }, [NEW])).toBeNull()
})

test('the new k3s version appears both in the reply to an upgrade request and in the cluster history', async () => {
  const world = await cluster({ version: OLD })
  expect(requestChange(world, { version: NEW })).toMatchObject({
    message: `k3s ${NEW} goes to every machine, one after another`,
  })
  reconcileUntil(world, () => planIn(leaderOf(world)).plan.rollout?.state === 'done')
  const history = buildHistory(leaderOf(world).state).map(({ text }) => text)
  expect(history).toContain(`host-0 is healthy with k3s ${NEW}`)
  expect(history.at(-1)).toBe(`the cluster has k3s ${NEW} everywhere`)
  expect(history.join()).not.toContain('settings')
})
