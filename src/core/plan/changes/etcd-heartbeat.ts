/** Changes etcd's heartbeat interval. k3s and k0s apply it in a rollout, and plain etcd at its next start. */

import { has } from '../../base/levels.ts'
import type { ClusterSettings } from '../../base/settings.ts'
import {
  heartbeatIn,
  heartbeatsOf,
  heartbeatToStore,
  isHeartbeatUserDefined,
  withHeartbeat,
} from '../../kubernetes/etcd-heartbeat.ts'
import { settingsOf } from '../../old-formats/plan.ts'
import { withOldHeartbeat } from '../../old-formats/settings.ts'
import { clusterSettingsSchema } from '../cluster-settings.ts'
import { isSettingsBlocking } from '../deferral.ts'
import { isOsUnderWay } from '../os.ts'
import type { NextPlan, Plan } from '../plan.ts'
import { changeKubernetes } from './settings-rollout.ts'

/** Returns the settings with this etcd heartbeat interval, or null if they would exceed their size limit. */
export function settingsWithHeartbeat(
  plan: Plan,
  settings: ClusterSettings,
  heartbeatMs: number | null,
): ClusterSettings | null {
  const store = has(plan, 'settings.etcdHeartbeatMs') ? withHeartbeat : withOldHeartbeat
  const updated = store(settings, heartbeatToStore(settings, heartbeatMs))
  return clusterSettingsSchema.safeParse(updated).success ? updated : null
}

export function changeHeartbeat(plan: Plan, heartbeatMs: number, next: NextPlan): Plan | null {
  const { settings } = plan
  const { distribution, k3s } = settings
  const isNew =
    heartbeatMs !== heartbeatIn(settingsOf(plan)) && heartbeatsOf(distribution).includes(heartbeatMs)
  if (!isNew || plan.act !== null || isSettingsBlocking(plan) || isOsUnderWay(plan)) return null
  if (k3s !== null && (k3s.external || isHeartbeatUserDefined(k3s))) return null
  const updated = settingsWithHeartbeat(plan, settings, heartbeatMs)
  if (updated === null) return null
  if (updated.k3s === null) return next({ settings: updated }, null)
  const changes = changeKubernetes(plan, { settings: updated.k3s, acceptDowntime: false })
  return changes === null ? null : next(changes, null)
}
