import { describe, expect, test } from 'vitest'
import { isInRecovery } from '../../src/core/consensus/heartbeats.ts'
import {
  announceRecovery,
  interceptRecoveryMessage,
  restrictEffectsInRecovery,
} from '../../src/core/in-recovery.ts'
import type { FallbackBoot } from '../../src/core/state.ts'
import { buildClusterEvents, PROBLEM_EVENT_DELAY_MS } from '../../src/core/status/cluster-events.ts'
import { handleSharedProblem } from '../../src/core/status/shared-problems.ts'
import { copyOf } from './detached-node.ts'
import {
  type Actor,
  followersOf,
  formed,
  leaderOf,
  planIn,
  sent,
  statusIn,
  type TestWorld,
} from './harness.ts'

/** Returns a cluster in which one server has just booted its passive slot or its recovery system. */
async function withFallbackBoot(code: FallbackBoot['code'], count = 3) {
  const slots = new Map<number, FallbackBoot>()
  const world = await formed({
    count,
    cluster: { replaceAfterMs: 120_000 },
    settings: () => ({ allowEphemeral: true }),
    fallbackBoot: (index) => slots.get(index) ?? null,
  })
  world.pass(10_000)
  const [machine, other] = followersOf(world)
  if (machine === undefined || other === undefined) throw new Error('there are no three servers')
  const { disk } = machine
  world.switchOff(machine)
  slots.set(world.actors.indexOf(machine), { code, message: 'it fell', hint: 'fix it' })
  machine.outbox.length = 0
  world.switchOn(machine)
  const repair = (): void => {
    world.switchOff(machine)
    slots.clear()
    // The recovery system changed only a copy of the state.
    if (code === 'boot.recovery') machine.disk = disk
    world.switchOn(machine)
    world.pass(60_000)
  }
  return { world, machine, other, repair }
}

const codesOn = (world: TestWorld, actor: Actor): string[] =>
  statusIn(world, actor)
    .problems.map(({ code }) => code)
    .filter((code) => /^(node|boot|leader)\./.test(code))

function eventsOn(world: TestWorld, actor: Actor): string[] {
  world.pass(PROBLEM_EVENT_DELAY_MS + 10_000)
  const { events } = buildClusterEvents(null, statusIn(world, actor), [], 1_700_000_000_000 + world.now)
  return events.map(({ event, message }) => `${event}: ${message}`)
}

describe('a machine that has booted its recovery system', async () => {
  const { world, machine, other } = await withFallbackBoot('boot.recovery')
  const leader = leaderOf(world)
  const heartbeat = sent(leader, 'lead').at(-1) ?? expect.fail('it leads')

  test('announces that state to its peers, and ignores the leader’s heartbeats', () => {
    const steps = [machine, other].map((actor) => copyOf(actor, world.now).step())
    expect(steps.map((step) => interceptRecoveryMessage(step, leader.id, heartbeat))).toEqual([true, false])
    expect(steps.map(announceRecovery)).toEqual([true, false])
  })

  test('is no longer treated as in recovery once a peer receives a message from the machine’s normal OS', () => {
    const { state, step } = copyOf(other, world.now)
    const trouble = {
      kind: 'trouble',
      problem: { code: 'boot.passive', message: 'it fell', hint: '' },
    } as const
    expect(isInRecovery(state, machine.id, world.now)).toBe(true)
    expect(interceptRecoveryMessage(step(), machine.id, trouble)).toBe(false)
    expect(isInRecovery(state, machine.id, world.now)).toBe(false)
    handleSharedProblem(step(), machine.id, trouble)
    interceptRecoveryMessage(step(), machine.id, heartbeat)
    expect(state.sharedProblems.byPeer.has(machine.id)).toBe(true)
  })

  test('writes log messages, but publishes no records to the DHT', () => {
    const effects = ['log', 'publish'].map(
      (kind) => leader.effects.find((each) => each.kind === kind) ?? expect.fail(`no ${kind}`),
    )
    expect(restrictEffectsInRecovery(machine.state, effects)).toMatchObject([{ kind: 'log' }])
  })
})

test('other members show a machine as "in recovery" from the time it boots its recovery system until it is repaired', async () => {
  const { world, machine, other, repair } = await withFallbackBoot('boot.recovery')
  expect(eventsOn(world, other)).toEqual([`problem.appeared: ${machine.claim.name} says: it fell`])
  for (const member of [leaderOf(world), other]) {
    expect(codesOn(world, member)).toEqual([`node.recovery.${machine.claim.name}`])
    const shown = statusIn(world, member).nodes.find(({ id }) => id === machine.id)
    expect(shown).toMatchObject({ alive: false, inRecovery: true })
  }
  expect(codesOn(world, machine)).toEqual(['boot.recovery'])
  repair()
  for (const member of world.actors) expect(codesOn(world, member)).toEqual([])
})

test('a machine in the recovery system is reported as unreachable once it powers off', async () => {
  const { world, machine, other } = await withFallbackBoot('boot.recovery')
  world.pass(20_000)
  world.switchOff(machine)
  world.pass(60_000)
  expect(codesOn(world, other)).toEqual([`node.silent.${machine.claim.name}`])
})

test('a server that has booted its recovery system does not vote, even if no leader can be elected without its vote', async () => {
  const { world, machine, other } = await withFallbackBoot('boot.recovery')
  world.switchOff(leaderOf(world))
  world.pass(120_000)
  expect(other.state.replication.leader).toBeNull()
  expect(new Set(machine.outbox.map(({ message }) => message.kind))).toEqual(new Set(['trouble']))
})

test('the leader replaces a server with an agent if the server stays in its recovery system', async () => {
  const { world, machine } = await withFallbackBoot('boot.recovery', 4)
  world.pass(180_000)
  const { voters } = planIn(leaderOf(world)).plan
  expect([voters.length, voters.includes(machine.id)]).toEqual([3, false])
})

test('a machine that fell back to the OS image in its passive slot stays ready, and both the machine and its peers report a problem', async () => {
  const { world, machine, other, repair } = await withFallbackBoot('boot.passive')
  expect(eventsOn(world, machine)).toEqual([`problem.appeared: ${machine.claim.name}: it fell`])
  expect(statusIn(world, machine).self.stage).toBe('ready')
  expect(codesOn(world, machine)).toEqual(['boot.passive'])
  expect(codesOn(world, other)).toEqual([`node.stopped.${machine.claim.name}`])
  repair()
  for (const member of world.actors) expect(codesOn(world, member)).toEqual([])
})
