/**
 * Checks whether an OS rollback is safe. If Kubernetes is part of the OS image, a rollback may downgrade it, and an
 * older minor version may be unable to read the data in etcd.
 */

import type { Explanation } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { rolloutSnapshotHint } from '../os/os-problems.ts'
import { isImageOf, type OsRollout } from '../plan/os.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { minorVersionStepError } from '../plan/revisions.ts'

/** Returns the Kubernetes versions of the reachable servers, if Kubernetes is part of the OS image. */
export function imageKubernetesVersions({ state, now }: StateAt, { settings, datastore }: Plan): string[] {
  if (settings.k3s === null || settings.k3s.version !== null) return []
  const reachableServers = datastore.members.filter((id) => isAlive(state, id, now))
  return reachableServers.flatMap((id) => reportedStatusOf(state, id)?.distribution?.version ?? [])
}

/** Refuses a rollback if the Kubernetes version from before the rollout (`os.before`) may not read the datastore. */
export function osRollbackError(view: StateAt, plan: Plan): Explanation | null {
  const { os } = plan
  const previousVersion = os?.before ?? null
  if (os === null || previousVersion === null) return null

  const errors = imageKubernetesVersions(view, plan).map((version) =>
    minorVersionStepError(version, previousVersion),
  )
  const [error = null] = errors
  // Allow the OS rollback if some server still runs a Kubernetes version compatible with the previous OS image. That
  // proves that the older Kubernetes can read the current data in etcd.
  if (error === null || errors.includes(null)) return null

  return {
    message: `the previous image may not be able to read the datastore: ${error}`,
    hint: `run \`muster upgrade\` with a working image that has the same or a newer Kubernetes version. To roll back only the OS, and keep running the newer Kubernetes, add --keep-datastore${restoreHint(plan, os)}`,
  }
}

const restoreHint = (plan: Plan, os: OsRollout): string =>
  os.snapshot?.node == null
    ? ''
    : `; or add --restore-snapshot to restore the datastore too, which loses what was written since${rolloutSnapshotHint(plan, os)}`

/** Returns why a rollback cannot restore the datastore snapshot of the rollout, or null if it can. */
export function snapshotRestorePreconditionError({ state, now }: StateAt, plan: Plan): Explanation | null {
  const snapshotServer = plan.os?.snapshot?.node ?? null
  if (plan.settings.distribution === 'k0s') {
    return {
      message: 'with k0s, a rollback cannot restore the datastore’s snapshot',
      hint: 'add --keep-datastore to roll back only the OS. To restore the datastore separately, use `muster snapshot restore`',
    }
  }
  if (snapshotServer !== null && !isAlive(state, snapshotServer, now)) {
    return {
      message: `${nameOf(plan, snapshotServer)} has the snapshot that the rollback must restore, but is unreachable`,
      hint: 'bring that server back online, then repeat the command',
    }
  }

  const servers = plan.members.filter(({ id }) => isServer(plan, id) && isAlive(state, id, now))

  const refusal = (name: string, reason: string): Explanation => ({
    message: `cannot restore the snapshot: the server ${name} ${reason}, so it could not rejoin the restored datastore`,
    hint: 'make that server an agent first, with `muster node demote`',
  })

  for (const { id, name } of servers) {
    const report = reportedStatusOf(state, id)?.os ?? null
    if (report === null) return refusal(name, 'has no A/B slots that muster knows')

    const runsTarget = plan.os !== null && isImageOf(plan.os.target, report.digest)
    const canGoBack = report.trial !== null || report.reversible
    if (runsTarget && !canGoBack) return refusal(name, 'has no previous image to roll back to')
  }
  return null
}
