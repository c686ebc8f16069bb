/**
 * Provides the state of other nodes to both rollout decisions and the status, so that the two agree. The leader uses
 * each node's own report. Other nodes use the leader's summary, which is older and less detailed.
 */

import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isReporting, reportedStatusOf } from '../consensus/heartbeats.ts'
import { isLeader } from '../consensus/voters.ts'
import { datastoreStatusOf, hasReported } from '../locks/reboot-preview.ts'
import { buildOsReport } from '../os/os-report.ts'
import type { OsReport } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { stageLabel } from '../plan/vocabulary.ts'
import type { NodeStatusReport } from '../protocol.ts'
import { computeStage } from './node-stage.ts'

export interface NodeReport extends Pick<NodeStatusReport, 'stage' | 'unready' | 'datastore'> {
  readonly os: Omit<OsReport, 'landing' | 'reversible'> | null
}

/** Returns a node's latest report, or undefined if it is stale or the node has not reported to this leader. */
export function nodeReport(view: StateAt, plan: Plan, id: NodeId): NodeReport | undefined {
  const { state, now } = view
  if (isLeader(state)) return reportedStatusOf(state, id)

  const datastore = datastoreStatusOf(view, plan, id)
  if (id === state.id) {
    return {
      stage: computeStage(state, now),
      unready: state.distribution.unready,
      datastore,
      os: buildOsReport(state, now),
    }
  }

  const summary = state.heartbeats.view.nodes.get(id)
  if (summary === undefined || !hasReported(state, id)) return undefined
  const { stage, unready, os } = summary
  return { stage, unready, datastore, os: os && { ...os, healthy: stage === 'ready', fallback: null } }
}

export function stageText(view: StateAt, plan: Plan, id: NodeId): string {
  const report = nodeReport(view, plan, id)
  return report === undefined
    ? 'it has not reported to the leader yet'
    : stageLabel(report.stage, report.unready)
}

/** Whether a rollout should wait for this node instead of skipping it: the node is alive and needs no manual repair. */
export const isNodeAwaited = ({ state, now }: StateAt, id: NodeId): boolean =>
  isReporting(state, id, now) && state.heartbeats.view.nodes.get(id)?.stage !== 'blocked'

export const isNodeReady = (view: StateAt, plan: Plan, id: NodeId): boolean =>
  isAlive(view.state, id, view.now) && nodeReport(view, plan, id)?.stage === 'ready'
