/**
 * Decides which pods a drain evicts now, so that an app keeps its last ready replica (rule 28 of docs/protocol.md). The
 * machine first cordons its Node. Before each round of evictions (a pass), it asks a server which pods must stay. The
 * answers are never stored, so a change of leader or rollout has no state to lose.
 *
 * If two machines with replicas of the same app are drained at once, each could evict its replica because the other
 * still has one. To prevent this, the machine that cordons second sees both cordons, and waits for
 * `DRAIN_CORDON_GRACE_MS`. By then, the first machine has either acted on its earlier answer, or that answer has
 * expired.
 */
import * as z from 'zod'
import { joinNames } from '../base/join-names.ts'
import { APPS_OVERDUE_AFTER_MS, DRAIN_CORDON_GRACE_MS } from '../base/timing.ts'
import type { Observation } from '../status/apps/workloads.ts'
import { APPS_STATUS_TEXT } from './apps-wait.ts'

/** A reason not to evict a ready pod yet. */
export const evictionHoldSchema = z.object({
  uid: z.string().max(128),
  app: z.string().max(640),
  /**
   * - `last-replica`: the app would have no ready replica.
   * - `no-place`: the same, but its other replicas cannot be scheduled, so a long wait would not help.
   * - `other-drain`: the replica that stays is on another machine that is being drained.
   * - `cordon`: an owner's cordon will keep the pod from returning.
   */
  cause: z.enum(['last-replica', 'no-place', 'other-drain', 'cordon']),
})
export type EvictionHold = z.infer<typeof evictionHoldSchema>

export interface DrainProgress {
  readonly machine: string
  /** The time from the cordon until the server was asked. */
  readonly waitedMs: number
  /** The drain timeout, which extends the wait for a replica if it is longer than the default. */
  readonly timeoutMs: number
}

export interface DrainPass {
  readonly mayEvict: (uid: string) => boolean
  readonly waitReason: string | null
  /** Names the apps that this pass or a later one takes down. */
  readonly warnings: readonly string[]
}

export function planDrainPass(
  holds: Observation<readonly EvictionHold[]>,
  { machine, waitedMs, timeoutMs }: DrainProgress,
): DrainPass {
  const limitMs = Math.max(APPS_OVERDUE_AFTER_MS, timeoutMs)
  const waitText = `waits up to ${Math.round(limitMs / 60_000)} min for`

  if (holds.state === 'unknown') {
    return waitedMs < limitMs
      ? { mayEvict: () => false, waitReason: `${waitText} ${APPS_STATUS_TEXT}`, warnings: [] }
      : { mayEvict: () => true, waitReason: null, warnings: [`stopped waiting for ${APPS_STATUS_TEXT}`] }
  }

  const isActive = ({ cause }: EvictionHold): boolean =>
    waitedMs < (cause === 'last-replica' ? limitMs : DRAIN_CORDON_GRACE_MS)

  const activeHolds = holds.value.filter(isActive)
  const expiredHolds = holds.value.filter((hold) => !isActive(hold))
  const awaitedApps = appNames(activeHolds, ['last-replica', 'no-place', 'other-drain'])
  const abandonedApps = appNames(expiredHolds, ['last-replica', 'no-place'])
  const strandedApps = appNames(holds.value, ['cordon'])

  const warnings: string[] = []
  if (abandonedApps !== '') warnings.push(`stopped waiting for another ready replica of ${abandonedApps}`)
  if (strandedApps !== '') {
    warnings.push(`evicts ${strandedApps}, which cannot return until you run \`kubectl uncordon ${machine}\``)
  }

  return {
    mayEvict: (uid) => !activeHolds.some((hold) => hold.uid === uid),
    waitReason: awaitedApps === '' ? null : `${waitText} another ready replica of ${awaitedApps}`,
    warnings,
  }
}

const appNames = (holds: readonly EvictionHold[], causes: readonly EvictionHold['cause'][]): string =>
  joinNames([...new Set(holds.filter(({ cause }) => causes.includes(cause)).map(({ app }) => app))])
