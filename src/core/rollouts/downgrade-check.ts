/** Detects settings that would downgrade k3s or k0s. The leader refuses them without `--allow-downgrade`. */

import type { Explanation } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import { findDowngrade } from '../kubernetes/version-change.ts'
import type { Plan } from '../plan/plan.ts'
import { isNewestInUse, revisionOf, revisionsInUse } from '../plan/revisions.ts'

export function downgradeError(
  { state, now }: StateAt,
  plan: Plan,
  desired: KubernetesSettings,
): Explanation | null {
  const current = plan.settings.k3s
  if (current === null) return null

  const reportedVersions = plan.members.flatMap(({ id }) =>
    isAlive(state, id, now) ? (reportedStatusOf(state, id)?.distribution?.version ?? []) : [],
  )
  // Any version will do for a new cluster until its first server has started.
  if (plan.datastore.clusterId === null && reportedVersions.length === 0) return null

  // Collect the configured Kubernetes versions that machines may be running. Skip the newest if no machine has started
  // it, so that correcting a mistyped version does not count as a downgrade.
  const configuredVersions = revisionsInUse(plan)
    .filter(({ revision }) => revision !== revisionOf(plan) || isNewestInUse(plan))
    .flatMap(({ settings }) => settings.version ?? [])

  return findDowngrade(current, desired, [...configuredVersions, ...reportedVersions])
}
