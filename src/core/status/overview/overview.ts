/**
 * Builds the overview of a cluster from a member's status and the members' health reports. `muster status`,
 * `muster top`, `muster sites`, the console and both dashboards only render it, so they always agree.
 */
import { compareText } from '../../base/ids.ts'
import { MAINTENANCE_EVENT_DELAY_MS, machinesInMaintenance } from '../cluster-events.ts'
import type { ClusterHealth } from '../health.ts'
import { nodeName, type StatusDocument } from '../status.ts'
import { listFigures } from './figures.ts'
import { listObservations } from './observations.ts'
import { mergeProblems } from './problems.ts'
import type { Line } from './tone.ts'
import { decideVerdict, type Findings, type Verdict } from './verdict.ts'
import { listRunningWork, type RunningWork } from './work.ts'

export interface Overview extends Findings {
  readonly verdict: Verdict
  readonly work: readonly RunningWork[]
  readonly figures: readonly Line[]
}

/**
 * @param reports null if the request for them failed
 * @param showsNames whether the verdict and the figures may name apps and volumes
 */
export function buildOverview(
  status: StatusDocument,
  reports: ClusterHealth | null,
  now: Date,
  showsNames = true,
): Overview {
  // Each member receives the reports in another order, which must not change the verdict.
  const health = reports && {
    ...reports,
    machines: reports.machines.toSorted((a, b) =>
      compareText(nodeName(status, a.id), nodeName(status, b.id)),
    ),
  }
  const restarting = restartingMachines(status)
  const findings = {
    restarting,
    problems: mergeProblems(status, health, restarting),
    observations: listObservations(status, health),
  }
  return {
    ...findings,
    verdict: decideVerdict(status, health, findings, showsNames),
    // Computed when it is read, so that a bug here leaves the dashboard its verdict.
    get work() {
      return listRunningWork(status, health, now)
    },
    figures: listFigures(status, health, now, showsNames),
  }
}

/** A restart counts as planned until the machine has been down for so long that an alert is sent. */
function restartingMachines(status: StatusDocument): string[] {
  const inMaintenance = machinesInMaintenance(status)
  // A daemon that has started since the machine went down has never seen it.
  const lockAgeMs = status.act?.ageMs ?? 0
  return status.nodes
    .filter(({ name, alive, inRecovery }) => !alive && !inRecovery && inMaintenance.includes(name))
    .filter(({ lastSeenMs }) => (lastSeenMs ?? lockAgeMs) < MAINTENANCE_EVENT_DELAY_MS)
    .map(({ name }) => name)
}
