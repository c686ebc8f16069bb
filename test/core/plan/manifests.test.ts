import { describe, expect, test } from 'vitest'
import { MANIFESTS_MAX, manifestsOf } from '../../../src/core/kubernetes/settings.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { followersOf, leaderOf, patchPlan, planIn, type TestWorld } from '../harness.ts'
import { agentsOf, configure, running } from '../k3s-harness.ts'

const manifest = (name: string, digit: string) => ({ name, url: null, sha256: digit.repeat(64) })
const [SHOP, NEW_SHOP, BLOG] = [manifest('shop', '1'), manifest('shop', '2'), manifest('blog', '3')]
const WITH_SHOP = { version: 'v1.30.0+k3s1', manifests: [SHOP] }

const set = ({ name, ...file }: typeof SHOP): Command => ({ verb: 'manifest', name, file })
const planOf = (world: TestWorld) => planIn(leaderOf(world)).plan
const manifestsIn = (world: TestWorld) => manifestsOf(planOf(world).settings.k3s)

function runCommand(world: TestWorld, command: Command, at = leaderOf(world), more = {}) {
  const request = `request ${at.effects.length}`
  world.dispatch(at, { kind: 'command', request, command, who: 'root', why: null, operator: null, ...more })
  world.pass(2_000)
  return at.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
}

describe('settings updates that change only Kubernetes manifests', () => {
  test('are applied in a single-server cluster without a rollout or the disruption lock', async () => {
    const world = await running({ count: 1 }, WITH_SHOP)
    configure(world, { manifests: [NEW_SHOP] })
    expect(manifestsIn(world)).toEqual([NEW_SHOP])
    expect(planOf(world)).toMatchObject({ rollout: null, act: null })
  })

  test('are applied while a rollout of other settings is paused, and leave that rollout unchanged', async () => {
    const world = await running({ count: 3 }, WITH_SHOP)
    configure(world, { registry: true })
    runCommand(world, { verb: 'rollout', to: 'pause' })
    const { rollout, act } = planOf(world)
    expect(rollout?.state).toBe('paused')
    configure(world, { manifests: [NEW_SHOP] })
    expect(manifestsIn(world)).toEqual([NEW_SHOP])
    expect(planOf(world)).toMatchObject({ rollout, act })
  })

  test('are refused if somebody else has changed a manifest since the client read the settings', async () => {
    const world = await running({ count: 1 }, WITH_SHOP)
    const { index, plan } = planIn(leaderOf(world))
    runCommand(world, set(NEW_SHOP))
    const stale: Command = { verb: 'config', settings: { k3s: plan.settings.k3s }, acceptDowntime: true }
    expect(runCommand(world, stale, leaderOf(world), { once: { name: 'stale', index } })).toMatchObject({
      ok: false,
      message: expect.stringMatching(/changed a manifest/),
    })
    expect(manifestsIn(world)).toEqual([NEW_SHOP])
  })
})

test('on a single server, a command that changes both manifests and other Kubernetes settings is refused as a whole unless the operator accepts downtime', async () => {
  const world = await running({ count: 1 }, WITH_SHOP)
  configure(world, { manifests: [NEW_SHOP], registry: true })
  expect(manifestsIn(world)).toEqual([SHOP])
})

describe('the request with which `muster app` changes one app’s manifest', () => {
  test('can add, replace or remove the manifest, and leaves all other Kubernetes settings unchanged', async () => {
    const world = await running({ count: 1 }, WITH_SHOP)
    const { manifests: _, ...others } = planOf(world).settings.k3s ?? { manifests: [] }
    expect(runCommand(world, set(BLOG))).toMatchObject({ ok: true })
    runCommand(world, set(NEW_SHOP))
    expect(manifestsIn(world)).toEqual([NEW_SHOP, BLOG])
    for (const name of ['shop', 'blog']) runCommand(world, { verb: 'manifest', name, file: null })
    expect(planOf(world).settings.k3s).toStrictEqual(others)
    expect(planOf(world).rollout).toBeNull()
    expect(planOf(world).history.at(-1)).toMatchObject({ cause: 'manifest', by: { why: 'removed blog' } })
  })

  test('does not overwrite a concurrent change to another app’s manifest', async () => {
    const world = await running({ count: 3 }, WITH_SHOP)
    world.drop = (_from, _to, { kind }) => kind === 'offer'
    for (const [at, follower] of followersOf(world).entries())
      runCommand(world, set(at === 0 ? BLOG : NEW_SHOP), follower)
    world.drop = () => false
    world.pass(2_000)
    expect(manifestsIn(world)).toEqual([NEW_SHOP, BLOG])
  })

  test('is refused if it comes unsigned from an agent, removes a manifest that does not exist, or adds a 33rd manifest', async () => {
    const manifests = Array.from({ length: MANIFESTS_MAX }, (_, at) => manifest(`app-${at}`, '4'))
    const world = await running({ count: 4 }, { ...WITH_SHOP, manifests })
    expect(runCommand(world, set(BLOG), agentsOf(world)[0])).toMatchObject({
      ok: false,
      message: expect.stringContaining('is unsigned'),
    })
    expect(runCommand(world, { verb: 'manifest', name: 'blog', file: null })).toMatchObject({
      message: expect.stringMatching(/no manifest.*blog/),
    })
    expect(runCommand(world, set(BLOG))).toMatchObject({ message: expect.stringMatching(/at most 32/) })
    expect(manifestsIn(world)).toEqual(manifests)
  })

  test('is refused with a retryable error during a datastore restore', async () => {
    const world = await running({ count: 1 }, WITH_SHOP)
    const server = leaderOf(world)
    const { datastore } = planOf(world)
    patchPlan(server, { datastore: { ...datastore, remains: { clusterId: null, nodes: [server.id] } } })
    expect(runCommand(world, set(NEW_SHOP))).toMatchObject({ ok: false, later: true })
  })
})
