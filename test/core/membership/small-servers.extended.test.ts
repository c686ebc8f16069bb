import { describe, expect, test } from 'vitest'
import { CURRENT_CORE, coreOf } from '../../../sim/engine/releases.ts'
import type { Claim } from '../../../src/core/base/record.ts'
import { eligibleSpares } from '../../../src/core/membership/server-replacement.ts'
import { leaderOf, planIn, runCommand, statusIn, type TestWorld } from '../harness.ts'
import { factsOf, reconcile, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

const SMALL = { cpus: 4, memoryMiB: 906 }
const ENOUGH = { cpus: 2, memoryMiB: 1_966 }
const firstIs = (first: Partial<Claim>) => (index: number) => (index === 0 ? first : ENOUGH)

const isFirstServer = (world: TestWorld): boolean => serversOf(world).includes(world.actor(0))
const smallProblem = (world: TestWorld) =>
  statusIn(world, world.actor(0)).problems.find(({ code }) => code === 'servers.small')

describe('a machine below the minimum for a server', () => {
  test.each([SMALL, { cpus: 1, memoryMiB: 8_000 }])(
    'with %j becomes the agent of a new cluster',
    async (size) => {
      const world = await running({ count: 4, claim: firstIs(size) })
      expect([isFirstServer(world), smallProblem(world)]).toEqual([false, undefined])
    },
  )

  test('is the last spare', async () => {
    const world = await running({ count: 6, claim: firstIs(SMALL) })
    world.pass(10_000)
    const leader = leaderOf(world)
    const spares = eligibleSpares(leader.state, planIn(leader).plan, world.now)
    expect(spares.map(({ id }) => id === world.actor(0).id)).toEqual([false, false, true])
  })

  test('is reported if the cluster needs it as a server', async () => {
    const world = await running({ count: 3, claim: firstIs(SMALL) })
    expect(smallProblem(world)).toMatchObject({
      severity: 'warning',
      message: expect.stringContaining('host-0 has 4 cores and 906 MiB'),
    })
  })

  test('stays a server until the owner follows the hint', async () => {
    const world = await running({ count: 4, claim: firstIs({ ...SMALL, serverPreference: 'prefer' }) })
    reconcile(world)
    world.pass(60_000)
    expect(isFirstServer(world)).toBe(true)

    const commands = [...(smallProblem(world)?.hint ?? '').matchAll(/muster node (\w+) ([\w-]+)/g)]
    expect(commands.map(([, verb]) => verb)).toEqual(['promote', 'demote'])
    for (const [, verb, node = ''] of commands) {
      const command = verb === 'promote' ? ({ verb, node } as const) : ({ verb: 'demote', node } as const)
      expect(runCommand(world, leaderOf(world), command)).toMatchObject({ ok: true })
      const count = verb === 'promote' ? 4 : 3
      reconcileUntil(
        world,
        () => {
          const { act, datastore, voters } = planIn(world.actor(0)).plan
          return act === null && datastore.members.length === count && voters.length === count
        },
        (actor) => {
          // The fake etcd drops a member as soon as its removal begins.
          const { members } = factsOf(world, actor)
          const isRemoving = planIn(actor).plan.act?.kind === 'remove'
          return { members: members.filter(({ name }) => !isRemoving || name !== node) }
        },
      )
      reconcile(world)
      world.pass(10_000)
    }
    expect([isFirstServer(world), smallProblem(world)]).toEqual([false, undefined])
  })

  test.each([0, 1, 2, 3])('also becomes an agent if machine %i runs the previous release', async (old) => {
    const core = (index: number) => (index === old ? coreOf('previous') : CURRENT_CORE)
    const world = await running({ count: 4, claim: firstIs(SMALL), core })
    expect(isFirstServer(world)).toBe(false)
  })
})
