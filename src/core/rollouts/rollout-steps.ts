/**
 * Who is next in a rollout, and what halts it. Servers go one by one, the leader's own last, only while the
 * others are a healthy majority (rule 6). Then the agents; but canaries for an image may be agents, and go
 * first.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { log, type Step } from '../base/step.ts'
import { UPGRADE_ERROR_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { awaitsReboot } from '../guarded-commands/awaited-reboot.ts'
import { hasUncountedVoter, whyNotSpared } from '../locks/reboot-preview.ts'
import type { Cause } from '../plan/causes.ts'
import { GUARDED_COMMAND_ERROR_MAX } from '../plan/command-rollout.ts'
import { isServer, lockWord, nameOf, type Plan } from '../plan/plan.ts'
import type { Rollout } from '../plan/rollout.ts'
import { appsAwaited } from './apps-wait.ts'
import type { StateAt } from './node-reports.ts'

export interface RolloutStrategy {
  readonly rollout: Rollout
  /** The other role waits. */
  readonly next: 'servers' | 'agents'
  /** Without a turn yet. */
  readonly order: readonly NodeId[]
  /** Before the leader's own. */
  readonly servers: readonly NodeId[]
  readonly lacks: (id: NodeId) => string | null
  /** Agents whose result can be judged. */
  readonly under: readonly NodeId[]
  /** May be done without a turn. */
  readonly unasked: readonly NodeId[]
  readonly patienceMs: number
  readonly errorOf: (id: NodeId) => string | null
  /** Null while an agent's turn lasts. */
  readonly endOf: (id: NodeId) => Cause['what'] | null
}

// --- who is next -------------------------------------------------------------------------------------------

export function nextOf(look: StateAt, plan: Plan, course: RolloutStrategy): NodeId | undefined {
  if (othersFirst(plan, course, course.next === 'servers') !== null) return undefined
  return course.order.find((id) => waitsFor(look, plan, course, id) === null)
}

export function waitsFor(look: StateAt, plan: Plan, course: RolloutStrategy, id: NodeId): string | null {
  const goesAsServer = isServer(plan, id)
  const waits = course.lacks(id) ?? othersFirst(plan, course, goesAsServer)
  if (waits !== null) return waits
  const apps = appsAwaited(look.state, course.rollout.kind)
  if (apps !== null) return `waits for ${apps}`
  if (!goesAsServer) return null
  if (hasUncountedVoter(look, plan)) return 'waits for another server to join the datastore'
  const lack = course.rollout.acceptDowntime ? null : whyNotSpared(look, plan, id)
  if (lack !== null) return `waits for ${lack.unwell.join(', ') || 'more servers'} to be healthy`
  const isLast = id === look.state.replication.leader && course.servers.some((other) => other !== id)
  return isLast ? 'is the leader, and goes last of the servers' : null
}

function othersFirst(plan: Plan, { next, rollout }: RolloutStrategy, areServers: boolean): string | null {
  const { act } = plan
  const { under, isCanaryPassed, maxUnavailable } = rollout
  const atOnce = isCanaryPassed ? maxUnavailable : 1
  if (act !== null) return `waits for ${nameOf(plan, act.node)} (${lockWord(act.kind)})`
  if (areServers !== (next === 'servers'))
    return areServers ? 'waits for an agent to go first' : 'waits for the servers'
  if (under.length < (areServers ? 1 : atOnce)) return null
  return `waits for ${under.map(({ node }) => nameOf(plan, node)).join(', ')}`
}

// --- who fails ---------------------------------------------------------------------------------------------

/** A leader's: when each turn, and each fault, began. */
export interface RolloutStepTimes {
  readonly since: Map<NodeId, Millis>
  readonly faulty: Map<NodeId, Millis>
}

export const startRolloutStepTimes = (): RolloutStepTimes => ({ since: new Map(), faulty: new Map() })

/** A new leader starts afresh: it does not know what its predecessor saw. */
export function forgetRolloutSteps({ since, faulty }: RolloutStepTimes): void {
  since.clear()
  faulty.clear()
}

/** @returns whether a turn is about to end, or the rollout to halt */
export function watchRolloutSteps(step: Step, plan: Plan, course: RolloutStrategy): boolean {
  const { rollout, under, unasked, endOf } = course
  const { holder } = rollout
  const { since } = step.state.rollouts[rollout.kind]
  for (const id of since.keys()) if (id !== holder && !under.includes(id)) since.delete(id)
  // An act's holder ends its turn by a signed result (lock-result.ts).
  if (holder !== null && haltIfFailed(step, plan, course, holder)) return true
  for (const id of [...under, ...unasked]) {
    const end = endOf(id)
    if (end !== null) propose(step, end)
    if (end?.kind === 'os-failed') log(step, 'warn', 'os.fell-back', { node: id, reason: end.reason })
    if (end !== null || (under.includes(id) && haltIfFailed(step, plan, course, id))) return true
  }
  return false
}

/**
 * While the rollout is paused or halted no time counts: after a resume a machine has its whole time again.
 */
function haltIfFailed(step: Step, plan: Plan, course: RolloutStrategy, id: NodeId): boolean {
  const { state, now } = step
  const { patienceMs, rollout } = course
  const { since, faulty } = state.rollouts[rollout.kind]
  if (rollout.state !== 'running') {
    since.delete(id)
    faulty.delete(id)
    return false
  }
  const began = since.get(id) ?? now
  since.set(id, began)
  if (haltIfFaulty(step, plan, course, id)) return true
  if (now - began < patienceMs) return false
  const minutes = Math.round(patienceMs / 60_000)
  const time = minutes === 1 ? 'a minute' : `${minutes} minutes`
  if (!isAlive(state, id, now)) return halt(step, plan, course, id, `silent for ${time} in its turn`)
  if (rollout.kind !== 'command') return halt(step, plan, course, id, `not healthy for ${time} in its turn`)
  return halt(step, plan, course, id, `not finished after ${time}: ${unfinishedText(step, plan, id)}`)
}

function unfinishedText(look: StateAt, plan: Plan, id: NodeId): string {
  if (awaitsReboot(look.state, plan, id, look.now))
    return `the command has ended, but ${nameOf(plan, id)} has not rebooted`
  const reboot = plan.errand?.reboots === true ? 'has not rebooted, or ' : ''
  return `the command is still running, or the machine ${reboot}is not healthy`
}

/** A machine that cannot even prepare halts the rollout before any machine changes. */
export const haltForUnprepared = (step: Step, plan: Plan, course: RolloutStrategy): boolean =>
  course.rollout.left.some((id) => haltIfFaulty(step, plan, course, id))

function haltIfFaulty(step: Step, plan: Plan, course: RolloutStrategy, id: NodeId): boolean {
  const fault = lastingError(step, step.state.rollouts[course.rollout.kind], id, course.errorOf(id))
  return fault !== null && halt(step, plan, course, id, fault)
}

/** Many faults pass by themselves while something starts. */
export function lastingError(
  { now }: Step,
  { faulty }: RolloutStepTimes,
  id: NodeId,
  fault: string | null,
): string | null {
  if (fault === null) {
    faulty.delete(id)
    return null
  }
  const since = faulty.get(id) ?? now
  faulty.set(id, since)
  return now - since < UPGRADE_ERROR_MS ? null : fault
}

export function halt(step: Step, plan: Plan, { rollout }: RolloutStrategy, node: NodeId, why: string): true {
  const { kind, number } = rollout
  if (kind === 'settings') {
    const reason = `${nameOf(plan, node)}: ${why}`.slice(0, 512)
    log(step, 'warn', 'rollout.halted', { node, reason })
    propose(step, { kind: 'halt', node, number, reason })
  } else if (kind === 'image') {
    log(step, 'warn', 'os.halted', { node, reason: why })
    propose(step, { kind: 'os-halt', node, number, reason: why.slice(0, 400) })
  } else {
    log(step, 'warn', 'errand.halted', { node, reason: why })
    propose(step, { kind: 'errand-halt', node, number, reason: why.slice(0, GUARDED_COMMAND_ERROR_MAX) })
  }
  forgetRolloutSteps(step.state.rollouts[kind])
  return true
}
