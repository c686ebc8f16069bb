/** Changes etcd's heartbeat interval. k3s and k0s apply it in a rollout, and plain etcd at its next start. */

import { supportsField } from '../../base/levels.ts'
import type { ClusterSettings } from '../../base/settings.ts'
import {
  allowedHeartbeatIntervals,
  effectiveHeartbeatInterval,
  heartbeatToStore,
  isHeartbeatUserDefined,
  withHeartbeat,
} from '../../kubernetes/etcd-heartbeat.ts'
import { settingsOf } from '../../old-formats/plan.ts'
import { withOldHeartbeat } from '../../old-formats/settings.ts'
import { clusterSettingsSchema } from '../cluster-settings.ts'
import { isSettingsBlocking } from '../deferral.ts'
import { isOsUnderWay } from '../os.ts'
import type { NextPlanBuilder, Plan } from '../plan.ts'
import { beginKubernetesChange } from './settings-rollout.ts'

/** Returns the settings with this etcd heartbeat interval, or null if they would exceed their size limit. */
export function settingsWithHeartbeat(
  plan: Plan,
  settings: ClusterSettings,
  heartbeatMs: number | null,
): ClusterSettings | null {
  const setHeartbeat = supportsField(plan, 'settings.etcdHeartbeatMs') ? withHeartbeat : withOldHeartbeat
  const updatedSettings = setHeartbeat(settings, heartbeatToStore(settings, heartbeatMs))
  return clusterSettingsSchema.safeParse(updatedSettings).success ? updatedSettings : null
}

export function changeHeartbeat(
  plan: Plan,
  heartbeatMs: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { settings } = plan
  const { distribution, k3s } = settings
  const isValidNewInterval =
    heartbeatMs !== effectiveHeartbeatInterval(settingsOf(plan)) &&
    allowedHeartbeatIntervals(distribution).includes(heartbeatMs)
  if (!isValidNewInterval || plan.act !== null || isSettingsBlocking(plan) || isOsUnderWay(plan)) return null
  if (k3s !== null && (k3s.external || isHeartbeatUserDefined(k3s))) return null

  const updatedSettings = settingsWithHeartbeat(plan, settings, heartbeatMs)
  if (updatedSettings === null) return null
  if (updatedSettings.k3s === null) return buildNextPlan({ settings: updatedSettings }, null)

  const changes = beginKubernetesChange(plan, { settings: updatedSettings.k3s, acceptDowntime: false })
  return changes === null ? null : buildNextPlan(changes, null)
}
