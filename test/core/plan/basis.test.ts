import { expect, test } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import type { Basis } from '../../../src/core/plan/basis.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { followersOf, leaderOf, planIn, sendCommand, type TestWorld } from '../harness.ts'
import { running } from '../k3s-harness.ts'

const SHOP = { name: 'shop', sha256: '1'.repeat(64) }
const cluster = () => running({ count: 3 }, { version: 'v1.30.0+k3s1', manifests: [{ ...SHOP, url: null }] })
const setKey = (key: string): Command => ({
  verb: 'config',
  settings: { operators: [nodeId(key)] },
  acceptDowntime: false,
})
const setApp = (name: string, digit: string): Command => ({
  verb: 'manifest',
  name,
  file: { url: null, sha256: digit.repeat(64) },
})

/** Lets all commands reach the leader before it can commit any. */
function atOnce(world: TestWorld, ...commands: [Command, Basis?][]): string[] {
  const [follower = leaderOf(world)] = followersOf(world)
  const { index } = planIn(follower)
  const before = follower.effects.length
  world.drop = (_from, _to, { kind }) => kind === 'offer'
  for (const [at, [command, basis]] of commands.entries())
    sendCommand(world, follower, command, { request: `${at}`, basis })
  world.pass(200)
  expect(planIn(leaderOf(world)).index).toBe(index)
  world.drop = () => false
  world.pass(3_000)
  return follower.effects
    .slice(before)
    .flatMap((effect) =>
      effect.kind !== 'answer' ? [] : effect.outdated ? 'outdated' : effect.ok ? 'ok' : effect.message,
    )
}

test('if two concurrent commands change the same setting from the same old value, the first succeeds and the second is refused as outdated', async () => {
  const world = await cluster()
  const basis = { settings: { operators: [] } }
  const answers = atOnce(world, [setApp('blog', '2')], [setKey('anna'), basis], [setKey('ben'), basis])
  expect(answers).toEqual(['ok', 'ok', 'outdated'])
  expect(planIn(leaderOf(world)).plan.settings.operators).toEqual(['anna'])
})

test('concurrent changes to different apps both succeed, but a second concurrent change to the same app is refused as outdated', async () => {
  const answers = atOnce(
    await cluster(),
    [setApp('shop', '2'), { app: SHOP }],
    [setApp('blog', '3'), { app: { name: 'blog', sha256: null } }],
    [setApp('shop', '4'), { app: SHOP }],
  )
  expect(answers).toEqual(['ok', 'ok', 'outdated'])
})

test('an operator’s command is refused as outdated if the client based the command on a node ID or an OS rollout that is not the current one', async () => {
  const world = await cluster()
  const { name = '', id = '' } = planIn(leaderOf(world)).plan.members[0] ?? {}
  const bases = [{ member: { name, id: 'former' } }, { osRollout: 1 }, { member: { name, id }, osRollout: 0 }]
  expect(bases.flatMap((basis) => atOnce(world, [setKey('anna'), basis]))).toEqual([
    'outdated',
    'outdated',
    'ok',
  ])
})

test('two concurrent settings changes both succeed if the clients do not state which settings version they read', async () => {
  expect(atOnce(await cluster(), [setKey('anna')], [setKey('ben')])).toEqual(['ok', 'ok'])
})
