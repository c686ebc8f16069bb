import { describe, expect, test } from 'vitest'
import {
  DISCOVERY_GRACE_MS,
  LEADER_HEARTBEAT_INTERVAL_MS,
  PROBLEM_CHECK_INTERVAL_MS,
} from '../../../src/core/base/timing.ts'
import type { Command, CommandAnswer } from '../../../src/core/plan/commands.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { type Actor, formed, leaderOf, planIn, runCommand, statusIn, type TestWorld } from '../harness.ts'

const runOnLeader = (world: TestWorld, command: Command): CommandAnswer =>
  runCommand(world, leaderOf(world), command)
const namesIn = (actor: Actor): string[] =>
  planIn(actor)
    .plan.members.map(({ name }) => name)
    .sort()

/** Returns a cluster and two powered-off nodes named rack-4, which model one machine before and after a reset. */
const withDuplicateName = (more: { readonly admission?: 'approve' } = {}): Promise<TestWorld> =>
  formed({
    count: 5,
    expect: 3,
    off: (i) => i > 2,
    cluster: { distribution: 'none', ...more },
    claim: (i) => (i > 2 ? { name: 'rack-4' } : {}),
  })

describe('node names:', () => {
  test('a removed machine that rejoins with a new node ID gets its old name back, and the history labels the old ID as "the former"', async () => {
    const world = await withDuplicateName()
    const [old, rejoined] = [world.actor(3), world.actor(4)]
    world.switchOn(old)
    world.until(() => namesIn(world.actor(0)).includes('rack-4'))
    expect(runOnLeader(world, { verb: 'remove', node: 'rack-4' }).ok).toBe(true)
    world.switchOff(old)
    world.switchOn(rejoined)
    world.until(() => namesIn(world.actor(0)).includes('rack-4'))
    expect(namesIn(world.actor(0))).toEqual(['host-0', 'host-1', 'host-2', 'rack-4'])
    const lines = buildHistory(world.actor(0).state).map(({ text }) => text)
    expect(lines).toContain(`rack-4 (the former, …${old.id.slice(-6)}) was admitted`)
    expect(lines).toContain('rack-4 was admitted')
  })

  test('`muster node revoke` finds a rejoined machine by its host name while its node name still has a temporary suffix', async () => {
    const world = await withDuplicateName()
    const [old, rejoined] = [world.actor(3), world.actor(4)]
    world.switchOn(old)
    world.until(() => namesIn(world.actor(0)).includes('rack-4'))
    world.switchOff(old)
    world.switchOn(rejoined)
    world.until(() => namesIn(world.actor(0)).some((name) => name.startsWith('rack-4-')))
    expect(runOnLeader(world, { verb: 'remove', node: 'rack-4' }).ok).toBe(true)
    expect(namesIn(world.actor(0))).not.toContain('rack-4')
    expect(runOnLeader(world, { verb: 'revoke', node: 'rack-4' })).toMatchObject({ ok: true })
    expect(planIn(world.actor(0)).plan.departed.at(-1)?.id).toBe(rejoined.id)
  })

  test('`muster node revoke` finds a removed machine by its former name or by the last six characters of its node ID', async () => {
    for (const argumentFor of [() => 'rack-4', (id: string) => `…${id.slice(-6)}`]) {
      const world = await withDuplicateName()
      const old = world.actor(3)
      world.switchOn(old)
      world.until(() => namesIn(world.actor(0)).includes('rack-4'))
      runOnLeader(world, { verb: 'remove', node: 'rack-4' })
      expect(runOnLeader(world, { verb: 'demote', node: 'rack-4' }).hint).toContain(
        `muster node revoke ${old.id}`,
      )
      expect(runOnLeader(world, { verb: 'revoke', node: argumentFor(old.id) })).toMatchObject({ ok: true })
      expect(planIn(world.actor(0)).plan.departed).toMatchObject([{ id: old.id, why: 'revoked' }])
    }
  })

  test('`muster node revoke` refuses an unknown name and suggests similar names', async () => {
    const world = await withDuplicateName()
    const answer = runOnLeader(world, { verb: 'revoke', node: 'host-9' })
    expect(answer).toMatchObject({ ok: false, message: 'no node is called host-9' })
    expect(answer.hint).toContain('did you mean host-0 or host-1 or host-2?')
  })
})

describe('an agent on which `muster reset` is run', () => {
  test('removes itself from the cluster', async () => {
    const world = await withDuplicateName()
    const agent = world.actor(3)
    world.switchOn(agent)
    world.until(() => namesIn(agent).includes('rack-4'))
    world.pass(DISCOVERY_GRACE_MS)
    world.dispatch(agent, { kind: 'leave' })
    world.until(() => !namesIn(world.actor(0)).includes('rack-4'))
    expect(buildHistory(world.actor(0).state).at(-1)?.text).toContain('muster reset on rack-4')
  })

  test('stays a member if its daemon has not finished the start-up check for cloned machines', async () => {
    const world = await withDuplicateName()
    const agent = world.actor(3)
    world.switchOn(agent)
    world.until(() => namesIn(agent).includes('rack-4'))
    world.dispatch(agent, { kind: 'leave' })
    world.pass(10_000)
    expect(namesIn(world.actor(0))).toContain('rack-4')
  })
})

describe('a fatal problem on one machine', () => {
  test('appears in the status of the other machines until the affected machine stops reporting the problem', async () => {
    const world = await withDuplicateName()
    const [first] = world.actors
    if (first === undefined) throw new Error('nobody')
    const facts = first.state.distribution
    const problem = {
      code: 'k3s.keeps-failing' as const,
      severity: 'error' as const,
      message: 'k3s cannot start: port 6443 is taken',
      hint: 'free it',
    }
    const messages = (): (string | undefined)[] =>
      world.actors
        .slice(1, 3)
        .map(
          (actor) =>
            statusIn(world, actor).problems.find(({ code }) => code === 'node.stopped.host-0')?.message,
        )
    world.dispatch(first, { kind: 'distribution', observed: { ...facts, problems: [problem] } })
    world.pass(PROBLEM_CHECK_INTERVAL_MS + LEADER_HEARTBEAT_INTERVAL_MS)
    expect(messages()).toEqual(Array(2).fill('host-0 says: k3s cannot start: port 6443 is taken'))
    world.pass(60_000)
    expect(messages()).not.toContain(undefined)
    world.dispatch(first, { kind: 'distribution', observed: facts })
    world.pass(PROBLEM_CHECK_INTERVAL_MS + LEADER_HEARTBEAT_INTERVAL_MS)
    expect(messages()).toEqual([undefined, undefined])
  })
})
