import { describe, expect, test } from 'vitest'
import {
  DECLINE_LOCK_AFTER_MS,
  GUARDED_COMMAND_ABANDONED_AFTER_MS,
  GUARDED_COMMAND_APPROVAL_TIMEOUT_MS,
  OS_HEALTHY_AFTER_MS,
  UNREACHABLE_LOCK_HOLDER_GRACE_MS,
} from '../../../src/core/base/timing.ts'
import type { Effect, Event } from '../../../src/core/events.ts'
import { guardedCommandDecision, hasCommandEnded } from '../../../src/core/guarded-commands/phase.ts'
import { commandLockError } from '../../../src/core/guarded-commands/queue.ts'
import { type PlanChange, signGuardedCommandResult } from '../../../src/core/plan/change-schema.ts'
import { applyChange } from '../../../src/core/plan/changes.ts'
import { type Command, commandStatement } from '../../../src/core/plan/commands.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  createWorld,
  followersOf,
  formed,
  leaderOf,
  planIn,
  statusIn,
  type TestWorld,
  type WorldOptions,
} from '../harness.ts'

type Answer = Extract<Effect, { kind: 'answer' }>

/** Sends the event and waits for the response. */
function answerTo(world: TestWorld, actor: Actor, event: Event): Answer {
  const count = actor.effects.length
  world.dispatch(actor, event)
  const find = (): Answer | undefined =>
    actor.effects.slice(count).find((effect): effect is Answer => effect.kind === 'answer')
  world.until(() => find() !== undefined)
  return defined(find())
}

function runCommand(world: TestWorld, at: Actor, command: Command): Answer {
  const request = `${command.verb} ${world.now}`
  return answerTo(world, at, {
    kind: 'command',
    request,
    command,
    who: 'kured',
    why: 'kernel',
    operator: null,
  })
}
const requestLock = (world: TestWorld, actor: Actor, acceptDowntime = false, at = actor): Answer =>
  runCommand(world, at, { verb: 'act-run', node: actor.id, acceptDowntime })

const beginEvent = (actor: Actor, changes: Partial<Extract<Event, { kind: 'errand.begin' }>> = {}): Event => {
  const attempt = planIn(actor).plan.act?.attempt ?? 0
  return { kind: 'errand.begin', request: 'begin', attempt, process: '7 7', reboots: false, ...changes }
}
const begin = (
  world: TestWorld,
  actor: Actor,
  changes: Partial<Extract<Event, { kind: 'errand.begin' }>> = {},
): Answer => answerTo(world, actor, beginEvent(actor, changes))
const reportExit = (world: TestWorld, actor: Actor, code: number | null = 0): void =>
  world.dispatch(actor, { kind: 'errand.over', process: '7 7', code })

const lockIn = (world: TestWorld): Plan['act'] => planIn(leaderOf(world)).plan.act
const causes = (world: TestWorld): string[] => planIn(leaderOf(world)).plan.history.map(({ cause }) => cause)

async function readyCluster(
  options: Partial<WorldOptions> = {},
): Promise<{ world: TestWorld; leader: Actor; a: Actor; b: Actor }> {
  const world = await formed({ count: 3, boot: (_i, boots) => `boot-${boots}`, ...options })
  world.until(() => world.actors.every((actor) => statusIn(world, actor).self.stage === 'ready'))
  const [a, b] = atLeast(2, followersOf(world))
  return { world, leader: leaderOf(world), a, b }
}

/** Returns a cluster in which `a` holds the disruption lock and runs a command. */
async function running(reboots = false): Promise<{ world: TestWorld; leader: Actor; a: Actor; b: Actor }> {
  const fixture = await readyCluster()
  expect(requestLock(fixture.world, fixture.a).ok).toBe(true)
  fixture.world.until(() => planIn(fixture.a).plan.act !== null)
  expect(begin(fixture.world, fixture.a, { reboots }).ok).toBe(true)
  return fixture
}

describe('a guarded command (`muster run`)', () => {
  test('holds the disruption lock while running, and releases the lock once the command has exited and its machine has stayed healthy', async () => {
    const { world, a } = await running()
    expect(a.effects).toContainEqual({ kind: 'errand', process: '7 7' })
    world.pass(3_600_000)
    expect(lockIn(world)).toMatchObject({ kind: 'run', node: a.id })
    reportExit(world, a)
    world.pass(OS_HEALTHY_AFTER_MS - 1_000)
    expect(lockIn(world)).not.toBeNull()
    world.until(() => lockIn(world) === null)
    expect(causes(world).slice(-2)).toEqual(['run', 'ran'])
    expect(buildHistory(a.state).at(-2)).toMatchObject({ text: expect.stringContaining('by kured: kernel') })
  })

  test('holds the disruption lock through a requested reboot, until the machine is healthy again', async () => {
    const { world, a } = await running(true)
    reportExit(world, a)
    world.pass(600_000)
    expect(lockIn(world)).not.toBeNull()
    world.switchOff(a)
    world.pass(600_000)
    expect(lockIn(world)).not.toBeNull()
    expect(statusIn(world, leaderOf(world)).problems).toContainEqual(
      expect.objectContaining({ code: 'act.ghost', hint: expect.stringContaining('muster lock break') }),
    )
    world.switchOn(a)
    world.until(() => lockIn(world) === null)
    expect(causes(world)).not.toContain('unguarded')
    expect(causes(world).at(-1)).toBe('ran')
  })

  test('releases the disruption lock if the command was expected to reboot the machine but exits with an error', async () => {
    const { world, a } = await running(true)
    reportExit(world, a, 1)
    world.until(() => lockIn(world) === null)
  })

  test('keeps the disruption lock when an unrelated process exits', async () => {
    const { world, a } = await running()
    world.dispatch(a, { kind: 'errand.over', process: '8 8', code: 0 })
    world.pass(3 * OS_HEALTHY_AFTER_MS)
    expect(lockIn(world)).toMatchObject({ kind: 'run', node: a.id })
  })

  test('is recorded in the machine’s state file once it has started', async () => {
    const { a } = await running(true)
    expect(a.disk?.errand).toMatchObject({ began: true, process: '7 7' })
    expect(durableSchema.parse(a.disk)).toEqual(a.disk)
  })

  test('keeps the disruption lock and is still monitored after the muster daemon restarts', async () => {
    const { world, a } = await running()
    world.switchOff(a)
    a.effects.length = 0
    world.restart(a)
    expect(a.effects).toContainEqual({ kind: 'errand', process: '7 7' })
    world.pass(600_000)
    expect(lockIn(world)).not.toBeNull()
    // The response may have been lost in the restart, so the process may still be waiting to start.
    expect(begin(world, a)).toMatchObject({ ok: true })
    expect(begin(world, a, { process: '8 8' })).toMatchObject({ ok: false, later: false })
    reportExit(world, a, null)
    world.until(() => lockIn(world) === null)
  })

  test('does not start without permission from a majority of the servers, and the client is told which servers have not given permission', async () => {
    const { world, a, b, leader } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    world.drop = (from, _to, { kind }) => kind === 'permit' && (from === b || from === leader)
    const answer = begin(world, a)
    expect(answer).toMatchObject({ ok: false, later: true })
    expect(answer.message).toContain(b.claim.name)
    world.drop = () => false
    expect(begin(world, a).ok).toBe(true)
  })

  test('releases the disruption lock if too few servers give permission to start the command', async () => {
    const { world, a } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    world.drop = (_from, _to, { kind }) => kind === 'permit'
    const from = world.now
    while (lockIn(world) !== null) begin(world, a)
    expect(world.now - from).toBeLessThan(DECLINE_LOCK_AFTER_MS + 2 * GUARDED_COMMAND_APPROVAL_TIMEOUT_MS)
    expect(causes(world).at(-1)).toBe('returned')
  })

  test('releases the disruption lock at once if the command is cancelled, and after a timeout if the client never starts the command', async () => {
    const { world, a } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    world.dispatch(a, { kind: 'errand.cancel', attempt: planIn(a).plan.act?.attempt ?? 0 })
    world.pass(1_000)
    expect(lockIn(world)).toBeNull()
    expect(causes(world).at(-1)).toBe('returned')
    expect(requestLock(world, a).ok).toBe(true)
    world.pass(GUARDED_COMMAND_ABANDONED_AFTER_MS - 5_000)
    expect(lockIn(world)).not.toBeNull()
    world.pass(10_000)
    expect(lockIn(world)).toBeNull()
    expect(begin(world, a)).toMatchObject({ ok: false })
  })

  test('cannot be started by a second process while the first process’s start request is still pending', async () => {
    const { world, a, leader } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    const attempt = planIn(a).plan.act?.attempt ?? 0
    world.drop = (_from, _to, { kind }) => kind === 'permit'
    expect(begin(world, a, { attempt: attempt + 1 }).message).toContain('does not hold lock')
    const count = a.effects.length
    const answers = (): string[] =>
      a.effects.slice(count).flatMap((effect) => (effect.kind === 'answer' ? [effect.message] : []))
    world.dispatch(a, beginEvent(a))
    expect(begin(world, a, { process: '8 8' }).message).toContain('belongs to another command')
    world.dispatch(a, { kind: 'errand.cancel', attempt: attempt + 1 })
    expect(answers()).toHaveLength(1)
    world.dispatch(a, { kind: 'errand.cancel', attempt })
    expect(answers()[1]).toBe('the command was cancelled')
    world.until(() => lockIn(world) === null)
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    world.dispatch(a, beginEvent(a))
    expect(runCommand(world, leader, { verb: 'act-break', attempt: attempt + 1 }).ok).toBe(true)
    world.until(
      () =>
        answers().at(-1) ===
        'this node no longer holds the disruption lock (its permission to go offline), so the command was not started',
    )
  })

  test('cannot start once it was cancelled, even if the daemon restarts before the leader learns of the cancellation', async () => {
    const { world, a, leader } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    // The message that releases the lock does not reach the leader.
    world.drop = (from, to) => from === a && to === leader
    world.dispatch(a, { kind: 'errand.cancel', attempt: planIn(a).plan.act?.attempt ?? 0 })
    world.pass(500)
    world.switchOff(a)
    world.restart(a)
    world.drop = () => false
    const attempt = planIn(a).plan.act?.attempt
    expect(begin(world, a, { attempt: attempt ?? 1 })).toMatchObject({ ok: false, later: false })
    world.until(() => lockIn(world) === null)
  })

  test('waits in a first-come, first-served queue if another node holds the disruption lock, and the client is told the holder’s name', async () => {
    const { world, a, b, leader } = await running()
    const held = requestLock(world, b)
    expect(held).toMatchObject({ ok: false, later: true })
    expect(held.message).toContain(`${a.claim.name} holds the disruption lock: act`)
    world.pass(1_000)
    requestLock(world, leader)
    reportExit(world, a)
    while (lockIn(world) !== null) {
      requestLock(world, b)
      requestLock(world, leader)
      world.pass(1_000)
    }
    expect(requestLock(world, leader).message).toContain(`${b.claim.name} is ahead in the queue`)
    expect(requestLock(world, b)).toMatchObject({ ok: true })
  })

  test('loses the disruption lock if the agent that runs it is revoked', async () => {
    // Test keys are deterministic, so this node's key can also serve as the operator key.
    const { id } = (await createWorld({ count: 1, off: () => true })).actor(0)
    const { world, leader } = await readyCluster({ count: 4, cluster: { servers: 3, operators: [id] } })
    const { plan, index } = planIn(leader)
    const agent = defined(world.actors.find((actor) => !plan.voters.includes(actor.id)))
    const command = { verb: 'act-run', node: agent.id, acceptDowntime: false } as const
    const signature = world.actor(0).keys.crypto.sign(commandStatement(plan.era, command, index))
    const operator = { operator: id, index, signature }
    const given = { kind: 'command', request: 'run', command, who: 'ann', why: null, operator } as const
    expect(answerTo(world, agent, given)).toMatchObject({ ok: true })
    expect(lockIn(world)).toMatchObject({ kind: 'run', node: agent.id })
    expect(runCommand(world, leader, { verb: 'revoke', node: agent.id }).ok).toBe(true)
    expect(lockIn(world)).toBeNull()
  })

  test('waits for a leadership transfer if the command is to run on the leader', async () => {
    const { world, leader } = await readyCluster()
    const first = requestLock(world, leader)
    expect(first).toMatchObject({ ok: false, later: true })
    expect(first.message).toContain('must transfer leadership')
    world.until(() =>
      world.actors.some((actor) => actor !== leader && actor.state.replication.leadership !== null),
    )
    expect(requestLock(world, leader).ok).toBe(true)
    expect(leaderOf(world)).not.toBe(leader)
  })

  test('is refused on a server while another server is unreachable', async () => {
    const { world, a, b } = await readyCluster()
    world.switchOff(b)
    world.pass(10_000)
    expect(requestLock(world, a)).toMatchObject({ ok: false, later: true })
    expect(requestLock(world, a).message).toContain(`not healthy: ${b.claim.name}`)
    world.switchOn(b)
    world.pass(10_000)
    expect(requestLock(world, a).ok).toBe(true)
  })

  test.each([1, 2])(
    'is refused in a %i-server cluster unless the operator accepts downtime',
    async (count) => {
      const world = await formed({ count, cluster: { servers: count === 1 ? 1 : 3 } })
      world.until(() => world.actors.every((actor) => statusIn(world, actor).self.stage === 'ready'))
      const holder = world.actors.find((actor) => count === 1 || actor !== leaderOf(world)) ?? leaderOf(world)
      const server = planIn(holder).plan.voters.includes(holder.id) ? holder : leaderOf(world)
      expect(requestLock(world, server)).toMatchObject({ ok: false, later: false })
      expect(requestLock(world, server, true).ok).toBe(true)
      world.until(() => planIn(server).plan.act !== null)
      expect(begin(world, server, { reboots: true }).ok).toBe(true)
      world.switchOff(server)
      world.pass(60_000)
      world.switchOn(server)
      reportExit(world, server, 1)
      world.until(() => planIn(server).plan.act === null)
    },
  )

  test('is refused if the request comes from a different node, or from an agent without an operator key', async () => {
    const { world, a, b } = await readyCluster({ count: 5 })
    expect(requestLock(world, a, false, b)).toMatchObject({ ok: false, later: false })
    const agent = defined(world.actors.find(({ id }) => !planIn(a).plan.voters.includes(id)))
    expect(requestLock(world, agent).message).toMatch(/not run on a server/)
  })

  test('keeps the disruption lock after its machine goes down, until an operator breaks the lock', async () => {
    const { world, a, leader } = await running()
    world.switchOff(a)
    world.pass(3 * 3_600_000)
    const lock = lockIn(world)
    expect(lock).not.toBeNull()
    expect(runCommand(world, leader, { verb: 'act-break', attempt: lock?.attempt ?? 0 }).ok).toBe(true)
    world.until(() => lockIn(world) === null)
  })

  test('waits while a server is being replaced or is joining the datastore', async () => {
    const { world, a, b, leader } = await readyCluster()
    const { plan: bare } = planIn(leader)
    const { state, keys } = leader
    const members = bare.members.map(({ name }) => ({ name, voter: true, healthy: true }))
    state.heartbeats.view.datastore = { version: null, healthy: true, members }
    for (const { id } of [leader, a, b]) {
      const facts = state.heartbeats.statuses.get(id)
      if (facts !== undefined)
        state.heartbeats.statuses.set(id, { ...facts, datastore: state.heartbeats.view.datastore })
    }
    const datastore = { ...bare.datastore, epoch: 1, made: 1, clusterId: 'ds-1', members: bare.voters }
    const settings = { ...bare.settings, distribution: 'etcd' as const }
    const errorOf = (ids: Plan['voters']): string | null => {
      const plan: Plan = { ...bare, settings, datastore: { ...datastore, members: ids } }
      const step = { now: world.now, crypto: keys.crypto, state, effects: [], dirty: false }
      const asking = { verb: 'act-run', node: a.id, acceptDowntime: false } as const
      return commandLockError(step, plan, asking, a.id)?.message ?? null
    }
    expect(errorOf(bare.voters)).toBeNull()
    expect(errorOf(bare.voters.filter((id) => id !== a.id))).toContain('is not a member of the datastore yet')
    // The server's join was aborted just after etcd had added it as a member.
    expect(errorOf(bare.voters.filter((id) => id !== b.id))).toBe('another server is joining the datastore')
    state.membership.droppedSince.set(b.id, world.now)
    expect(errorOf(bare.voters)).toBe('a lost server is being replaced')
  })

  test('does not hang if the servers never answer its request for permission to start', async () => {
    const { world, a } = await readyCluster()
    expect(requestLock(world, a).ok).toBe(true)
    world.until(() => planIn(a).plan.act !== null)
    world.drop = (_from, _to, { kind }) => kind === 'permit'
    const from = world.now
    begin(world, a)
    expect(world.now - from).toBeLessThan(GUARDED_COMMAND_APPROVAL_TIMEOUT_MS + 1_000)
  })
})

describe('the on-disk record that a guarded command has started', () => {
  test('shows the command as finished once the machine’s boot ID changes', async () => {
    const { a } = await running(true)
    const { plan } = planIn(a)
    const attempt = plan.act?.attempt ?? 0
    const begun = defined(guardedCommandDecision(a.state, plan, attempt))
    expect(guardedCommandDecision(a.state, plan, attempt + 1)).toBeNull()
    expect(guardedCommandDecision(a.state, { ...plan, era: planIn(a).base }, attempt)).toBeNull()
    expect(hasCommandEnded(a.state, begun)).toBe(false)
    expect(hasCommandEnded(a.state, { ...begun, boot: 'another' })).toBe(true)
    // If the boot ID was unknown when the command started, a reboot cannot be detected.
    expect(hasCommandEnded(a.state, { ...begun, boot: null })).toBe(false)
  })
})

describe('the problem act.ghost', () => {
  test('is reported, with a hint to run `muster lock break`, only while the holder of the disruption lock is unreachable', async () => {
    const { world, a, leader } = await running()
    const codes = (): string[] => statusIn(world, leader).problems.map(({ code }) => code)
    world.pass(UNREACHABLE_LOCK_HOLDER_GRACE_MS + 10_000)
    expect(codes()).not.toContain('act.ghost')
    world.switchOff(a)
    world.pass(10_000)
    const ghost = statusIn(world, leader).problems.find(({ code }) => code === 'act.ghost')
    expect(ghost?.message).toContain(a.claim.name)
    expect(ghost?.hint).toContain(`muster lock break ${lockIn(world)?.attempt}`)
    expect(statusIn(world, leader).act).toMatchObject({ kind: 'run', by: { who: 'kured', why: 'kernel' } })
    world.switchOn(a)
    world.pass(5_000)
    expect(codes()).not.toContain('act.ghost')
  })
})

describe('a reboot that muster did not coordinate', () => {
  test('is detected when a server boots without holding the disruption lock for a reboot or an upgrade', async () => {
    const { world, a, b } = await readyCluster()
    const isDetected = (kind: 'join' | 'reset' | 'reboot' | 'upgrade', { id: node }: Actor): boolean => {
      world.drop = () => true
      world.switchOff(a)
      const { disk } = a
      if (disk?.certified == null) throw new Error('no plan on disk')
      const plan: Plan = { ...disk.certified.plan, act: { kind, node, attempt: 7 } }
      const boot = { id: 'boot before', unguarded: null }
      a.disk = { ...disk, boot, certified: { ...disk.certified, plan } }
      world.switchOn(a)
      return a.disk.boot?.unguarded !== null
    }
    expect([isDetected('reboot', a), isDetected('upgrade', a)]).toEqual([false, false])
    expect([isDetected('join', a), isDetected('reset', a), isDetected('reboot', b)]).toEqual([
      true,
      true,
      true,
    ])
  })

  test('adds one entry to the cluster history if the machine is a server, while a daemon restart adds none', async () => {
    const { world, a } = await readyCluster()
    world.switchOff(a)
    world.pass(5_000)
    world.restart(a)
    world.pass(20_000)
    expect(causes(world)).not.toContain('unguarded')
    world.switchOff(a)
    world.pass(5_000)
    world.switchOn(a)
    world.until(() => causes(world).includes('unguarded'))
    world.pass(60_000)
    expect(causes(world).filter((cause) => cause === 'unguarded')).toHaveLength(1)
    expect(buildHistory(leaderOf(world).state).at(-1)?.text).toContain(
      `${a.claim.name} has booted unannounced`,
    )
    world.switchOff(a)
    world.pass(5_000)
    world.switchOn(a)
    world.until(() => causes(world).filter((cause) => cause === 'unguarded').length === 2)
  })

  test('is recorded in the cluster history if the leader rebooted, but not if an agent rebooted', async () => {
    const { world, leader } = await readyCluster({ count: 5 })
    world.switchOff(leader)
    world.pass(10_000)
    world.switchOn(leader)
    world.until(() => causes(world).includes('unguarded'))
    const agent = defined(world.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id)))
    world.switchOff(agent)
    world.pass(10_000)
    world.switchOn(agent)
    world.pass(60_000)
    expect(causes(world).filter((cause) => cause === 'unguarded')).toHaveLength(1)
  })
})

describe('the reported result of a guarded command', () => {
  test('releases the disruption lock only if the lock holder signed the result and the result names the current lock', async () => {
    const { world, a, b } = await running()
    const { plan, index } = planIn(a)
    const attempt = plan.act?.attempt ?? 0
    const apply = (what: PlanChange['what']): Plan | null =>
      applyChange(a.keys.crypto, plan, { what, by: b.id, term: 1, index: index + 1, at: 0 })
    const result = { node: a.id, attempt, began: true }
    const planAfter = (changes: Partial<typeof result>, by: Actor = a): Plan | null =>
      apply({
        kind: 'ran',
        ran: signGuardedCommandResult(by.keys.crypto, plan.era, { ...result, ...changes }),
      })
    expect(planAfter({})).toMatchObject({ act: null })
    expect(planAfter({}, b)).toBeNull()
    expect(planAfter({ node: b.id }, b)).toBeNull()
    expect(planAfter({ attempt: attempt + 1 })).toBeNull()
    const forged = { ...signGuardedCommandResult(a.keys.crypto, plan.era, result), began: false }
    expect(apply({ kind: 'ran', ran: forged })).toBeNull()
    expect(apply({ kind: 'unguarded', node: a.id, since: 0 })).toMatchObject({ act: plan.act })
    world.pass(1)
  })
})
