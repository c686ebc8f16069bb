import { describe, expect, test } from 'vitest'
import { OS_ROLLOUT_STEP_TIMEOUT_MS, UPGRADE_ERROR_GRACE_MS } from '../../src/core/base/timing.ts'
import { isProposed } from '../../src/core/consensus/replication.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../src/core/plan/os.ts'
import { atLeast, defined } from '../defined.ts'
import { type Actor, followersOf, leaderOf, planIn, sendCommand, statusIn } from './harness.ts'
import { configure } from './k3s-harness.ts'
import {
  answerTo,
  command,
  k3sSlotCluster,
  OLD,
  osIn,
  powerOn,
  reportSlots,
  type SlotWorld,
  slotCluster,
  upgrade,
  upgrading,
} from './os-harness.ts'

const LOST_MS = OS_ROLLOUT_STEP_TIMEOUT_MS + DEFAULT_ROLLOUT_POLICY.healthDeadlineMs + 60_000

const steer = (world: SlotWorld, to: 'pause' | 'resume' | 'rollback'): string =>
  command(world, leaderOf(world), { verb: 'rollout', to })

const actorOf = (world: SlotWorld, id: string | undefined): Actor =>
  defined(world.actors.find((one) => one.id === id))

describe('an agent that does not come back from its reboot in an OS rollout', () => {
  test('causes the rollout to halt, and a rollback is refused until an operator runs `muster lock break`', async () => {
    const world = await upgrading({ count: 5 })
    world.reconcileUntil(() => (osIn(world)?.under.length ?? 0) > 0)
    const { node, attempt = 0 } = osIn(world)?.under[0] ?? {}
    const agent = actorOf(world, node)
    world.switchOff(agent)
    world.pass(LOST_MS)
    const server = leaderOf(world)
    const breakCommand = `\`muster lock break ${attempt}\``
    const { problems, turns } = statusIn(world, server)
    expect(problems.find(({ code }) => code === 'os.halted')?.hint).toContain(breakCommand)
    expect(turns).toMatchObject([{ kind: 'reboot', node: agent.claim.name, attempt }])
    expect(steer(world, 'rollback')).toContain(breakCommand)
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    expect(answerTo(world, server, guarded).hint).toContain(breakCommand)
    expect(command(world, server, { verb: 'act-break', attempt })).toBe('ok')
    expect(osIn(world)).toMatchObject({ state: 'halted', under: [] })
    expect(command(world, server, { verb: 'act-break', attempt })).toMatch(/not held/)
    expect(steer(world, 'rollback')).toBe('ok')
    world.reconcileUntil(() => osIn(world)?.moved.length === 4)

    powerOn(world, agent)
    world.reconcileUntil(() => osIn(world)?.moved.length === 5)
  })
})

describe('an OS rollout that every machine has finished', () => {
  test.for(['pause', 'resume'] as const)('is not changed by `%s`', async (to) => {
    const world = await upgrading({ count: 3 })
    world.reconcileUntil(() => osIn(world)?.moved.length === 3)
    const { plan } = planIn(leaderOf(world))

    expect(steer(world, to)).toBe('the rollout has already ended, so nothing was changed')
    expect(planIn(leaderOf(world)).plan).toEqual(plan)
    expect(statusIn(world, leaderOf(world)).rollout?.state).toBe('done')
  })

  test('is not reopened by a pause that arrives while its last step is being committed', async () => {
    const world = await upgrading({ count: 3 })
    world.reconcileUntil(() => osIn(world)?.moved.length === 2 && planIn(leaderOf(world)).plan.act !== null)
    const isEnding = ({ state }: Actor): boolean => isProposed(state, ({ kind }) => kind === 'landed')
    world.drop = (from) => isEnding(from)
    world.reconcileUntil(() => world.actors.some(isEnding))

    const answer = sendCommand(world, leaderOf(world), { verb: 'rollout', to: 'pause' })
    world.drop = () => false
    world.until(() => answer() !== undefined)
    expect(answer()?.message).toContain('has already ended')
    expect(osIn(world)?.state).toBe('running')
  })
})

describe('a paused OS rollout', () => {
  test('changes to "halted" and shows the boot failure if a machine falls back to its previous image', async () => {
    const world = await slotCluster({ count: 5 })
    world.bad.set('panics-1', 'it died')
    upgrade(world, leaderOf(world), 'panics-1')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act !== null)
    expect(steer(world, 'pause')).toBe('ok')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act === null)
    expect(osIn(world)).toMatchObject({
      state: 'halted',
      reason: expect.stringMatching(/^host-\d: it died$/),
    })
    const { problems } = statusIn(world, leaderOf(world))
    expect(problems).toMatchObject([{ code: 'os.halted', message: expect.stringContaining('it died') }])
    expect(planIn(leaderOf(world)).plan.history.at(-1)?.cause).toBe('fell-back')
  })
})

describe.for(['pause', 'abort'] as const)(
  'after `muster rollout %s`, an agent that went down during its OS upgrade',
  (to) => {
    test('is reported in the status of every running machine, with a hint to run `muster lock break`', async () => {
      const world = await upgrading({ count: 5 }, { canary: 1 })
      world.reconcileUntil(() => world.boots.length === 1)
      const { node, attempt } = osIn(world)?.under[0] ?? {}
      world.switchOff(actorOf(world, node))
      expect(command(world, leaderOf(world), { verb: 'rollout', to })).toBe('ok')
      world.pass(LOST_MS)
      for (const server of world.actors.filter(({ isOn }) => isOn)) {
        const hints = statusIn(world, server).problems.map(({ hint }) => hint)
        expect(hints.join()).toContain(`\`muster lock break ${attempt}\``)
      }
    })
  },
)

describe('an agent that cannot reach the cluster after booting a new OS image', () => {
  test('falls back to its previous image when the trial boot times out, and reports the reason', async () => {
    const world = await upgrading({ count: 5 }, { canary: 1 })
    world.reconcileUntil(() => world.boots.length === 1)
    const agent = actorOf(world, osIn(world)?.under[0]?.node)
    world.isolate(agent)
    world.reconcileUntil(() => world.boots.length === 2)
    expect(world.slots.get(agent)?.facts.booted.digest).toBe(OLD)
    world.rejoin(agent)
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(osIn(world)).toMatchObject({
      under: [],
      reason: expect.stringMatching(/it reaches no other machine$/),
    })
  })
})

/** An operator has ended the rollout step of a machine that is unhealthy in its trial boot. */
async function endedOnTrial(role: 'server' | 'agent') {
  const world = await slotCluster({ count: 5 })
  upgrade(world, leaderOf(world), 'sick-1', { canary: role === 'agent' ? 1 : 0 })
  world.reconcileUntil(() => world.boots.length === 1)
  const { act, os } = planIn(leaderOf(world)).plan
  const { node, attempt = 0 } = (role === 'server' ? act : os?.under[0]) ?? {}
  const unhealthy = actorOf(world, node)
  const slot = defined(world.slots.get(unhealthy))
  slot.facts = { ...slot.facts, failedCheck: 'a check fails' }
  world.dispatch(unhealthy, { kind: 'os', observed: slot.facts })
  expect(command(world, leaderOf(world), { verb: 'act-break', attempt })).toBe('ok')
  return { world, unhealthy, slot }
}

describe.for(['server', 'agent'] as const)('an unhealthy %s in a trial boot', (role) => {
  test('returns to its previous image if an operator cancels the machine’s upgrade and then starts a rollback', async () => {
    const { world, unhealthy, slot } = await endedOnTrial(role)
    expect(steer(world, 'rollback')).toBe('ok')
    world.reconcileUntil(() => world.boots.length === 2)
    expect(slot.facts.booted.digest).toBe(OLD)
    world.dispatch(unhealthy, { kind: 'os', observed: { ...slot.facts, failedCheck: null } })
    world.reconcileUntil(() => osIn(world)?.moved.length === 5)
    expect(osIn(world)?.state).toBe('running')
  })
})

describe('a machine that stays unhealthy in a trial boot after an operator cancelled its upgrade', () => {
  test('falls back to its previous image when the OS rollout is resumed', async () => {
    const { world, unhealthy, slot } = await endedOnTrial('server')
    expect(steer(world, 'resume')).toBe('ok')
    world.reconcileUntil(() => slot.facts.booted.digest === OLD)
    slot.facts = { ...slot.facts, failedCheck: null }
    world.dispatch(unhealthy, { kind: 'os', observed: slot.facts })
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(osIn(world)?.failed).toMatchObject([
      { node: unhealthy.id, reason: expect.stringMatching(/a check fails/) },
    ])
  })

  test('returns to its previous image and then upgrades normally if an operator rolls out a different image', async () => {
    const { world, unhealthy, slot } = await endedOnTrial('server')
    expect(upgrade(world, leaderOf(world), 'good-2')).toBe('ok')
    world.reconcileUntil(() => slot.facts.booted.digest === OLD)
    slot.facts = { ...slot.facts, failedCheck: null }
    world.dispatch(unhealthy, { kind: 'os', observed: slot.facts })
    world.reconcileUntil(() => osIn(world)?.moved.length === 5)
    expect(slot.facts.booted.digest).toBe('good-2')
  })
})

describe('an unhealthy server that never booted the new OS image', () => {
  test('does not delay the OS rollback of agents', async () => {
    const world = await upgrading({ count: 5 }, { canary: 2 })
    world.reconcileUntil(() => osIn(world)?.state === 'paused')
    const [agent, next] = atLeast(1, world.boots)
    const server = actorOf(world, leaderOf(world).id)
    reportSlots(world, server, { failedCheck: 'a check fails', isReversible: true })
    world.pass(3_000)
    expect(steer(world, 'rollback')).toBe('ok')
    world.reconcileUntil(() => osIn(world)?.under.length === 1)
    const shown = statusIn(world, server).rollout?.nodes.find(({ name }) => name === next?.claim.name)
    expect(shown?.detail).toBe(`can roll back, and waits for ${agent.claim.name}`)
    world.reconcileUntil(() => osIn(world)?.moved.length === 4)
    expect(world.slots.get(agent)?.facts.booted.digest).toBe(OLD)
    expect(world.boots).toEqual([agent, next, agent, next])
  })
})

describe('an OS rollout in which a server falls back to its previous image', () => {
  test('halts with the boot failure as the reason, not with a health check that was already failing before the rollout', async () => {
    const world = await slotCluster({ count: 5 })
    for (const [actor, slot] of world.slots) {
      slot.facts = { ...slot.facts, failedCheck: 'a check fails' }
      world.dispatch(actor, { kind: 'os', observed: slot.facts })
    }
    world.bad.set('panics-1', 'it died')
    upgrade(world, leaderOf(world), 'panics-1')
    world.reconcileUntil(() => world.boots.length === 1)
    const began = world.now
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(world.now - began).toBeLessThan(2 * UPGRADE_ERROR_GRACE_MS)
    expect(osIn(world)?.reason).toMatch(/^host-\d: it died$/)
    const shown = statusIn(world, leaderOf(world)).rollout?.nodes.filter(({ state }) => state === 'changing')
    expect(shown?.map(({ detail }) => detail)).toEqual(['it died'])
  })
})

describe.for(['server', 'agent'] as const)('if one %s always fails to boot the new OS image,', (role) => {
  test('the first resume retries that machine, and the second upgrades the other machines of the same role first', async () => {
    const world = await slotCluster({ count: 9, cluster: { servers: 5 } })
    const { members } = planIn(leaderOf(world)).plan
    const kind = members.filter((member) => member.role === role && member.id !== leaderOf(world).id)
    world.undrainable.set(actorOf(world, kind[0]?.id), 'no driver')
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    const moved = osIn(world)?.moved
    expect(steer(world, 'resume')).toBe('ok')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(osIn(world)?.moved).toEqual(moved)
    expect(steer(world, 'resume')).toBe('ok')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(kind.filter(({ id }) => osIn(world)?.moved.includes(id) !== true)).toEqual([kind[0]])
  })
})

describe('if an OS rollout halts because its canary machine has gone down,', () => {
  test('one `muster rollout resume` is enough to upgrade all other machines after the canary has come back healthy', async () => {
    const world = await upgrading({ count: 5 }, { canary: 1 })
    world.reconcileUntil(() => world.boots.length === 1)
    const canary = actorOf(world, world.boots[0]?.id)
    world.switchOff(canary)
    world.pass(LOST_MS)
    expect(osIn(world)?.state).toBe('halted')
    powerOn(world, canary)
    world.reconcileUntil(() => osIn(world)?.moved.length === 1)
    expect(steer(world, 'resume')).toBe('ok')
    world.reconcileUntil(() => osIn(world)?.moved.length === 5)
  })
})

describe('an OS rollout that halted because the last machine to upgrade went down', () => {
  test('completes automatically when that machine comes back healthy', async () => {
    const world = await upgrading({ count: 5 })
    world.reconcileUntil(() => world.boots.length === 5)
    const last = actorOf(world, osIn(world)?.under[0]?.node)
    world.switchOff(last)
    world.pass(LOST_MS)
    expect(osIn(world)?.state).toBe('halted')
    powerOn(world, last)
    world.reconcileUntil(() => osIn(world)?.moved.length === 5)
    expect(statusIn(world, leaderOf(world))).toMatchObject({ rollout: { state: 'done' }, problems: [] })
  })
})

describe('a halted OS rollout', () => {
  test('is shown as done, with no problems, after an operator removes the only machine that was not yet upgraded', async () => {
    const world = await upgrading({ count: 5 })
    world.reconcileUntil(() => world.boots.length === 5)
    const last = actorOf(world, osIn(world)?.under[0]?.node)
    world.switchOff(last)
    world.pass(LOST_MS)
    expect(osIn(world)?.state).toBe('halted')
    expect(command(world, leaderOf(world), { verb: 'remove', node: last.id })).toBe('ok')
    expect(statusIn(world, leaderOf(world))).toMatchObject({ rollout: { state: 'done' }, problems: [] })
  })
})

describe('in an OS rollout, a server without A/B slots', () => {
  test('is not counted among the nodes that are left to upgrade', async () => {
    const world = await slotCluster({ count: 5 })
    const without = defined(followersOf(world)[0])
    world.dispatch(without, { kind: 'os', observed: null })
    upgrade(world, leaderOf(world), 'good-1', { canary: 1 })
    world.reconcileUntil(() => osIn(world)?.state === 'paused')
    const { problems } = statusIn(world, leaderOf(world))
    expect(problems).toMatchObject([
      { code: 'os.paused', message: expect.stringMatching(/3 nodes are left/) },
    ])
  })

  test('is not shown in the status as holding up the agents’ upgrades', async () => {
    const world = await slotCluster({ count: 5 })
    const without = defined(followersOf(world)[0])
    world.dispatch(without, { kind: 'os', observed: null })
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => osIn(world)?.under.length === 1)
    const waiting = statusIn(world, leaderOf(world)).rollout?.nodes.filter(({ state }) => state === 'waiting')
    expect(waiting?.map(({ detail }) => detail)).toEqual([
      expect.stringMatching(/^has the image, and waits for host-\d$/),
    ])
  })
})

describe('an OS rollout that upgrades agents in parallel', () => {
  test('lets a server start a guarded command before all agents have upgraded', async () => {
    const world = await upgrading({ count: 9, cluster: { servers: 3 } }, { maxUnavailable: 2 })
    world.reconcileUntil(() => osIn(world)?.under.length === 2)
    const server = defined(followersOf(world)[0])
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    world.reconcileUntil(() => command(world, server, guarded) === 'ok')
    expect(osIn(world)?.moved.length).toBeLessThan(9)
  })

  test('shows in the status that the remaining agents are waiting for a server to run its guarded command', async () => {
    const world = await upgrading({ count: 9, cluster: { servers: 3 } }, { maxUnavailable: 2 })
    world.reconcileUntil(() => osIn(world)?.under.length === 2)
    const [server] = atLeast(1, followersOf(world))
    const leader = leaderOf(world)
    const agent = defined(world.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id)))
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    const expectedDetail = `has the image, and waits for ${server.claim.name} to run its command`
    world.reconcileUntil(() => {
      command(world, server, guarded)
      return [leader, server, agent].every((actor) =>
        statusIn(world, actor).rollout?.nodes.some(({ detail }) => detail === expectedDetail),
      )
    })
  })
})

describe('a slow OS upgrade on one agent', () => {
  test('does not prevent the promotion of another agent to replace a dead server', async () => {
    const world = await slotCluster({ count: 5, cluster: { replaceAfterMs: 60_000, promote: 'any' } })
    const voters = () => planIn(leaderOf(world)).plan.voters
    upgrade(world, leaderOf(world), 'good-1')
    for (const actor of world.actors) if (!voters().includes(actor.id)) world.ignoresReboot.add(actor)
    world.reconcileUntil(() => osIn(world)?.under.length === 1)
    const leader = leaderOf(world)
    const dead = defined(world.actors.find((actor) => actor !== leader && voters().includes(actor.id)))
    world.switchOff(dead)
    world.reconcileUntil(() => voters().length === 3 && !voters().includes(dead.id))
    expect(osIn(world)?.under).toHaveLength(1)
  })
})

describe.for(['server', 'agent'] as const)(
  'if an OS rollout halts because the %s being upgraded has gone down,',
  (role) => {
    test('resuming the rollout gives that machine another 30 minutes to come back', async () => {
      const world = await upgrading({ count: 5 })
      const currentStep = () => (role === 'server' ? planIn(leaderOf(world)).plan.act : osIn(world)?.under[0])
      world.reconcileUntil(() => currentStep() != null)
      const lost = actorOf(world, currentStep()?.node)
      world.switchOff(lost)
      world.pass(2 * LOST_MS)
      expect(osIn(world)?.state).toBe('halted')
      expect(steer(world, 'resume')).toBe('ok')
      world.pass(LOST_MS - 2 * 60_000)
      expect(osIn(world)?.state).toBe('running')
      world.pass(2 * 60_000)
      expect(osIn(world)).toMatchObject({
        state: 'halted',
        reason: expect.stringMatching(/silent for 30 min/),
      })
      expect(steer(world, 'resume')).toBe('ok')
      powerOn(world, lost)
      world.reconcileUntil(() => osIn(world)?.moved.length === 5)
    })
  },
)

describe('an OS rollout in a cluster that has shrunk from three servers to two', () => {
  test('waits and suggests --accept-downtime, and continues once an operator accepts downtime', async () => {
    const world = await upgrading({ count: 3 }, { canary: 1 })
    world.reconcileUntil(() => osIn(world)?.state === 'paused')
    const leader = leaderOf(world)
    const gone = defined(world.actors.find((actor) => actor !== leader && !world.boots.includes(actor)))
    expect(command(world, leader, { verb: 'remove', node: gone.id })).toBe('ok')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.voters.length === 2)
    expect(steer(world, 'resume')).toBe('ok')
    world.pass(60_000)
    const waiting = statusIn(world, leaderOf(world)).rollout?.nodes.find(({ state }) => state === 'waiting')
    expect(waiting?.detail).toMatch(/with 2 servers .* \(`muster rollout limit --accept-downtime`\)$/)
    const limits = { acceptDowntime: true }
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'limit', limits })).toBe('ok')
    // There is no leader while one of two servers is down.
    world.reconcileUntil(() => planIn(leader).plan.os?.moved.length === 2)
  })
})

describe('while k3s settings and an OS image are both being rolled out,', () => {
  test('`muster rollout pause` and `muster rollout abort` affect the OS rollout only if `--os` is given', async () => {
    const world = await k3sSlotCluster(3)
    const server = leaderOf(world)
    upgrade(world, server, 'good-1')
    configure(world, { version: 'v1.31.0+k3s1' })
    const states = () => {
      const { os, rollout } = planIn(server).plan
      return [os?.state, rollout?.state]
    }
    expect(states()).toEqual(['running', 'running'])
    expect(answerTo(world, server, { verb: 'rollout', to: 'abort' })).toMatchObject({
      ok: false,
      hint: expect.stringContaining('`--os`'),
    })
    expect(command(world, server, { verb: 'rollout', to: 'pause', kind: 'os' })).toBe('ok')
    expect(states()).toEqual(['paused', 'running'])
    const { problems, rollout, beside } = statusIn(world, server)
    expect(problems.find(({ code }) => code === 'os.paused')?.hint).toContain('`muster rollout resume --os`')
    expect([rollout?.kind, beside?.kind, beside?.state]).toEqual(['distribution', 'os', 'paused'])
    expect(command(world, server, { verb: 'rollout', to: 'pause' })).toBe('ok')
    expect(command(world, server, { verb: 'rollout', to: 'abort', kind: 'os' })).toBe('ok')
    expect(states()).toEqual(['aborted', 'paused'])
  })
})
