import { describe, expect, test } from 'vitest'
import type { Effect } from '../../../src/core/events.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { buildClusterEvents } from '../../../src/core/status/cluster-events.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { publicHistory, publicStatus } from '../../../src/features/dashboard/core/public-view.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  formed,
  leaderOf,
  planIn,
  statusIn,
  type TestWorld,
  type WorldOptions,
} from '../harness.ts'
import { slotCluster, upgrade } from '../os-harness.ts'
import { commandHost, commandOrderOf } from './command-host.ts'

type Answer = Extract<Effect, { kind: 'answer' }>

const RUN_ALL = {
  verb: 'run-all',
  words: ['sh', '-c', 'apt-get -y upgrade'],
  reboots: false,
  drains: false,
  timeoutMs: 600_000,
  acceptDowntime: false,
} as const satisfies Command

interface Hosts {
  /** The machines, in the order in which they started the command. */
  readonly began: Actor[]
  /** Runs the fake hosts until the condition holds. */
  until(isTrue: () => boolean): void
}

/**
 * Creates fake hosts. `run` returns the command's error on a machine, null for success, or `runs` if it is still
 * running.
 */
function hosts(world: TestWorld, run: (actor: Actor) => string | null | 'runs' = () => null): Hosts {
  const began: Actor[] = []
  const runHost = commandHost(world, (actor) => began.push(actor), run)
  return {
    began,
    until: (isTrue) =>
      world.until(() => {
        for (const actor of world.actors) runHost(actor)
        return isTrue()
      }),
  }
}

function runCommand(world: TestWorld, actor: Actor, command: Command): Answer {
  const request = `${command.verb} ${world.now}`
  world.dispatch(actor, { kind: 'command', request, command, who: 'root', why: 'weekly', operator: null })
  const find = () =>
    actor.effects.find((effect): effect is Answer => effect.kind === 'answer' && effect.request === request)
  world.until(() => find() !== undefined)
  const answer = defined(find())
  return answer
}

async function ready(options: Partial<WorldOptions> = {}): Promise<TestWorld> {
  const world = await formed({ count: 3, boot: (_i, boots) => `boot-${boots}`, ...options })
  world.until(() => world.actors.every((actor) => statusIn(world, actor).self.stage === 'ready'))
  return world
}

const guardedCommandIn = (world: TestWorld) => planIn(leaderOf(world)).plan.errand
const causes = (world: TestWorld): string[] => planIn(leaderOf(world)).plan.history.map(({ cause }) => cause)

describe('a command rollout (`muster run --all`)', () => {
  test('runs once on each machine in sequence, with the leader last, and is then removed from the plan', async () => {
    const world = await ready()
    const first = leaderOf(world)
    expect(runCommand(world, first, RUN_ALL)).toMatchObject({ ok: true })
    const { began, until } = hosts(world)
    until(() => guardedCommandIn(world) === undefined)
    expect(new Set(began).size).toBe(3)
    expect(began).toHaveLength(3)
    expect(began.at(-1)).toBe(first)
    expect(causes(world).filter((cause) => cause !== 'lead' && cause !== 'admitted')).toEqual([
      'run-all',
      ...['run', 'ran', 'run', 'ran', 'run', 'ran'],
      'errand-done',
    ])
    // The field must be absent, because a muster release that does not know it would refuse the plan.
    expect(Object.keys(planIn(leaderOf(world)).plan)).not.toContain('errand')
    for (const { disk } of world.actors) expect(durableSchema.parse(disk)).toEqual(disk)
  })

  test('is shown in the status with each machine’s progress, first as "running" and finally as "done"', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), RUN_ALL)
    let isHeld = true
    const { began, until } = hosts(world, () => (isHeld ? 'runs' : null))
    until(() => began.length === 1)
    const [one] = began
    const shown = statusIn(world, leaderOf(world))
    expect(shown.rollout).toMatchObject({ state: 'running', command: "sh -c 'apt-get -y upgrade'" })
    expect(shown.rollout?.nodes.map(({ state }) => state).sort()).toEqual(['changing', 'waiting', 'waiting'])
    expect(shown.act).toMatchObject({ kind: 'run', node: one?.claim.name })
    const { told } = buildClusterEvents(null, shown, buildHistory(leaderOf(world).state), world.now)
    isHeld = false
    until(() => guardedCommandIn(world) === undefined)
    const after = statusIn(world, leaderOf(world))
    expect(after.rollout).toMatchObject({ state: 'done', command: expect.stringContaining('weekly') })
    expect(after.rollout?.nodes.map(({ state }) => state)).toEqual(['done', 'done', 'done'])
    const { events } = buildClusterEvents(told, after, buildHistory(leaderOf(world).state), world.now)
    expect(events.map(({ event }) => event)).toEqual(['rollout.done'])
  })

  test('is shown as "done" in the status after finishing, while an earlier, aborted OS upgrade is still shown as "aborted"', async () => {
    const world = await slotCluster({ count: 3 })
    const leader = leaderOf(world)
    upgrade(world, leader, 'good-1')
    runCommand(world, leader, { verb: 'rollout', to: 'abort' })
    runCommand(world, leader, RUN_ALL)
    hosts(world).until(() => guardedCommandIn(world) === undefined)
    expect(statusIn(world, leader)).toMatchObject({
      rollout: { state: 'done', command: expect.stringContaining('weekly') },
      beside: { state: 'aborted' },
    })
  })

  test('can finish while an OS upgrade is halted, and then stays in the status as "done" until the upgrade is resumed', async () => {
    const world = await slotCluster({ count: 3 })
    const shown = () => statusIn(world, leaderOf(world))
    world.bad.set('panics-1', 'it died')
    upgrade(world, leaderOf(world), 'panics-1')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.os?.state === 'halted')
    expect(runCommand(world, leaderOf(world), RUN_ALL)).toMatchObject({ ok: true })
    hosts(world).until(() => guardedCommandIn(world) === undefined)
    expect(shown()).toMatchObject({
      rollout: { state: 'done', command: expect.stringContaining('weekly') },
      beside: { state: 'halted' },
    })
    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'resume' })
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.os?.state === 'halted')
    expect(shown()).toMatchObject({ rollout: { state: 'halted' }, beside: null })
  })

  test('halts and shows the command’s error if the command fails on a machine, and retries that machine when the operator resumes the rollout', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), RUN_ALL)
    let fault: string | null = 'the command exited with code 100: E: Unable to lock'
    const { began, until } = hosts(world, () => fault)
    until(() => guardedCommandIn(world)?.state === 'halted')
    const [one] = began
    world.pass(600_000)
    expect(began).toHaveLength(1)
    const { rollout, problems, act } = statusIn(world, leaderOf(world))
    expect(act).toBeNull()
    expect(rollout?.nodes.find(({ name }) => name === one?.claim.name)).toMatchObject({
      state: 'failed',
      detail: fault,
    })
    expect(problems).toContainEqual(
      expect.objectContaining({ code: 'errand.halted', message: expect.stringContaining('Unable to lock') }),
    )
    fault = null
    expect(runCommand(world, leaderOf(world), { verb: 'rollout', to: 'resume' }).ok).toBe(true)
    until(() => guardedCommandIn(world) === undefined)
    expect(began).toHaveLength(4)
    expect(began.filter((actor) => actor === one)).toHaveLength(2)
  })

  test('does not start the command on the next machine while the previous machine is rebooting', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), { ...RUN_ALL, reboots: true })
    const { began, until } = hosts(world, () => 'runs')
    until(() => began.length === 1)
    const [one] = atLeast(1, began)
    world.switchOff(one)
    until(() => statusIn(world, leaderOf(world)).nodes.some(({ alive }) => !alive))
    world.pass(120_000)
    expect(began).toHaveLength(1)
    world.switchOn(one)
    // After the reboot, the host determines the command's result.
    world.until(() => commandOrderOf(one)?.hasBooted === true)
    expect(commandOrderOf(one)?.process).toBe(`7 ${commandOrderOf(one)?.attempt}`)
    world.pass(60_000)
    expect(planIn(leaderOf(world)).plan.act?.node).toBe(one.id)
    world.dispatch(one, { kind: 'errand.verdict', attempt: commandOrderOf(one)?.attempt ?? 0, fault: null })
    until(() => began.length === 2)
    expect(causes(world)).not.toContain('unguarded')
  })

  test('halts, and does not repeat the command, if a machine loses power while the command runs', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), RUN_ALL)
    const { began, until } = hosts(world, () => 'runs')
    until(() => began.length === 1)
    const [one] = atLeast(1, began)
    world.switchOff(one)
    world.pass(60_000)
    world.switchOn(one)
    const attempt = commandOrderOf(one)?.attempt ?? 0
    world.dispatch(one, { kind: 'errand.verdict', attempt, fault: 'the command did not finish' })
    until(() => guardedCommandIn(world)?.state === 'halted')
    expect(began).toHaveLength(1)
    expect(guardedCommandIn(world)).toMatchObject({ failed: one.id, attempt: null })
  })

  test('halts if the command times out on a machine, and that machine keeps the disruption lock until the command exits', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), { ...RUN_ALL, timeoutMs: 60_000 })
    let isHeld = true
    const { began, until } = hosts(world, () => (isHeld ? 'runs' : null))
    until(() => guardedCommandIn(world)?.state === 'halted')
    expect(guardedCommandIn(world)?.reason).toContain('after a minute')
    expect(planIn(leaderOf(world)).plan.act).toMatchObject({ kind: 'run', node: began[0]?.id })
    isHeld = false
    until(() => planIn(leaderOf(world)).plan.act === null)
    expect(guardedCommandIn(world)).toMatchObject({ state: 'halted', moved: [began[0]?.id] })
  })

  test('halts and tells the operator to reboot a machine if the command was expected to reboot that machine but did not', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), { ...RUN_ALL, reboots: true, timeoutMs: 60_000 })
    const { began, until } = hosts(world)
    until(() => guardedCommandIn(world)?.state === 'halted')
    const [one] = atLeast(1, began)
    const { name } = one.claim
    for (const actor of world.actors) {
      const { rollout, problems, waitingFor } = statusIn(world, actor)
      expect(rollout?.reason).toContain(`the command has ended, but ${name} has not rebooted`)
      expect(rollout?.nodes.find((node) => node.name === name)?.detail).toContain('has to reboot')
      expect(waitingFor.join()).toContain(`${name} to reboot`)
      expect(problems.find(({ code }) => code === 'errand.halted')?.hint).toContain(`reboot ${name}`)
    }
    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'abort' })
    const hints = (actor: Actor): string[] => statusIn(world, actor).problems.map(({ hint }) => hint)
    expect(statusIn(world, one).problems.map(({ code }) => code)).toEqual(['act.no-reboot'])
    expect(hints(leaderOf(world))).toEqual([expect.stringContaining('muster lock break')])
    world.switchOff(one)
    world.switchOn(one)
    world.until(() => world.actors.every((actor) => hints(actor).length === 0))
    world.until(() => planIn(leaderOf(world)).plan.act === null)
  })

  test('is shown as "aborted" in the status if the command fails on a machine and an operator then aborts the rollout', async () => {
    const world = await ready()
    const abort = { verb: 'rollout', to: 'abort' } as const
    let fault: string | null = null
    const { until } = hosts(world, () => fault)
    runCommand(world, leaderOf(world), RUN_ALL)
    until(() => guardedCommandIn(world) === undefined)
    expect(runCommand(world, leaderOf(world), abort)).toMatchObject({
      ok: false,
      message: 'no rollout is under way',
    })
    fault = 'the command exited with code 1'
    runCommand(world, leaderOf(world), { ...RUN_ALL, words: ['false'] })
    until(() => guardedCommandIn(world)?.state === 'halted')
    runCommand(world, leaderOf(world), abort)
    const { rollout } = statusIn(world, leaderOf(world))
    expect(rollout).toMatchObject({ state: 'aborted', command: 'false; weekly' })
    expect(rollout?.nodes.map(({ state }) => state).sort()).toEqual(['failed', 'waiting', 'waiting'])
  })

  test('hides tokens in the status, and hides the command and its output on the public dashboard', async () => {
    const world = await ready()
    const token = `muster1${'abc'.repeat(20)}`
    let fault: string | null | 'runs' = 'runs'
    const { began, until } = hosts(world, () => fault)
    const expectHidden = (): void => {
      const [status, history] = [statusIn(world, leaderOf(world)), buildHistory(leaderOf(world).state)]
      expect(status.rollout?.command).toContain('enrol [secret] hunter2')
      expect(JSON.stringify([status, history])).not.toMatch(/muster1|\u202e/)
      expect(JSON.stringify([publicStatus(status), publicHistory(history)])).not.toMatch(/enrol|hunter2/)
    }
    runCommand(world, leaderOf(world), { ...RUN_ALL, words: ['enrol', token, 'hunter2', '\u202e'] })
    until(() => began.length === 1)
    expectHidden()
    fault = 'the command exited with code 1: hunter2 is wrong'
    until(() => guardedCommandIn(world)?.state === 'halted')
    expectHidden()
    fault = null
    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'resume' })
    until(() => guardedCommandIn(world) === undefined)
    expectHidden()
  })

  test('releases the disruption lock without running the command if an operator aborts the rollout just before the command would start', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), RUN_ALL)
    world.until(() => world.actors.some((actor) => commandOrderOf(actor) !== null))
    const holder = world.actor(world.actors.findIndex((actor) => commandOrderOf(actor) !== null))
    const attempt = commandOrderOf(holder)?.attempt ?? 0
    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'abort' })
    world.until(() => commandOrderOf(holder) === null)
    world.dispatch(holder, { kind: 'errand.begin', request: 'late', attempt, process: '7 7', reboots: false })
    world.until(() => planIn(leaderOf(world)).plan.act === null)
    expect(holder.disk?.errand).toMatchObject({ attempt, began: false })
  })

  test('is removed from the plan if the operator aborts the rollout, but a command that is already running on a machine may finish', async () => {
    const world = await ready()
    runCommand(world, leaderOf(world), RUN_ALL)
    let isHeld = true
    const { began, until } = hosts(world, () => (isHeld ? 'runs' : 'it failed'))
    until(() => began.length === 1)
    expect(runCommand(world, leaderOf(world), RUN_ALL)).toMatchObject({ ok: false, later: true })
    expect(runCommand(world, leaderOf(world), { verb: 'rollout', to: 'abort' }).ok).toBe(true)
    expect(Object.keys(planIn(leaderOf(world)).plan)).not.toContain('errand')
    isHeld = false
    const [one] = atLeast(1, began)
    world.dispatch(one, { kind: 'errand.over', process: one.disk?.errand?.process ?? '', code: 0 })
    until(() => planIn(leaderOf(world)).plan.act === null)
    expect(causes(world).at(-1)).toBe('ran')
    expect(began).toHaveLength(1)
  })
})
