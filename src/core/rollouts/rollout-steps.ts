/**
 * Chooses the next machine of a rollout, and halts the rollout on failure. Servers go one at a time, the leader last,
 * and only while the others are a healthy majority (rule 6 of docs/protocol.md). Agents follow, unless they are
 * canaries for an image.
 */

import type { NodeId } from '../base/ids.ts'
import { log, type StateAt, type Step } from '../base/step.ts'
import { UPGRADE_ERROR_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { awaitsReboot } from '../guarded-commands/awaited-reboot.ts'
import { hasUncountedVoter, whyNotSpared } from '../locks/reboot-preview.ts'
import type { Cause } from '../plan/causes.ts'
import { GUARDED_COMMAND_ERROR_MAX } from '../plan/command-rollout.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import type { Rollout } from '../plan/rollout.ts'
import { lockWord } from '../plan/vocabulary.ts'
import { appsAwaited } from './apps-wait.ts'
import type { RolloutStepTimes } from './state.ts'

export interface RolloutStrategy {
  readonly rollout: Rollout
  /** Whether the rollout updates servers or agents next. */
  readonly next: 'servers' | 'agents'
  /** The machines that are waiting for their rollout step, in order of preference. */
  readonly order: readonly NodeId[]
  /** The servers that the rollout still has to update. The leader updates itself only after all the others. */
  readonly servers: readonly NodeId[]
  readonly lacks: (id: NodeId) => string | null
  /** The agents whose rollout step is in progress, and whose outcome the leader is watching. */
  readonly under: readonly NodeId[]
  /** The machines that the rollout has not reached yet. Any that turn out to be up to date are marked as done. */
  readonly unasked: readonly NodeId[]
  readonly patienceMs: number
  readonly errorOf: (id: NodeId) => string | null
  /** Returns the plan change that ends an agent's rollout step, or null while the step is in progress. */
  readonly endOf: (id: NodeId) => Cause['what'] | null
}

// --- choosing the next machine -----------------------------------------------------------------------------

export function nextOf(view: StateAt, plan: Plan, strategy: RolloutStrategy): NodeId | undefined {
  if (othersFirst(plan, strategy, strategy.next === 'servers') !== null) return undefined
  return strategy.order.find((id) => waitsFor(view, plan, strategy, id) === null)
}

export function waitsFor(view: StateAt, plan: Plan, strategy: RolloutStrategy, id: NodeId): string | null {
  const goesAsServer = isServer(plan, id)
  const waits = strategy.lacks(id) ?? othersFirst(plan, strategy, goesAsServer)
  if (waits !== null) return waits
  const apps = appsAwaited(view.state, strategy.rollout.kind)
  if (apps !== null) return `waits for ${apps}`
  if (!goesAsServer) return null
  if (hasUncountedVoter(view, plan)) return 'waits for another server to join the datastore'
  const lack = strategy.rollout.acceptDowntime ? null : whyNotSpared(view, plan, id)
  if (lack !== null) return `waits for ${lack.unwell.join(', ') || 'more servers'} to be healthy`
  const isLast = id === view.state.replication.leader && strategy.servers.some((other) => other !== id)
  return isLast ? 'is the leader, and goes last of the servers' : null
}

function othersFirst(plan: Plan, { next, rollout }: RolloutStrategy, areServers: boolean): string | null {
  const { act } = plan
  const { under, isCanaryPassed, maxUnavailable } = rollout
  const atOnce = isCanaryPassed ? maxUnavailable : 1
  if (act !== null) return `waits for ${nameOf(plan, act.node)} (${lockWord(act.kind)})`
  if (areServers !== (next === 'servers')) {
    return areServers ? 'waits for an agent to go first' : 'waits for the servers'
  }
  if (under.length < (areServers ? 1 : atOnce)) return null
  return `waits for ${under.map(({ node }) => nameOf(plan, node)).join(', ')}`
}

// --- detecting failures ------------------------------------------------------------------------------------

export const startRolloutStepTimes = (): RolloutStepTimes => ({ since: new Map(), faulty: new Map() })

/** Forgets when each machine's rollout step and current error began, which restarts their timeouts. */
export function forgetRolloutSteps({ since, faulty }: RolloutStepTimes): void {
  since.clear()
  faulty.clear()
}

/** Checks the running rollout steps. Returns true if it proposed to end a step or to halt the rollout. */
export function watchRolloutSteps(step: Step, plan: Plan, strategy: RolloutStrategy): boolean {
  const { rollout, under, unasked, endOf } = strategy
  const { holder } = rollout
  const { since } = step.state.rollouts[rollout.kind]
  for (const id of since.keys()) if (id !== holder && !under.includes(id)) since.delete(id)
  // Halt the rollout if the holder of the disruption lock has failed. On success, the holder releases the lock itself.
  if (holder !== null && haltIfFailed(step, plan, strategy, holder)) return true
  for (const id of [...under, ...unasked]) {
    const end = endOf(id)
    if (end !== null) propose(step, end)
    if (end?.kind === 'os-failed') log(step, 'warn', 'os.fell-back', { node: id, reason: end.reason })
    if (end !== null || (under.includes(id) && haltIfFailed(step, plan, strategy, id))) return true
  }
  return false
}

/** Halts the rollout if a machine fails or times out. Pausing or halting a rollout resets the machine's timeout. */
function haltIfFailed(step: Step, plan: Plan, strategy: RolloutStrategy, id: NodeId): boolean {
  const { state, now } = step
  const { patienceMs, rollout } = strategy
  const { since, faulty } = state.rollouts[rollout.kind]
  if (rollout.state !== 'running') {
    since.delete(id)
    faulty.delete(id)
    return false
  }
  const began = since.get(id) ?? now
  since.set(id, began)
  if (haltIfFaulty(step, plan, strategy, id)) return true
  if (now - began < patienceMs) return false
  const minutes = Math.round(patienceMs / 60_000)
  const time = minutes === 1 ? 'a minute' : `${minutes} minutes`
  if (!isAlive(state, id, now)) return halt(step, plan, strategy, id, `silent for ${time} in its turn`)
  if (rollout.kind !== 'command') return halt(step, plan, strategy, id, `not healthy for ${time} in its turn`)
  return halt(step, plan, strategy, id, `not finished after ${time}: ${unfinishedText(step, plan, id)}`)
}

function unfinishedText(view: StateAt, plan: Plan, id: NodeId): string {
  if (awaitsReboot(view.state, plan, id, view.now)) {
    return `the command has ended, but ${nameOf(plan, id)} has not rebooted`
  }
  const reboot = plan.errand?.reboots === true ? 'has not rebooted, or ' : ''
  return `the command is still running, or the machine ${reboot}is not healthy`
}

/** Halts the rollout if a machine that is not updated yet has a persistent error, such as a failed download. */
export const haltForUnprepared = (step: Step, plan: Plan, strategy: RolloutStrategy): boolean =>
  strategy.rollout.left.some((id) => haltIfFaulty(step, plan, strategy, id))

function haltIfFaulty(step: Step, plan: Plan, strategy: RolloutStrategy, id: NodeId): boolean {
  const error = lastingError(step, step.state.rollouts[strategy.rollout.kind], id, strategy.errorOf(id))
  return error !== null && halt(step, plan, strategy, id, error)
}

/** Returns an error only after it has lasted for `UPGRADE_ERROR_MS`, because many start-up errors are transient. */
export function lastingError(
  { now }: Step,
  { faulty }: RolloutStepTimes,
  id: NodeId,
  error: string | null,
): string | null {
  if (error === null) {
    faulty.delete(id)
    return null
  }
  const since = faulty.get(id) ?? now
  faulty.set(id, since)
  return now - since < UPGRADE_ERROR_MS ? null : error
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
