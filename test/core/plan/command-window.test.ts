import { expect, test } from 'vitest'
import { manifestsOf } from '../../../src/core/kubernetes/settings.ts'
import { RECENT_COMMANDS_MAX } from '../../../src/core/plan/plan.ts'
import { formed, leaderOf, planIn, runCommand, sendCommand, type TestWorld } from '../harness.ts'
import { agentsOf, running } from '../k3s-harness.ts'

/** Sends the command of `muster app apply`, with its basis. */
function release(world: TestWorld, number: number) {
  const leader = leaderOf(world)
  const sha256 = manifestsOf(planIn(leader).plan.settings.k3s)[0]?.sha256 ?? null
  const file = { sha256: number.toString(16).padStart(64, '0'), url: null }
  const basis = { app: { name: 'shop', sha256 } }
  return runCommand(world, leader, { verb: 'manifest', name: 'shop', file }, { basis })
}

test.each([
  ['one after another', false],
  ['at the same time', true],
])('a cluster keeps accepting commands after three agents were removed (%s)', async (_, isAtOnce) => {
  const world = await running({ count: 7, cluster: { servers: 3 } })
  world.pass(10_000)
  const [stolen = expect.fail(), ...retired] = agentsOf(world)
  // Like three parallel `muster node remove --yes`: two arrive while the first is being committed.
  world.drop = (_from, _to, { kind }) => isAtOnce && kind === 'signed'
  const answers = retired.map(({ id }) => sendCommand(world, leaderOf(world), { verb: 'remove', node: id }))
  world.drop = () => false
  world.pass(5_000)
  expect(answers.map((answer) => answer()?.ok)).toEqual([true, true, true])
  for (const agent of retired) world.switchOff(agent)

  for (let number = 1; number <= RECENT_COMMANDS_MAX + 5; number++)
    expect(release(world, number), `release ${number}`).toMatchObject({ ok: true })
  expect(runCommand(world, leaderOf(world), { verb: 'revoke', node: stolen.id })).toMatchObject({ ok: true })
})

test('commands that arrive together after a burst has filled the command window all succeed, and add only themselves to the history', async () => {
  const world = await formed({ count: 3, cluster: { distribution: 'none' } })
  world.pass(10_000)
  const burst = (count: number) => {
    world.drop = (_from, _to, { kind }) => kind === 'signed'
    const answers = Array.from({ length: count }, (_, i) =>
      sendCommand(world, leaderOf(world), {
        verb: 'config',
        settings: { maxNodes: 10 + i },
        acceptDowntime: false,
      }),
    )
    world.drop = () => false
    world.until(() => answers.every((answer) => answer() !== undefined))
    return answers.map((answer) => answer()).filter((answer) => !answer?.ok)
  }
  for (const count of [1, RECENT_COMMANDS_MAX - 1, 10, RECENT_COMMANDS_MAX]) expect(burst(count)).toEqual([])
  expect(new Set(planIn(leaderOf(world)).plan.history.map(({ cause }) => cause))).toEqual(
    new Set(['configured']),
  )
})
