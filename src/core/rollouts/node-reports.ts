/**
 * Provides the state of other nodes to both rollout decisions and the status, so that the two agree. The leader uses
 * each node's own report. Other nodes use the leader's summary, which is older and less detailed.
 */

import type { NodeId } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { factsOf, isAlive, isReporting } from '../consensus/heartbeats.ts'
import { isLeader } from '../consensus/voters.ts'
import { datastoreSeen, hasReported } from '../locks/reboot-preview.ts'
import { osReport } from '../os/os-report.ts'
import type { OsReport } from '../plan/os.ts'
import { type Plan, stageWord } from '../plan/plan.ts'
import type { NodeFacts } from '../protocol.ts'
import { stageOf } from './node-stage.ts'

export type StateAt = Pick<Step, 'state' | 'now'>

export interface NodeReport extends Pick<NodeFacts, 'stage' | 'datastore'> {
  readonly os: Omit<OsReport, 'landing' | 'reversible'> | null
}

/** Returns a node's latest report, or undefined if it is stale or the node has not reported to this leader. */
export function nodeReport(look: StateAt, plan: Plan, id: NodeId): NodeReport | undefined {
  const { state, now } = look
  if (isLeader(state)) return factsOf(state, id)
  const datastore = datastoreSeen(look, plan, id)
  if (id === state.id) return { stage: stageOf(state, now), datastore, os: osReport(state, now) }
  const told = state.heartbeats.view.nodes.get(id)
  if (told === undefined || !hasReported(state, id)) return undefined
  const { stage, os } = told
  return { stage, datastore, os: os && { ...os, healthy: stage === 'ready', fallback: null } }
}

export function stageText(look: StateAt, plan: Plan, id: NodeId): string {
  const stage = nodeReport(look, plan, id)?.stage
  return stage === undefined ? 'it has just begun' : stageWord(stage)
}

/** Whether a rollout should wait for this node, which may be able to go soon even if it has not reported yet. */
export const isAwaited = ({ state, now }: StateAt, id: NodeId): boolean =>
  isReporting(state, id, now) && state.heartbeats.view.nodes.get(id)?.stage !== 'blocked'

export const isReady = (look: StateAt, plan: Plan, id: NodeId): boolean =>
  isAlive(look.state, id, look.now) && nodeReport(look, plan, id)?.stage === 'ready'
