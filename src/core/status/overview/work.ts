/** Lists the work that is under way in a cluster, with what it waits for. */
import { durationText, waitingText } from '../../base/duration-text.ts'
import { lockLabel } from '../../plan/vocabulary.ts'
import type { ClusterHealth } from '../health.ts'
import {
  countDone,
  type StatusDocument,
  type StatusLock,
  type StatusNode,
  type StatusRollout,
} from '../status.ts'
import { type Line, line } from './tone.ts'

export type RunningWork = Line & {
  /** Sentences such as "the drain waits for the pod shop/db-0". */
  readonly waitsFor: readonly string[]
} & (
    | { readonly kind: 'lock'; readonly lock: StatusLock }
    | { readonly kind: 'rollout'; readonly rollout: StatusRollout }
    /** The drain and the copying of data that precede a machine's removal, demotion or reset. */
    | { readonly kind: 'drain'; readonly node: StatusNode }
    /** Anything else that this machine waits for. */
    | { readonly kind: 'wait' }
  )

const LISTED_STEPS_MAX = 3

export function listRunningWork(
  status: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
): RunningWork[] {
  const { act: lock, rollout, beside, otherRollouts = [], nodes, waitingFor } = status
  const work = [rollout, beside?.state === 'aborted' ? null : beside, ...otherRollouts].flatMap(
    (candidate) => (candidate === null || candidate.state === 'done' ? [] : describeRollout(candidate)),
  )

  if (lock !== null) {
    const text = `${lock.node}: ${lockLabel(lock.kind)}, for ${durationText(lock.ageMs)}`
    // A rollout already says what its machine waits for.
    const note = work.length === 0 && nodes.find(({ name }) => name === lock.node)?.serving?.waiting
    work.unshift({
      ...line('under way', text),
      kind: 'lock',
      lock,
      waitsFor: note ? [`${lock.node} ${note}`] : [],
    })
  }

  const departures = (health?.machines ?? []).flatMap((machine) => machine.departures ?? [])
  for (const node of nodes) {
    const waitsFor = departures.filter((departure) => departure.node === node.id).map(({ text }) => text)
    if (node.alive && waitsFor.length > 0) {
      work.push({ ...line('under way', `${node.name}: drain`), kind: 'drain', node, waitsFor })
    }
  }

  for (const text of waitingFor) {
    work.push({ ...line('waiting for', waitingText(text, now), 'warn'), kind: 'wait', waitsFor: [] })
  }
  return work
}

function describeRollout(rollout: StatusRollout): RunningWork {
  const { target, command, state, reason, isDeferred, nodes } = rollout
  const { done, all: total } = countDone(rollout)
  const isRunning = state === 'running'
  const subject = `${command === undefined ? 'to' : 'of'} ${target ?? 'new settings'}`
  const stateText = isRunning && isDeferred ? 'deferred for unreachable agents' : state
  const text = `${subject}, ${stateText}${reason === null ? '' : ` (${reason})`}: ${done} of ${total} done`

  // Between two steps, the machines that come next tell why the rollout waits.
  const awaitedState = isRunning && nodes.every((node) => node.state !== 'changing') ? 'waiting' : 'changing'
  const waitsFor = nodes
    .filter((node) => node.state === awaitedState && node.detail !== null)
    .slice(0, LISTED_STEPS_MAX)
    .map(({ name, detail }) => `${name} ${detail}`)
  return { ...line('rollout', text, isRunning ? 'plain' : 'warn'), kind: 'rollout', rollout, waitsFor }
}
