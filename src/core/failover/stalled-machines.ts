/**
 * Tracks the stalled machines, whose daemon responds but whose Kubernetes API does not (rule 37 of docs/protocol.md).
 * Their pods keep running, but everything on them that routes requests keeps the endpoints that it last saw.
 */
import { type Millis, millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { MEMBERSHIP_CHECK_INTERVAL_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import type { Plan } from '../plan/plan.ts'
import type { StalledMachine } from '../plan/specs.ts'
import { nodeReport } from '../rollouts/node-reports.ts'

/** How long after its API stopped responding a machine reports that, at the latest. */
const REPORT_DELAY_MS = 15_000

/** Brings the leader's next check forward if its view has changed, and shows a machine that has begun to stall. */
export function expediteStallCheck({ state, now }: Step): void {
  const { failover, heartbeats } = state
  if (failover.checkedViewVersion === heartbeats.view.version) return
  failover.checkedViewVersion = heartbeats.view.version

  for (const [id, { alive, unready }] of heartbeats.view.nodes) {
    if (alive && unready === 'api' && !failover.stalledSince.has(id)) failover.checkAt = now
  }
}

/** Updates the stalled machines. A machine stays stalled while its k3s restarts, until it is ready or unreachable. */
export function updateStalledMachines(step: Step, plan: Plan): StalledMachine[] {
  const { state, now } = step
  const failover = state.failover
  const previous = new Map(failover.stalledSince)
  failover.stalledSince.clear()

  // Nothing can stand in for the only server. If any API accepts its taint, then its own k3s works.
  const serverCount = plan.members.filter(({ role }) => role === 'server').length
  const replaceable = plan.members.filter(({ role }) => role !== 'server' || serverCount > 1)

  return replaceable.flatMap(({ id, name }) => {
    const report = nodeReport(step, plan, id)
    if (report === undefined || report.stage === 'ready' || !isAlive(state, id, now)) return []

    const since: Millis | null = previous.get(id) ?? (report.unready === 'api' ? now : null)
    if (since === null) return []
    failover.stalledSince.set(id, since)

    failover.checkAt = millis(Math.min(failover.checkAt, now + MEMBERSHIP_CHECK_INTERVAL_MS))

    const { lastFailureAt } = failover
    return [{ name, hasMissedFailure: lastFailureAt !== null && lastFailureAt >= since - REPORT_DELAY_MS }]
  })
}
