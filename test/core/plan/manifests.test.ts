import { describe, expect, test } from 'vitest'
import { MANIFESTS_MAX, manifestsOf } from '../../../src/core/kubernetes/settings.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { amend, type Cast, followersOf, leaderOf, planIn } from '../harness.ts'
import { agentsOf, configure, running } from '../k3s-harness.ts'

const manifest = (name: string, digit: string) => ({ name, url: null, sha256: digit.repeat(64) })
const [SHOP, NEW_SHOP, BLOG] = [manifest('shop', '1'), manifest('shop', '2'), manifest('blog', '3')]
const WITH_SHOP = { version: 'v1.30.0+k3s1', manifests: [SHOP] }

const set = ({ name, ...file }: typeof SHOP): Command => ({ verb: 'manifest', name, file })
const planOf = (stage: Cast) => planIn(leaderOf(stage)).plan
const manifestsIn = (stage: Cast) => manifestsOf(planOf(stage).settings.k3s)

function give(stage: Cast, command: Command, at = leaderOf(stage), more = {}) {
  const request = `request ${at.effects.length}`
  stage.tell(at, { kind: 'command', request, command, who: 'root', why: null, operator: null, ...more })
  stage.pass(2_000)
  return at.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
}

describe('settings that change only manifests', () => {
  test('need no downtime with one server, and start no rollout', async () => {
    const stage = await running({ count: 1 }, WITH_SHOP)
    configure(stage, { manifests: [NEW_SHOP] })
    expect(manifestsIn(stage)).toEqual([NEW_SHOP])
    expect(planOf(stage)).toMatchObject({ rollout: null, act: null })
  })

  test('leave a paused rollout unchanged', async () => {
    const stage = await running({ count: 3 }, WITH_SHOP)
    configure(stage, { registry: true })
    give(stage, { verb: 'rollout', to: 'pause' })
    const { rollout, act } = planOf(stage)
    expect(rollout?.state).toBe('paused')
    configure(stage, { manifests: [NEW_SHOP] })
    expect(manifestsIn(stage)).toEqual([NEW_SHOP])
    expect(planOf(stage)).toMatchObject({ rollout, act })
  })

  test('are refused if somebody has changed a manifest since they were read', async () => {
    const stage = await running({ count: 1 }, WITH_SHOP)
    const { index, plan } = planIn(leaderOf(stage))
    give(stage, set(NEW_SHOP))
    const stale: Command = { verb: 'config', settings: { k3s: plan.settings.k3s }, acceptDowntime: true }
    expect(give(stage, stale, leaderOf(stage), { once: { name: 'stale', index } })).toMatchObject({
      ok: false,
      message: 'somebody else changed a manifest in the meantime',
    })
    expect(manifestsIn(stage)).toEqual([NEW_SHOP])
  })
})

test('a manifest change combined with other settings is refused entirely on a single server without accepted downtime', async () => {
  const stage = await running({ count: 1 }, WITH_SHOP)
  configure(stage, { manifests: [NEW_SHOP], registry: true })
  expect(manifestsIn(stage)).toEqual([SHOP])
})

describe('the command that sets one manifest', () => {
  test('adds, replaces and removes the manifest without changing other settings', async () => {
    const stage = await running({ count: 1 }, WITH_SHOP)
    const { manifests: _, ...others } = planOf(stage).settings.k3s ?? { manifests: [] }
    expect(give(stage, set(BLOG))).toMatchObject({ ok: true })
    give(stage, set(NEW_SHOP))
    expect(manifestsIn(stage)).toEqual([NEW_SHOP, BLOG])
    for (const name of ['shop', 'blog']) give(stage, { verb: 'manifest', name, file: null })
    expect(planOf(stage).settings.k3s).toStrictEqual(others)
    expect(planOf(stage).rollout).toBeNull()
    expect(planOf(stage).history.at(-1)).toMatchObject({ cause: 'manifest', by: { why: 'removed blog' } })
  })

  test('keeps both changes when two operators run it concurrently', async () => {
    const stage = await running({ count: 3 }, WITH_SHOP)
    stage.drop = (_from, _to, { kind }) => kind === 'offer'
    for (const [at, follower] of followersOf(stage).entries())
      give(stage, set(at === 0 ? BLOG : NEW_SHOP), follower)
    stage.drop = () => false
    stage.pass(2_000)
    expect(manifestsIn(stage)).toEqual([NEW_SHOP, BLOG])
  })

  test('is refused on an agent, for an unknown name, and beyond the limit', async () => {
    const manifests = Array.from({ length: MANIFESTS_MAX }, (_, at) => manifest(`app-${at}`, '4'))
    const stage = await running({ count: 4 }, { ...WITH_SHOP, manifests })
    expect(give(stage, set(BLOG), agentsOf(stage)[0])).toMatchObject({ ok: false, message: expect.stringContaining('is unsigned') })
    expect(give(stage, { verb: 'manifest', name: 'blog', file: null })).toMatchObject({
      message: 'the cluster has no manifest called blog',
    })
    expect(give(stage, set(BLOG))).toMatchObject({ message: 'a cluster can have at most 32 manifests' })
    expect(manifestsIn(stage)).toEqual(manifests)
  })

  test('is deferred while a datastore restore is in progress', async () => {
    const stage = await running({ count: 1 }, WITH_SHOP)
    const server = leaderOf(stage)
    const { datastore } = planOf(stage)
    amend(server, { datastore: { ...datastore, remains: { clusterId: null, nodes: [server.id] } } })
    expect(give(stage, set(NEW_SHOP))).toMatchObject({ ok: false, later: true })
  })
})
