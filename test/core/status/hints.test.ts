import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  createWorld,
  followersOf,
  formed,
  leaderOf,
  planIn,
  runCommand,
  sendCommand,
  statusIn,
  type TestWorld,
} from '../harness.ts'

const findProblem = (world: TestWorld, actor: Actor, code: string) =>
  statusIn(world, actor).problems.find((problem) => problem.code === code)

/** Runs the command from a hint on a server. */
function follow(world: TestWorld, hint: string): unknown {
  const words = /`muster ([^`]+)`/.exec(hint)?.[1]?.split(' ') ?? []
  const [noun, verb, word = ''] = words
  const commands: Readonly<Record<string, Command>> = {
    'node approve': { verb: 'approve', node: word, as: words.includes('--server') ? 'server' : 'agent' },
    'token rotate': { verb: 'rotate', acceptDowntime: false },
  }
  const command = commands[`${noun} ${verb}`]
  if (command === undefined) throw new Error(`no command that this test knows: ${hint}`)
  const answer = runCommand(world, leaderOf(world), command)
  expect(answer).toMatchObject({ ok: true })
  return answer
}

const NONE = { distribution: 'none' } as const

describe('the hint in the status', () => {
  test('gives a working command to admit a node if that node awaits approval', async () => {
    const cluster = { ...NONE, admission: 'approve' } as const
    const world = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster })
    const [server, newcomer] = [world.actor(0), world.actor(3)]
    world.switchOn(newcomer)
    world.pass(60_000)
    expect(planIn(server).plan.members).toHaveLength(3)
    expect(statusIn(world, newcomer).problems).toEqual([])
    expect(statusIn(world, newcomer).cluster.state).toBe('formed')
    expect(statusIn(world, newcomer).waitingFor[0]).toContain('an operator to approve this node')
    follow(world, findProblem(world, server, 'node.pending')?.hint ?? '')
    world.until(() => statusIn(world, newcomer).self.stage === 'ready')
    expect(findProblem(world, server, 'node.pending')).toBeUndefined()
  })

  test('gives a command that makes an agent eligible for promotion if no agent may replace a failed server', async () => {
    const cluster = { ...NONE, promote: 'founders' } as const
    const world = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster })
    const lost = defined(followersOf(world)[0])
    const hint = () => findProblem(world, leaderOf(world), 'server.no-spare')?.hint
    world.switchOff(lost)
    world.until(() => hint() !== undefined)
    expect(hint()).toMatch(/server back.*add a machine/)
    world.switchOn(world.actor(3))
    world.until(() => hint()?.includes('approve host-3') === true)
    expect(follow(world, hint() ?? '')).toMatchObject({
      message: expect.stringMatching(/^host-3 may become a server now/),
    })
    world.until(() => hint() === undefined)
  })

  test('for secrets.exposed suggests rotating the token after a server is revoked, and the rotation lowers the severity to "info"', async () => {
    const world = await formed({ count: 4, cluster: NONE })
    const server = world.actors.find(
      (actor) => actor !== leaderOf(world) && planIn(actor).plan.voters.includes(actor.id),
    )
    if (server === undefined) throw new Error('nobody else serves')
    const command = { verb: 'revoke', node: server.id } as const
    sendCommand(world, leaderOf(world), command, { request: 'out' })
    world.until(() => planIn(leaderOf(world)).plan.act === null && server.state.blocked !== null)
    const exposed = findProblem(world, leaderOf(world), 'secrets.exposed')
    expect(exposed?.severity).toBe('warning')
    follow(world, exposed?.hint ?? '')
    world.pass(2_000)
    expect(findProblem(world, leaderOf(world), 'secrets.exposed')?.severity).toBe('info')
  })

  test('suggests `muster token pin` and then `muster reset` if this machine was removed from the cluster', async () => {
    const world = await formed({ count: 4, expect: 3, cluster: NONE })
    const agent = defined(world.actors.find(({ id }) => !planIn(world.actor(0)).plan.voters.includes(id)))
    follow(world, 'first `muster token rotate`')
    const command = { verb: 'remove', node: agent.id } as const
    sendCommand(world, leaderOf(world), command, { request: 'out' })
    world.until(() => agent.state.blocked !== null)
    world.pass(60_000)
    const problems = statusIn(world, agent).problems
    // The machine gets no additional hint about network connectivity.
    expect(problems.map(({ code }) => code)).toEqual(['node.removed'])
    expect(problems[0]?.hint).toMatch(/`muster token pin` prints on a server .* `muster reset`/)
  })

  test('suggests setting the same `muster.expect` everywhere if machines expect different cluster sizes', async () => {
    const world = await createWorld({ count: 3, settings: (i) => (i === 2 ? { expect: 5 } : {}) })
    world.pass(10_000)
    const wrong = world.actor(2)
    for (const actor of world.actors)
      expect(findProblem(world, actor, 'founding.expect-differs')?.hint).toContain('the same `muster.expect`')
    world.switchOff(wrong)
    Object.assign(wrong.settings, { expect: 3 })
    world.switchOn(wrong)
    world.until(() => world.actors.every((actor) => statusIn(world, actor).self.stage === 'ready'))
    for (const actor of world.actors) expect(statusIn(world, actor).problems).toEqual([])
  })

  test('suggests `muster reset` if leftover datastore data prevents bootstrap', async () => {
    let data = { ...NO_DATASTORE, dataPresent: true, dataEpoch: 1 }
    const world = await createWorld({
      count: 3,
      distribution: (i) => (i === 2 ? data : NO_DATASTORE),
      cluster: NONE,
    })
    world.pass(10_000)
    const holder = world.actor(2)
    expect(findProblem(world, world.actor(0), 'founding.datastore-found')?.hint).toContain(
      '`muster reset` there',
    )
    expect(findProblem(world, world.actor(0), 'founding.datastore-found')?.message).toContain(
      'unknown cluster on host-2',
    )
    expect(findProblem(world, holder, 'datastore.orphan')?.hint).toContain('`muster reset`')
    world.switchOff(holder)
    data = NO_DATASTORE as typeof data
    world.switchOn(holder)
    world.until(() => world.actors.every((actor) => statusIn(world, actor).self.stage === 'ready'))
    for (const actor of world.actors) expect(statusIn(world, actor).problems).toEqual([])
  })

  test('suggests powering on the unreachable servers if the cluster has lost its quorum', async () => {
    const world = await formed({ count: 3, cluster: NONE })
    const [left, ...off] = atLeast(1, world.actors)
    for (const actor of off) world.switchOff(actor)
    world.pass(30_000)
    expect(findProblem(world, left, 'leader.none')?.hint).toContain(
      'power on or reconnect the unreachable servers',
    )
    for (const actor of off) world.switchOn(actor)
    world.pass(60_000)
    expect(statusIn(world, left).problems).toEqual([])
  })

  test('suggests `muster adopt` if a member’s disk was moved to other hardware', async () => {
    const world = await formed({ count: 3, cluster: NONE })
    const moved = world.actor(1)
    world.switchOff(moved)
    if (moved.disk === null) throw new Error('no disk')
    moved.disk = { ...moved.disk, fingerprint: moved.keys.crypto.hash(Uint8Array.of(1)) as never }
    world.switchOn(moved)
    expect(findProblem(world, moved, 'state.other-machine')?.hint).toContain(
      'if the disk was moved, run `muster adopt`',
    )
    world.dispatch(moved, { kind: 'adopt' })
    world.pass(30_000)
    for (const actor of world.actors) expect(statusIn(world, actor).problems).toEqual([])
  })
})
