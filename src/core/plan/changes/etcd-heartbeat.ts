/** Changes etcd's heartbeat in the plan: for k3s and k0s by a rollout, for plain etcd with the next start. */

import type { ClusterSettings } from '../../base/settings.ts'
import {
  heartbeatIn,
  heartbeatsOf,
  isHeartbeatByPerson,
  withHeartbeat,
} from '../../kubernetes/etcd-heartbeat.ts'
import { clusterSettingsSchema } from '../genesis.ts'
import { isOsUnderWay } from '../os.ts'
import type { NextPlan, Plan } from '../plan.ts'
import { settingsUnderWay } from '../revisions.ts'
import { changeKubernetes } from './settings-rollout.ts'

/** Null if the settings have no room left. */
export function settingsWithHeartbeat(
  settings: ClusterSettings,
  heartbeatMs: number | null,
): ClusterSettings | null {
  const paced = withHeartbeat(settings, settings.distribution, heartbeatMs)
  return clusterSettingsSchema.safeParse(paced).success ? paced : null
}

export function changeHeartbeat(plan: Plan, heartbeatMs: number, next: NextPlan): Plan | null {
  const { settings } = plan
  const { distribution, k3s } = settings
  const isNew = heartbeatMs !== heartbeatIn(settings) && heartbeatsOf(distribution).includes(heartbeatMs)
  if (!isNew || plan.act !== null || settingsUnderWay(plan) !== null || isOsUnderWay(plan)) return null
  if (k3s !== null && (k3s.external || isHeartbeatByPerson(k3s))) return null
  const paced = settingsWithHeartbeat(settings, heartbeatMs)
  if (paced === null) return null
  if (paced.k3s === null) return next({ settings: paced }, null)
  const changes = changeKubernetes(plan, { settings: paced.k3s, acceptDowntime: false })
  return changes === null ? null : next(changes, null)
}
