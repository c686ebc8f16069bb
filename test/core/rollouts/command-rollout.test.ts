import { describe, expect, test } from 'vitest'
import type { Effect } from '../../../src/core/events.ts'
import type { GuardedCommandOrder } from '../../../src/core/plan/command-rollout.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { clusterEventsOf } from '../../../src/core/status/cluster-events.ts'
import { publicHistory, publicStatus } from '../../../src/core/status/public-view.ts'
import { historyOf } from '../../../src/core/status/report.ts'
import { type Actor, type Cast, type Casting, formed, leaderOf, planIn, statusIn } from '../harness.ts'
import { slotted, upgrade } from '../os-harness.ts'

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

const orderOf = (actor: Actor): GuardedCommandOrder | null =>
  actor.effects.findLast((effect) => effect.kind === 'errand-order')?.order ?? null

/**
 * Creates fake hosts. `run` returns the command's error on a machine, null for success, or `runs` if it is still
 * running.
 */
function hosts(stage: Cast, run: (actor: Actor) => string | null | 'runs' = () => null): Hosts {
  const began: Actor[] = []
  const known = new Map<Actor, number>()
  const look = (actor: Actor): void => {
    const order = orderOf(actor)
    if (!actor.isOn || order === null) return
    const { attempt, reboots } = order
    const process = `7 ${attempt}`
    if (order.process === null) {
      const request = `begin ${attempt} ${stage.now}`
      const isAsked = actor.state.errand.asking !== null
      if (!isAsked) stage.tell(actor, { kind: 'errand.begin', request, attempt, process, reboots })
      return
    }
    if (known.get(actor) !== attempt) {
      known.set(actor, attempt)
      began.push(actor)
    }
    const fault = run(actor)
    if (fault === 'runs') return
    stage.tell(actor, { kind: 'errand.over', process, code: null })
    stage.tell(actor, { kind: 'errand.verdict', attempt, fault })
  }
  return {
    began,
    until: (isTrue) =>
      stage.until(() => {
        for (const actor of stage.actors) look(actor)
        return isTrue()
      }),
  }
}

function give(stage: Cast, actor: Actor, command: Command): Answer {
  const request = `${command.verb} ${stage.now}`
  stage.tell(actor, { kind: 'command', request, command, who: 'root', why: 'weekly', operator: null })
  const find = () =>
    actor.effects.find((effect): effect is Answer => effect.kind === 'answer' && effect.request === request)
  stage.until(() => find() !== undefined)
  const answer = find()
  if (answer === undefined) throw new Error('no answer')
  return answer
}

async function ready(casting: Partial<Casting> = {}): Promise<Cast> {
  const stage = await formed({ count: 3, boot: (_i, boots) => `boot-${boots}`, ...casting })
  stage.until(() => stage.actors.every((actor) => statusIn(stage, actor).self.stage === 'ready'))
  return stage
}

const guardedCommandIn = (stage: Cast) => planIn(leaderOf(stage)).plan.errand
const causes = (stage: Cast): string[] => planIn(leaderOf(stage)).plan.history.map(({ cause }) => cause)

describe('a command rollout (`muster run --all`)', () => {
  test('runs once on each machine in sequence, with the leader last, and is then removed from the plan', async () => {
    const stage = await ready()
    const first = leaderOf(stage)
    expect(give(stage, first, RUN_ALL)).toMatchObject({ ok: true })
    const { began, until } = hosts(stage)
    until(() => guardedCommandIn(stage) === undefined)
    expect(new Set(began).size).toBe(3)
    expect(began).toHaveLength(3)
    expect(began.at(-1)).toBe(first)
    expect(causes(stage).filter((cause) => cause !== 'lead' && cause !== 'admitted')).toEqual([
      'run-all',
      ...['run', 'ran', 'run', 'ran', 'run', 'ran'],
      'errand-done',
    ])
    // A release that does not know the field would refuse the plan.
    expect(Object.keys(planIn(leaderOf(stage)).plan)).not.toContain('errand')
    for (const { disk } of stage.actors) expect(durableSchema.parse(disk)).toEqual(disk)
  })

  test('is shown in the status while it runs, and reconstructed from the history afterwards', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), RUN_ALL)
    let isHeld = true
    const { began, until } = hosts(stage, () => (isHeld ? 'runs' : null))
    until(() => began.length === 1)
    const [one] = began
    const shown = statusIn(stage, leaderOf(stage))
    expect(shown.rollout).toMatchObject({ state: 'running', command: "sh -c 'apt-get -y upgrade'" })
    expect(shown.rollout?.nodes.map(({ state }) => state).sort()).toEqual(['changing', 'waiting', 'waiting'])
    expect(shown.act).toMatchObject({ kind: 'run', node: one?.claim.name })
    const { told } = clusterEventsOf(null, shown, historyOf(leaderOf(stage).state), stage.now)
    isHeld = false
    until(() => guardedCommandIn(stage) === undefined)
    const after = statusIn(stage, leaderOf(stage))
    expect(after.rollout).toMatchObject({ state: 'done', command: expect.stringContaining('weekly') })
    expect(after.rollout?.nodes.map(({ state }) => state)).toEqual(['done', 'done', 'done'])
    const { events } = clusterEventsOf(told, after, historyOf(leaderOf(stage).state), stage.now)
    expect(events.map(({ event }) => event)).toEqual(['rollout.done'])
  })

  test('is shown as done even after an aborted OS upgrade', async () => {
    const stage = await slotted({ count: 3 })
    const leader = leaderOf(stage)
    upgrade(stage, leader, 'good-1')
    give(stage, leader, { verb: 'rollout', to: 'abort' })
    give(stage, leader, RUN_ALL)
    hosts(stage).until(() => guardedCommandIn(stage) === undefined)
    expect(statusIn(stage, leader)).toMatchObject({
      rollout: { state: 'done', command: expect.stringContaining('weekly') },
      beside: { state: 'aborted' },
    })
  })

  test('is shown as done next to a halted OS upgrade, until that upgrade is resumed', async () => {
    const stage = await slotted({ count: 3 })
    const shown = () => statusIn(stage, leaderOf(stage))
    stage.bad.set('panics-1', 'it died')
    upgrade(stage, leaderOf(stage), 'panics-1')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.os?.state === 'halted')
    expect(give(stage, leaderOf(stage), RUN_ALL)).toMatchObject({ ok: true })
    hosts(stage).until(() => guardedCommandIn(stage) === undefined)
    expect(shown()).toMatchObject({
      rollout: { state: 'done', command: expect.stringContaining('weekly') },
      beside: { state: 'halted' },
    })
    give(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })
    stage.workUntil(() => planIn(leaderOf(stage)).plan.os?.state === 'halted')
    expect(shown()).toMatchObject({ rollout: { state: 'halted' }, beside: null })
  })

  test('halts on failure with the last output line, and retries that machine on resume', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), RUN_ALL)
    let fault: string | null = 'the command exited with code 100: E: Unable to lock'
    const { began, until } = hosts(stage, () => fault)
    until(() => guardedCommandIn(stage)?.state === 'halted')
    const [one] = began
    stage.pass(600_000)
    expect(began).toHaveLength(1)
    const { rollout, problems, act } = statusIn(stage, leaderOf(stage))
    expect(act).toBeNull()
    expect(rollout?.nodes.find(({ name }) => name === one?.claim.name)).toMatchObject({
      state: 'failed',
      detail: fault,
    })
    expect(problems).toContainEqual(
      expect.objectContaining({ code: 'errand.halted', message: expect.stringContaining('Unable to lock') }),
    )
    fault = null
    expect(give(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' }).ok).toBe(true)
    until(() => guardedCommandIn(stage) === undefined)
    expect(began).toHaveLength(4)
    expect(began.filter((actor) => actor === one)).toHaveLength(2)
  })

  test('does not start on the next machine while one is rebooting', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), { ...RUN_ALL, reboots: true })
    const { began, until } = hosts(stage, () => 'runs')
    until(() => began.length === 1)
    const [one] = began
    if (one === undefined) throw new Error('nobody began')
    stage.switchOff(one)
    until(() => statusIn(stage, leaderOf(stage)).nodes.some(({ alive }) => !alive))
    stage.pass(120_000)
    expect(began).toHaveLength(1)
    stage.switchOn(one)
    // After the reboot, the host determines the command's result.
    stage.until(() => orderOf(one)?.hasBooted === true)
    expect(orderOf(one)?.process).toBe(`7 ${orderOf(one)?.attempt}`)
    stage.pass(60_000)
    expect(planIn(leaderOf(stage)).plan.act?.node).toBe(one.id)
    stage.tell(one, { kind: 'errand.verdict', attempt: orderOf(one)?.attempt ?? 0, fault: null })
    until(() => began.length === 2)
    expect(causes(stage)).not.toContain('unguarded')
  })

  test('halts instead of running the command again after a power cut', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), RUN_ALL)
    const { began, until } = hosts(stage, () => 'runs')
    until(() => began.length === 1)
    const [one] = began
    if (one === undefined) throw new Error('nobody began')
    stage.switchOff(one)
    stage.pass(60_000)
    stage.switchOn(one)
    const attempt = orderOf(one)?.attempt ?? 0
    stage.tell(one, { kind: 'errand.verdict', attempt, fault: 'the command did not finish' })
    until(() => guardedCommandIn(stage)?.state === 'halted')
    expect(began).toHaveLength(1)
    expect(guardedCommandIn(stage)).toMatchObject({ failed: one.id, attempt: null })
  })

  test('halts on a timeout, and the machine keeps the disruption lock until it has finished', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), { ...RUN_ALL, timeoutMs: 60_000 })
    let isHeld = true
    const { began, until } = hosts(stage, () => (isHeld ? 'runs' : null))
    until(() => guardedCommandIn(stage)?.state === 'halted')
    expect(guardedCommandIn(stage)?.reason).toContain('after a minute')
    expect(planIn(leaderOf(stage)).plan.act).toMatchObject({ kind: 'run', node: began[0]?.id })
    isHeld = false
    until(() => planIn(leaderOf(stage)).plan.act === null)
    expect(guardedCommandIn(stage)).toMatchObject({ state: 'halted', moved: [began[0]?.id] })
  })

  test('reports a missing reboot on every machine until the reboot happens, even after an abort', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), { ...RUN_ALL, reboots: true, timeoutMs: 60_000 })
    const { began, until } = hosts(stage)
    until(() => guardedCommandIn(stage)?.state === 'halted')
    const [one] = began
    if (one === undefined) throw new Error('nobody began')
    const { name } = one.claim
    for (const actor of stage.actors) {
      const { rollout, problems, waitingFor } = statusIn(stage, actor)
      expect(rollout?.reason).toContain(`the command has ended, but ${name} has not rebooted`)
      expect(rollout?.nodes.find((node) => node.name === name)?.detail).toContain('has to reboot')
      expect(waitingFor.join()).toContain(`${name} to reboot`)
      expect(problems.find(({ code }) => code === 'errand.halted')?.hint).toContain(`reboot ${name}`)
    }
    give(stage, leaderOf(stage), { verb: 'rollout', to: 'abort' })
    const hints = (actor: Actor): string[] => statusIn(stage, actor).problems.map(({ hint }) => hint)
    expect(statusIn(stage, one).problems.map(({ code }) => code)).toEqual(['act.no-reboot'])
    expect(hints(leaderOf(stage))).toEqual([expect.stringContaining('muster lock break')])
    stage.switchOff(one)
    stage.switchOn(one)
    stage.until(() => stage.actors.every((actor) => hints(actor).length === 0))
    stage.until(() => planIn(leaderOf(stage)).plan.act === null)
  })

  test('is shown as aborted after an abort, and cannot be aborted once it is done', async () => {
    const stage = await ready()
    const abort = { verb: 'rollout', to: 'abort' } as const
    let fault: string | null = null
    const { until } = hosts(stage, () => fault)
    give(stage, leaderOf(stage), RUN_ALL)
    until(() => guardedCommandIn(stage) === undefined)
    expect(give(stage, leaderOf(stage), abort)).toMatchObject({
      ok: false,
      message: 'no rollout is under way',
    })
    fault = 'the command exited with code 1'
    give(stage, leaderOf(stage), { ...RUN_ALL, words: ['false'] })
    until(() => guardedCommandIn(stage)?.state === 'halted')
    give(stage, leaderOf(stage), abort)
    const { rollout } = statusIn(stage, leaderOf(stage))
    expect(rollout).toMatchObject({ state: 'aborted', command: 'false; weekly' })
    expect(rollout?.nodes.map(({ state }) => state).sort()).toEqual(['failed', 'waiting', 'waiting'])
  })

  test('hides tokens in the status, and hides the command and its output on the public dashboard', async () => {
    const stage = await ready()
    const token = `muster1${'abc'.repeat(20)}`
    let fault: string | null | 'runs' = 'runs'
    const { began, until } = hosts(stage, () => fault)
    const expectHidden = (): void => {
      const [status, history] = [statusIn(stage, leaderOf(stage)), historyOf(leaderOf(stage).state)]
      expect(status.rollout?.command).toContain('enrol [secret] hunter2')
      expect(JSON.stringify([status, history])).not.toMatch(/muster1|\u202e/)
      expect(JSON.stringify([publicStatus(status), publicHistory(history)])).not.toMatch(/enrol|hunter2/)
    }
    give(stage, leaderOf(stage), { ...RUN_ALL, words: ['enrol', token, 'hunter2', '\u202e'] })
    until(() => began.length === 1)
    expectHidden()
    fault = 'the command exited with code 1: hunter2 is wrong'
    until(() => guardedCommandIn(stage)?.state === 'halted')
    expectHidden()
    fault = null
    give(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })
    until(() => guardedCommandIn(stage) === undefined)
    expectHidden()
  })

  test('is removed from the plan on abort, while a running command is allowed to finish', async () => {
    const stage = await ready()
    give(stage, leaderOf(stage), RUN_ALL)
    let isHeld = true
    const { began, until } = hosts(stage, () => (isHeld ? 'runs' : 'it failed'))
    until(() => began.length === 1)
    expect(give(stage, leaderOf(stage), RUN_ALL)).toMatchObject({ ok: false, later: true })
    expect(give(stage, leaderOf(stage), { verb: 'rollout', to: 'abort' }).ok).toBe(true)
    expect(Object.keys(planIn(leaderOf(stage)).plan)).not.toContain('errand')
    isHeld = false
    const [one] = began
    if (one === undefined) throw new Error('nobody began')
    stage.tell(one, { kind: 'errand.over', process: one.disk?.errand?.process ?? '', code: 0 })
    until(() => planIn(leaderOf(stage)).plan.act === null)
    expect(causes(stage).at(-1)).toBe('ran')
    expect(began).toHaveLength(1)
  })
})
