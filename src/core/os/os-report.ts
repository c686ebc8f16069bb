/** Builds the report on this machine's OS slots and upgrade progress that is sent to the leader. */
import type { Millis } from '../base/ids.ts'
import { isLargeCluster, planOf } from '../consensus/voters.ts'
import { bootsDesiredImage, type ObservedOsState, type OsReport } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { isImageStaged, isSteadilyHealthy } from './os-phase.ts'

export function buildOsReport(state: NodeState, now: Millis): Omit<OsReport, 'landing'> | null {
  const { observed } = state.os
  if (observed === null) return null

  const plan = planOf(state)
  const { booted, fetched, isInWindow, trial, fallback } = observed
  const { staged, problem } = plan === null ? observed : osReadiness(plan, observed)

  return {
    slot: booted.slot,
    digest: booted.digest,
    version: booted.version,
    staged,
    reversible: observed.isReversible,
    fetched,
    open: isInWindow,
    ...(observed.localTime !== undefined && { localTime: observed.localTime }),
    trial,
    // Once a new OS image has failed its trial boot, always report the machine as unhealthy. The leader schedules the
    // reboot into the previous image only for an unhealthy machine.
    healthy: isSteadilyHealthy(state, now) && !observed.isLeaving,
    fallback: fallback === null ? null : { ...fallback, reason: fallback.reason.slice(0, 400) },
    problem: problem?.slice(0, 400) ?? null,
    ...(observed.levels !== undefined && { levels: observed.levels }),
  }
}

/** Returns the number of the OS rollout whose image is ready to boot (`staged`), and any error in staging it. */
export function osReadiness(
  { os }: Plan,
  observed: ObservedOsState,
): Pick<ObservedOsState, 'staged' | 'problem'> {
  const { problem } = observed
  if (os === null || !os.isBack) return { staged: observed.staged, problem }
  if (isImageStaged(os, observed)) return { staged: os.number, problem }

  const isStuck = os.state !== 'aborted' && !bootsDesiredImage(os, observed.booted)
  return { staged: null, problem: problem ?? (isStuck ? NO_PREVIOUS_IMAGE_ERROR : null) }
}

const NO_PREVIOUS_IMAGE_ERROR =
  'there is nothing to roll back to: the previous image is in none of this machine’s slots'

/** Rounds download progress to 10% steps in large clusters, because every change is sent to every member. */
export function reportedDownloadProgress(
  { fetched }: Pick<OsReport, 'fetched'>,
  plan: Plan | null,
): OsReport['fetched'] {
  if (fetched === null || fetched.size === 0 || plan === null || !isLargeCluster(plan)) return fetched

  const tenths = Math.floor((10 * fetched.bytes) / fetched.size)
  return { ...fetched, bytes: Math.floor((tenths * fetched.size) / 10) }
}
